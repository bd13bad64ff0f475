"""Tentative writes: a retry replaces an attempt whose coordinator is silent, and the operation counts once."""

import pytest

from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.crdt.entry import Entry
from crdtkv.encoding.cbor import encode_value
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Durable, PeerUp, Received
from crdtkv.node.kernel.world import GroupCommit
from crdtkv.node.write.offers import SETTLE_WAIT_S
from crdtkv.quorum.level import LOCAL_QUORUM
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.client_messages import ErrorReply, MutateReply, MutateRequest, TopologyRequest
from crdtkv.wire.node_messages import FindOperation, OffersSettled, Refusal, ReplicaWritten, SettleOffers
from tests.unit.node.offering import HITS, B, C, K, Offering
from tests.unit.node.several_nodes import CLIENT, KEY, is_write


@pytest.fixture
def cluster():
    return Offering()


def writer(answers):
    [reply] = answers
    assert isinstance(reply, MutateReply), reply
    return reply.actor[:4]


def refusal(answers):
    [reply] = answers
    assert isinstance(reply, ErrorReply), reply
    return reply.code


def test_an_offer_is_invisible_until_another_replica_has_it():
    cluster = Offering(("eu", "us"))
    cluster.hold_offers()
    assert cluster.send(K, cluster.request("x")) == []
    assert cluster.read(HITS, at=K, level="ONE") is None
    assert (cluster.holders(HITS), len(cluster.cores[K].parts.outbox)) == ([], 0)
    cluster.release()
    assert writer(cluster.answers) == K
    assert (cluster.counts(), len(cluster.cores[K].parts.outbox)) == ([1, 1, 1], 1)
    assert cluster.stores[K].scan(*rows.OFFERS_RANGE, 1) == []


def test_two_other_replicas_acknowledge_without_the_coordinators_fsync(cluster):
    cluster.hold(lambda _, __, message: isinstance(message, ReplicaWritten))
    cluster.send(K, cluster.request("x"))
    first, second = (Received(sender, cluster.topology.epoch, [message]) for sender, _, message in cluster.held)
    core, now = cluster.cores[K], cluster._now(K)
    assert CLIENT not in core.handle([first], now).at_once
    assert writer(core.handle([second], now).at_once[CLIENT]) == K


def test_with_one_other_replica_the_answer_waits_for_the_coordinators_fsync(cluster):
    cluster.stop(C)
    cluster.hold(lambda _, __, message: isinstance(message, ReplicaWritten))
    cluster.send(K, cluster.request("x"))
    [(_, _, written)] = cluster.held
    core, now = cluster.cores[K], cluster._now(K)
    effects = core.handle([Received(B, cluster.topology.epoch, [written])], now)
    assert CLIENT not in effects.at_once | effects.held
    assert core.awaits_commit
    assert writer(core.handle([Durable(effects.after_commit)], now).at_once[CLIENT]) == K
    assert len(core.parts.hints) == 1


def test_a_retry_needs_no_dead_coordinator_which_returns_under_its_old_actor(cluster):
    writer(cluster.send(K, cluster.request("before")))
    cluster.hold_offers()
    cluster.send(K, cluster.request("x"))
    cluster.stop(K)
    assert writer(cluster.send(B, cluster.request("x", 2, [K]))) == B
    cluster.heal()
    cluster.start(K)
    cluster.run(1)
    assert writer(cluster.send(K, cluster.request("after"))) == K
    assert (cluster.counts(), cluster.actors()) == ([3, 3, 3], 2)


def test_a_retry_completes_an_attempt_that_one_replica_has_accepted(cluster):
    cluster.hold(lambda sender, receiver, _: receiver == K or (sender, receiver) == (K, B))
    cluster.send(K, cluster.request("x"))
    cluster.stop(K)
    assert writer(cluster.send(B, cluster.request("x", 2, [K]))) == K
    cluster.heal()
    cluster.start(K)
    cluster.run(1)
    writer(cluster.send(K, cluster.request("after")))
    assert (cluster.counts(), cluster.actors(), cluster.counted("incarnations_renewed")) == ([2, 2, 2], 1, 0)


