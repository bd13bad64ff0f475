"""The adds of one step to a large set are one write, and each still has its own dot, record and answer."""

from dataclasses import replace

import pytest

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.encoding.cbor import encode_value
from crdtkv.node.kernel.events import PeerDown, Received
from crdtkv.node.write.adds import ELEMENTS_MAX
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.wire.codec import encode_frame
from crdtkv.wire.compat.attempts import attempt_id
from crdtkv.wire.node_messages import FindOperation, Refusal, ReplicaWritten, WriteReplica
from tests.unit.node.offering import B, C, HotSet, K, members, outcomes
from tests.unit.node.several_nodes import WALL_MS, is_write


@pytest.fixture
def cluster():
    return HotSet()


@pytest.mark.parametrize("type_tag", ["set", "gset"])
def test_the_adds_of_a_step_are_one_message_and_one_patch(type_tag):
    cluster = HotSet(type_tag)
    answers = cluster.send(K, cluster.add("a"), cluster.add("b", "b", "c"), cluster.add("d"))
    assert outcomes(answers) == [201, 202, 204]
    assert cluster.added() == members(a=201, b=202, c=203, d=204)
    assert len(cluster.offers()) == 1
    assert len(cluster.stores[K].scan(*rows.patches_of(storage_key_of(cluster.key)), 10)) == 1
    assert (cluster.counted("adds_combined"), cluster.in_flight()) == (3, 0)


@pytest.mark.parametrize("type_tag", ["set", "gset", "rwset"])
def test_adds_that_have_waited_for_a_write_are_combined_and_leave_what_single_ones_do(type_tag):
    together, singly = HotSet(type_tag), HotSet(type_tag)
    names = ["a", "member-007", "b", "a", "c"]
    together.hold_offers()
    for number, name in enumerate(names):
        together.send(K, together.add(f"{number}", name))
        singly.send(K, singly.add(f"{number}", name))
    together.release()
    assert outcomes(together.answers) == [201, 202, 203, 204, 205]
    assert together.counted("adds_combined") == 4
    assert together.entry() == singly.entry()


@pytest.mark.parametrize("at", [K, B, C])
def test_a_retry_of_any_add_finds_its_dot(cluster, at):
    cluster.send(K, *cluster.adds("a", "b", "c"))
    if at != K:
        cluster.stop(K)
    assert outcomes(cluster.send(at, cluster.add("b", attempt=2, tried=[K]))) == [202]
    assert cluster.added() == members(a=201, b=202, c=203)


def test_a_fence_against_one_add_refuses_the_write_and_retries_apply_each_once(cluster):
    cluster.isolate(K)
    cluster.send(K, *cluster.adds("a", "b", "c"))
    cluster.send(B, cluster.add("b", attempt=2, tried=[K]))
    cluster.run(0.5)
    assert outcomes(cluster.answers) == [1]
    cluster.answers.clear()
    cluster.release()
    assert outcomes(cluster.answers) == ["write_timeout"] * 3
    cluster.run(1)
    for name in "ac":
        cluster.send(K, cluster.add(name, attempt=2, tried=[K]))
    assert cluster.added() == members(a=201, b=1, c=202)
    assert cluster.in_flight() == 0


def test_an_add_that_its_coordinator_has_fenced_fails_alone(cluster):
    cluster.handle(
        K, Received(B, cluster.topology.epoch, [FindOperation(1, cluster.key, attempt_id(b"b".ljust(16), 2, 0))])
    )
    first, fenced, last = outcomes(cluster.send(K, *cluster.adds("a", "b", "c")))
    assert (first, type(fenced), last) == (201, str, 202)
    assert cluster.added() == members(a=201, c=202)


def test_a_restarted_coordinator_settles_all_adds_of_a_write(cluster):
    cluster.hold(lambda _, __, message: isinstance(message, ReplicaWritten))
    cluster.send(K, *cluster.adds("a", "b", "c"))
    cluster.stop(K)
    cluster.heal()
    cluster.start(K)
    cluster.run(3)
    assert cluster.recorded(K, "c") == 203
    assert outcomes(cluster.send(K, cluster.add("d"))) == [204]
    assert cluster.added() == members(a=201, b=202, c=203, d=204)


@pytest.mark.parametrize("arguments", [[], [7], [[b"x"]]])
def test_a_wrong_add_fails_alone(cluster, arguments):
    requests = cluster.adds("a", "b", "c")
    requests[1] = requests[1]._replace(arguments=arguments)
    assert outcomes(cluster.send(K, *requests)) == [201, "invalid_request", 202]


def test_only_the_adds_beyond_the_size_limit_are_refused(cluster):
    cluster.cores[K].parts.replica.limits.entry_bytes_max = cluster.entry().size - 16 * 1024 + 250
    answers = cluster.send(K, cluster.add("a"), cluster.add("b", "b" * 300), cluster.add("c"))
    assert outcomes(answers) == [201, "value_too_large", 202]


def test_an_add_that_is_too_late_fails_alone(cluster):
    first, late, last = cluster.adds("a", "b", "c")
    assert outcomes(cluster.send(K, first, late._replace(begin_by_ms=1), last)) == [201, "overloaded", 202]