@pytest.mark.parametrize("restarted", [(), (B, C)])
def test_late_offers_are_refused_with_those_that_build_on_them(cluster, restarted):
    cluster.isolate(K)
    cluster.send(K, cluster.request("x"), cluster.request("y", what=("increment", 10)))
    assert writer(cluster.send(B, cluster.request("x", 2, [K]))) == B
    for name in restarted:
        del cluster.cores[name]
        cluster.start(name)
    cluster.release()
    cluster.run(1)
    assert (cluster.counts(), [type(answer) for answer in cluster.answers[1:]]) == ([1, 1, 1], [ErrorReply] * 2)
    assert writer(cluster.send(K, cluster.request("y", 2, [K], what=("increment", 10)))) == K
    assert cluster.counts() == [11, 11, 11]


def test_a_late_put_does_not_return_after_its_retry_was_deleted(cluster):
    put = {"key": KEY, "what": ("put", b"\x01")}
    cluster.isolate(K)
    cluster.send(K, cluster.request("x", **put))
    writer(cluster.send(B, cluster.request("x", 2, [K], **put)))
    cluster.now_s += 0.1
    cluster.loses = lambda sender, receiver, _: K in (sender, receiver)
    cluster.stop(K)
    cluster.mutate("delete", at=B, level="LOCAL_QUORUM")
    cluster.start(K)
    cluster.release()
    cluster.run(3)
    assert cluster.read().is_tombstone


def test_a_coordinator_that_answered_a_retry_does_not_begin_the_earlier_attempt(cluster):
    cluster.stop(C)
    assert writer(cluster.send(B, cluster.request("x", 2, [K]))) == B
    assert refusal(cluster.send(K, cluster.request("x"))) == "overloaded"
    assert cluster.read(HITS, at=K, level="LOCAL_QUORUM").state.value == 1


@pytest.mark.parametrize("is_given_up", [False, True])
def test_a_retry_waits_while_the_only_replica_with_the_write_is_down(cluster, is_given_up):
    cluster.hold(lambda sender, receiver, message: sender == C or (receiver == B and is_write(message)))
    cluster.send(K, cluster.request("x"))
    cluster.stop(C)
    if is_given_up:
        cluster.run(200)
    assert refusal(cluster.send(B, cluster.request("x", 2, [K]))) == "unavailable"
    cluster.heal()
    cluster.start(C)
    assert writer(cluster.send(B, cluster.request("x", 3, [K]))) == K
    assert cluster.counts() == [1, 1, 1]


def test_writes_of_a_key_wait_for_its_batch_and_keep_their_order(cluster):
    cluster.hold_offers()
    cluster.send(K, cluster.request("x"))
    at_one = MutateRequest(99, HITS, "increment", [10], None, 0, "ONE", 2000)
    assert cluster.send(K, at_one, cluster.request("y"), cluster.request("z")) == []
    cluster.release()
    assert sorted(reply.counter for reply in cluster.answers) == [1, 2, 3, 4]
    assert (cluster.counts(), cluster.actors()) == ([13, 13, 13], 1)


def test_a_lone_node_writes_an_unsettled_key_under_a_new_actor():
    cluster = Offering(("eu", "us"))
    cluster.hold(lambda _, receiver, __: receiver == K)
    cluster.send(K, cluster.request("x"))
    cluster.stop(B)
    cluster.stop(C)
    assert cluster.send(K, MutateRequest(99, HITS, "increment", [10], None, 0, "ONE", 2000)) == []
    cluster.run(SETTLE_WAIT_S + 0.25)
    assert writer(cluster.answers) == K
    cluster.heal()
    cluster.start(B)
    cluster.start(C)
    assert cluster.read(HITS, at=K).state.value == 11
    assert (cluster.actors(), cluster.counted("incarnations_renewed")) == (2, 0)


def test_a_write_that_only_other_replicas_stored_enters_the_outbox_after_a_restart():
    cluster = Offering(("eu", "us"))
    cluster.hold(lambda _, receiver, __: receiver == K)
    cluster.send(K, cluster.request("x"))
    cluster.stop(K)
    cluster.heal()
    cluster.start(K)
    cluster.run(0.25)
    assert (cluster.counts(), len(cluster.cores[K].parts.outbox)) == ([1, 1, 1], 1)


def test_superseding_during_an_offer_takes_no_offered_dot(cluster):
    cluster.hold(lambda _, receiver, message: receiver != K and is_write(message))
    cluster.mutate("put", b"\x01", at=K, level="ONE")
    cluster.held.clear()
    cluster.now_s += 1
    cluster.send(K, cluster.request("x", key=KEY, what=("put", b"\x02")))
    cluster.mutate("put", b"\x03", at=B, level="ONE")
    cluster.release()
    assert sorted(version.value for version in cluster.read().state.versions) == [b"\x02", b"\x03"]


@pytest.mark.parametrize(
    "fields",
    [{"ring": 1}, {"level": "ONE"}, {"level": "LOCAL_ALL"}, {"key": identity_of("default", "bcounter", "stock")}],
    ids=str,
)
def test_an_attempt_that_cannot_be_tentative_is_refused(cluster, fields):
    assert refusal(cluster.send(K, cluster.request("x", **fields))) == "stale_replica"


def test_clients_learn_the_ring_version_after_a_change(cluster):
    cluster.change("weight", K, 500)
    cluster.run(10)
    [reply] = cluster.send(K, TopologyRequest(1))
    ring = DatacenterView("eu", 0, reply).tentative_under(HITS, LOCAL_QUORUM, "LOCAL_QUORUM")
    assert ring > 0
    assert writer(cluster.send(K, cluster.request("x", ring=ring))) == K


@pytest.mark.parametrize("restarts", [False, True])
def test_a_replica_that_lost_its_disk_does_not_deny_what_it_had_accepted(cluster, restarts):
    cluster.hold(lambda sender, receiver, message: (sender, receiver) == (K, B) and is_write(message))
    writer(cluster.send(K, cluster.request("x")))
    cluster.heal()
    cluster.stop(C)
    cluster.stores[C] = MemoryStore()
    cluster.start(C, incarnation=77)
    cluster.run(3)
    if restarts:
        cluster.stop(C)
        cluster.start(C, incarnation=77)
    assert cluster.cores[C].parts.kernel.cluster.counts
    cluster.stop(K)
    cluster.send(B, cluster.request("x", 2, [K]))
    cluster.run(3)
    assert refusal(cluster.answers) == "unavailable"
    cluster.run(60)
    assert writer(cluster.send(B, cluster.request("y", 2, [K]))) == B
    assert cluster.read(HITS, at=B, level="LOCAL_QUORUM").state.value == 2


def test_an_offer_that_overtakes_its_predecessor_is_sent_again(cluster):
    cluster.isolate(C)
    large = encode_value(b"v" * 70_000)
    cluster.send(K, *(cluster.request(str(len(one)), key=KEY, what=("put", one)) for one in (b"\x01", large)))
    cluster.run(0.25)
    assert [type(answer) for answer in cluster.answers] == [MutateReply] * 2


def test_a_replica_that_is_behind_on_a_large_set_gets_the_missing_changes_only(cluster):
    big = identity_of("default", "set", "big")
    cluster.mutate("add", *(encode_value(f"{number:060}") for number in range(200)), at=K, key=big)
    cluster.hold(lambda sender, receiver, _: (sender, receiver) == (C, B))
    writer(cluster.send(C, cluster.request("w", key=big, what=("add", encode_value("w")))))
    cluster.isolate(C)
    cluster.sent.clear()
    cluster.send(K, *(cluster.request(name, key=big, what=("add", encode_value(name))) for name in "xy"))
    cluster.run(0.25)
    assert [type(answer) for answer in cluster.answers] == [MutateReply] * 2
    assert max(len(write.entry) for _, write in cluster.writes_sent()) < 500
    assert cluster.stored(B, big) == cluster.stored(K, big)


def test_a_write_at_one_does_not_wait_long_for_silent_replicas(cluster):
    cluster.isolate(K)
    cluster.send(K, cluster.request("x"))
    cluster.send(K, MutateRequest(99, HITS, "increment", [10], None, 0, "ONE", 1000))
    cluster.run(SETTLE_WAIT_S + 0.25)
    assert writer(cluster.answers) == K
    cluster.release()
    assert cluster.counts() == [11, 11, 11]


def test_new_keys_that_cannot_be_settled_leave_no_rows(cluster):
    cluster.isolate(K)
    cluster.send(K, *(cluster.request(name, key=identity_of("default", "counter", name)) for name in "xyz"))
    cluster.stop(B)
    cluster.stop(C)
    cluster.now_s += 200
    cluster.run(0.25)
    assert cluster.counted("offers_abandoned") == 3
    assert cluster.stores[K].scan(*rows.NAMES_RANGE, 1) + cluster.stores[K].scan(*rows.OFFERS_RANGE, 1) == []