def test_each_add_has_its_own_time_to_live(cluster):
    ttls_ms = [None, None, 5000, 5000]
    cluster.send(K, *[add._replace(ttl_ms=ttl) for add, ttl in zip(cluster.adds(*"abcd"), ttls_ms, strict=True)])
    assert sorted(dot.counter for dot in cluster.entry().own_expiries) == [203, 204]
    assert len(cluster.offers()) == 2


def test_each_add_has_its_own_deadline(cluster):
    cluster.hold_offers()
    timeouts_ms = [2000, 2000, 9000]
    cluster.send(K, *[add._replace(timeout_ms=ms) for add, ms in zip(cluster.adds(*"abc"), timeouts_ms, strict=True)])
    assert cluster.in_flight() == 3
    cluster.run(3)
    assert (outcomes(cluster.answers), cluster.in_flight()) == (["write_timeout"] * 2, 1)


def test_each_answer_is_later_than_what_its_client_has_observed(cluster):
    soon = from_wall_ms(WALL_MS + int(cluster.now_s * 1000) + 200)
    observed = [0, soon, soon * 2]
    requests = [add._replace(observed=at) for add, at in zip(cluster.adds(*"abc"), observed, strict=True)]
    assert all(answer.timestamp > soon for answer in cluster.send(K, *requests))


def test_another_write_of_the_key_keeps_its_place(cluster):
    removal = cluster.request("r", key=cluster.key, what=("sequence", ["remove", encode_value("a")]))
    cluster.send(K, *cluster.adds("a", "b"), removal, cluster.add("c"))
    assert set(cluster.added()) == {encode_value("b"), encode_value("c")}


def test_an_add_of_the_same_member_replaces_the_earlier_one(cluster):
    assert outcomes(cluster.send(K, cluster.add("1", "a"), cluster.add("2", "a"), cluster.add("b"))) == [201, 202, 203]
    assert cluster.added() == members(a=202, b=203)


def test_a_long_run_of_adds_is_several_writes(cluster):
    count = 2 * ELEMENTS_MAX + 1
    answers = cluster.send(K, *cluster.adds(*map(str, range(count))))
    assert outcomes(answers) == [*range(201, 201 + count)]
    assert len(cluster.offers()) == 3


def test_a_replica_that_is_behind_gets_the_records_with_what_it_lacks(cluster):
    cluster.loses = lambda _, receiver, message: receiver == C and is_write(message)
    cluster.send(K, cluster.add("a"))
    cluster.heal()
    cluster.send(K, *cluster.adds("b", "c"))
    assert cluster.added() == members(a=201, b=202, c=203)
    assert cluster.recorded(C, "c") == 203


def test_adds_are_placed_again_if_a_replica_is_lost_in_their_step(cluster):
    cluster.hold(lambda _, __, message: isinstance(message, ReplicaWritten))
    cluster.send(K, cluster.add("a"))
    cluster.send(K, *cluster.adds("b", "c"))
    written = Received(B, cluster.topology.epoch, [cluster.held[0][2]])
    effects = cluster.step(K, written, PeerDown(C))
    offered = {peer: [len(one.more_records) for one in sent if is_write(one)] for peer, sent in effects.at_once.items()}
    assert (offered[B], offered.get(C, [])) == ([1], [])


def test_malformed_records_store_nothing(cluster):
    cluster.hold_offers()
    cluster.send(K, *cluster.adds("a", "b"))
    offer = cluster.held[0][2]._replace(more_records=[7])
    cluster.handle(B, Received(K, cluster.topology.epoch, [offer]))
    assert any(isinstance(message, Refusal) for _, _, message in cluster.sent)
    assert cluster.added() == {}


def test_nodes_of_cluster_version_3_get_single_writes_in_their_own_form(cluster):
    cluster.topology = replace(cluster.topology, cluster_version=3)
    for name in cluster.names:
        cluster.stop(name)
        cluster.start(name)
    cluster.run(3)
    assert outcomes(cluster.send(K, *cluster.adds("a", "b"))) == [201, 202]
    assert [offer.more_records for offer in cluster.offers()] == [None, None]
    assert encode_frame(1, [WriteReplica(1, b"k", b"e", 0)]).endswith(b"\x96\x01\xc4\x01k\xc4\x01e\x00\xc0\xc4\x00")


def test_an_add_stays_behind_a_remove_that_is_resumed_in_its_step(cluster):
    cluster.hold(lambda _, __, message: isinstance(message, ReplicaWritten))
    cluster.send(K, cluster.add("x")._replace(timeout_ms=9000))
    cluster.send(K, cluster.add("impatient")._replace(timeout_ms=100))
    cluster.send(K, cluster.request("r", key=cluster.key, what=("remove", encode_value("a"))))
    cluster.now_s += 0.2  # one waiter has expired, so the next step resumes all
    cluster.send(K, cluster.add("later", "a"))
    cluster.release()
    cluster.run(1)
    assert encode_value("a") in cluster.added()