def test_an_expired_tentative_put_gives_up_its_value(cluster):
    value = b"v" * 2000
    writer(cluster.send(K, cluster.request("x", key=KEY, what=("put", value))._replace(ttl_ms=1000)))
    assert value in cluster.stored(B)
    cluster.run(13)
    assert cluster.counted("expired_values_dropped") == 1
    assert value not in cluster.stored(B)


def test_fences_are_dropped_after_some_minutes(cluster):
    writer(cluster.send(B, cluster.request("x", 2, [K])))
    for _ in range(5):
        assert cluster.stores[C].scan(*rows.ATTEMPT_FENCE_RANGE, 1) or cluster.now_s > 103 + 120
        cluster.now_s += 60
        cluster.run(0.25)
    assert cluster.stores[C].scan(*rows.ATTEMPT_FENCE_RANGE, 1) == []


def test_a_node_that_enters_a_new_topology_has_lost_no_records(cluster):
    cluster.topology = cluster.config.first_topology("eu")
    for name in cluster.names:
        del cluster.cores[name]
        cluster.stores[name] = MemoryStore()
    for name in cluster.names:
        cluster.start(name)
    cluster.run(3)
    cluster.stop(K)
    assert writer(cluster.send(B, cluster.request("x", 2, [K]))) == B


def test_a_retry_that_a_later_one_has_fenced_elsewhere_offers_nothing(cluster):
    cluster.hold(lambda sender, receiver, _: (sender, receiver) != (K, C))
    cluster.send(K, cluster.request("x", 3, [K, B]))
    cluster.heal()
    cluster.stop(K)
    assert refusal(cluster.send(B, cluster.request("x", 2, [K]))) == "unavailable"
    assert cluster.writes_sent() == []


def test_a_search_that_cannot_end_leaves_a_slow_coordinator_its_last_replica(cluster):
    cluster.hold(lambda sender, receiver, message: C in (sender, receiver) or is_write(message))
    assert cluster.send(K, cluster.request("x")) == []
    assert cluster.send(B, cluster.request("x", 2, [K])) == []
    cluster.held = [held for held in cluster.held if C not in held[:2]]
    cluster.stop(C)
    cluster.release()
    assert writer(cluster.send(B, cluster.request("x", 3, [K, B]))) == K
    assert [Entry.from_bytes(cluster.stored(name, HITS)).state.value for name in (K, B)] == [1, 1]


@pytest.mark.parametrize("retried_at", [B, C])
@pytest.mark.parametrize("loss", [(rows.OPERATIONS_LOST, b""), (rows.POWER_LOSS, rows.IS_RECENT)])
def test_a_replica_that_has_lost_records_leaves_a_slow_coordinator_in_no_doubt(cluster, loss, retried_at):
    cluster.stop(C)
    cluster.stores[C].put(*loss)
    cluster.start(C)
    cluster.isolate(K)
    cluster.send(K, cluster.request("x"))
    assert cluster.send(retried_at, cluster.request("x", 2, [K])) == []
    cluster.release()
    cluster.run(1)
    assert writer(cluster.send(B, cluster.request("x", 3, [K, retried_at]))) == K
    assert cluster.counts() == [1, 1, 1]


def test_a_write_whose_retry_dies_with_its_node_stays_in_doubt_and_holds_up_no_other(cluster):
    cluster.hold(lambda sender, receiver, _: K in (sender, receiver) or receiver == B)
    cluster.send(K, cluster.request("x"))
    cluster.send(B, cluster.request("x", 2, [K]))
    cluster.stop(B)
    cluster.held = [(sender, receiver, message) for sender, receiver, message in cluster.held if receiver == C]
    cluster.release()
    cluster.run(3)
    assert cluster.counted("offers_fenced") == 1, "C has fenced the first attempt, but B may have accepted it"
    assert refusal(cluster.send(C, cluster.request("x", 3, [K, B]))) == "unavailable"
    assert writer(cluster.send(C, cluster.request("y", what=("increment", 10)))) == C
    cluster.start(B)
    writer(cluster.send(C, cluster.request("x", 4, [K, B])))
    assert cluster.counts() == [11, 11, 11]


def leave_two_in_doubt(cluster):
    """K and B each offer `x` in vain, and give up settling it because another write waits."""
    cluster.hold(lambda _, __, message: is_write(message) or isinstance(message, SettleOffers))
    for at, attempt, tried in ((K, 1, None), (B, 2, [K])):
        cluster.send(at, cluster.request("x", attempt, tried))
        cluster.run(3)
        cluster.send(at, cluster.request(f"waits at {at}", what=("increment", 0)))
        cluster.run(1)
    assert cluster.counted("offers_abandoned") == 2
    cluster.held = [one for one in cluster.held if is_write(one[2])]
    cluster.loses = lambda *_: False
    cluster.run(3)


@pytest.mark.parametrize("retried_at", [K, B, C])
def test_a_retry_starts_afresh_although_two_coordinators_are_in_doubt(cluster, retried_at):
    leave_two_in_doubt(cluster)
    assert writer(cluster.send(retried_at, cluster.request("x", 3, [K, B]))) == retried_at
    cluster.release()
    assert cluster.counts() == [1, 1, 1]


@pytest.mark.parametrize("has_lost_records", [False, True])
def test_two_coordinators_in_doubt_rule_out_nothing_without_the_third_replica(cluster, has_lost_records):
    leave_two_in_doubt(cluster)
    cluster.stop(C)
    if has_lost_records:
        cluster.stores[C].put(rows.OPERATIONS_LOST, b"")
        cluster.start(C)
    assert refusal(cluster.send(K, cluster.request("x", 3, [K, B]))) == "unavailable"


def test_a_coordinator_in_doubt_answers_a_search_once_its_fence_is_durable(cluster):
    leave_two_in_doubt(cluster)
    search = FindOperation(7, HITS, cluster.request("x", 3).operation_id)
    effects = cluster.cores[K].handle([Received(C, cluster.topology.epoch, [search])], cluster._now(K))
    assert Refusal(7, "offered", []) in effects.held[C]


def test_a_batch_gets_time_to_be_settled_however_long_the_next_write_has_waited(cluster):
    cluster.hold(lambda _, __, message: is_write(message) or isinstance(message, OffersSettled))
    cluster.send(K, cluster.request("x"))
    cluster.run(1)
    cluster.send(K, cluster.request("y"))
    cluster.run(1.25)
    cluster.release()
    assert (cluster.counted("offers_settled"), cluster.counted("offers_abandoned")) == (1, 0)
    assert cluster.counts() == [1, 1, 1]


def test_a_retry_that_waits_for_its_key_keeps_the_result_of_its_search_when_a_replica_dies(cluster):
    cluster.hold(lambda sender, receiver, message: K in (sender, receiver) or is_write(message))
    cluster.send(K, cluster.request("x"))
    cluster.send(B, cluster.request("y", what=("increment", 10)))
    retry = cluster.request("x", 2, [K])
    assert cluster.send(B, retry) == []
    cluster.stop(C)
    cluster.held = [(sender, receiver, message) for sender, receiver, message in cluster.held if receiver != C]
    cluster.release()
    assert writer([answer for answer in cluster.answers if answer.id == retry.id]) == B
    cluster.start(C)
    cluster.run(3)
    assert cluster.counts() == [11, 11, 11]


def test_the_note_of_an_offer_shares_the_next_fsync(cluster):
    core, group = cluster.cores[K], GroupCommit()
    noted = core.handle([Received(CLIENT, 0, [cluster.request("x")])], cluster._now(K))
    assert cluster.stores[K].scan(*rows.OFFERS_RANGE, 1)
    assert (group.stepped(noted), group.begin_sync()) == ([], False)
    idle = core.handle([], cluster._now(K))
    assert (group.stepped(idle), group.begin_sync()) == ([], True)
    assert group.sync_ended(is_durable=True) == [noted]


def test_a_restarted_node_sends_writes_elsewhere_until_its_links_let_it_settle(cluster):
    writer(cluster.send(K, cluster.request("before")))
    cluster.hold_offers()
    cluster.send(K, cluster.request("x"))
    cluster.stop(K)
    cluster.heal()
    unlinked = cluster.cores.pop(C)
    cluster.start(K)
    assert refusal(cluster.send(K, cluster.request("y"))) == "overloaded"
    cluster.run(1)
    cluster.cores[C] = unlinked
    cluster.handle(C, PeerUp(K))
    cluster.handle(K, PeerUp(C))
    cluster.run(0.25)
    assert writer(cluster.send(K, cluster.request("y", 2))) == K
    assert (cluster.counts(), cluster.actors()) == ([2, 2, 2], 1)
