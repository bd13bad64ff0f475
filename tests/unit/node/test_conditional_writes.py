"""Conditional writes among node cores, with the decisive messages lost by script."""

from dataclasses import replace
from typing import Any

import pytest

from crdtkv.ids import identity_of
from crdtkv.node.conditional.acceptor import Effect, Proposal, proposal_from
from crdtkv.node.kernel.events import DiskSpace, Received, TopologyChanged
from crdtkv.ring.topology import JOINT
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.conditional_messages import (
    Accept,
    Acknowledged,
    Commit,
    ConditionalRequest,
    Prepare,
    Promise,
)
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import Refusal
from crdtkv.wire.table import weight_of
from tests.unit.node.paxos import Paxos, value_in

from .several_nodes import CLIENT, KEY

_PAXOS = (Prepare, Promise, Accept, Commit, Acknowledged)


class UnevenChange(Paxos):
    """`a` leaves, and `d` takes its place. For 40 s, only `d` has known of the joint phase, and has been cut off."""

    def __init__(self) -> None:
        self.hides_joint_phase = True
        super().__init__(4)
        self.d = self.fallback
        self.loses = lambda sender, to, _: self.topology.phase == JOINT and self.d in (sender, to)
        self.change("leave", self.a)
        self.run(40)
        assert [name for name, core in self.cores.items() if core.topology.phase == JOINT] == [self.d]

    def proposed(self, proposal: Any) -> list[Any]:
        news = super().proposed(proposal)
        is_hidden = self.hides_joint_phase and self.topology.phase == JOINT
        return [(name, event) for name, event in news if name == self.d or not is_hidden]

    def spread_joint_phase(self) -> None:
        self.hides_joint_phase = False
        self.loses = lambda *_: False
        for name in self.cores:
            self.handle(name, TopologyChanged(self.topology))

    def complete(self) -> None:
        self.spread_joint_phase()
        for _ in range(60):
            if self.topology.phase:
                self.run(0.25)
        assert not self.topology.phase

    def bypass_c_and_d(self) -> None:
        self.loses = lambda sender, to, _: not {sender, to} <= {self.a, self.b}


def retry_of(request: ConditionalRequest) -> ConditionalRequest:
    return request._replace(id=request.id + 1000, attempt=request.attempt + 1, timeout_ms=5000)


def test_plain_writes_cause_no_paxos_message_and_no_row() -> None:
    cluster = Paxos()
    cluster.mutate("put", b"x")
    cluster.run(3)
    assert not [message for _, _, message in cluster.sent if isinstance(message, _PAXOS)]
    assert cluster.rows_in((b"c", b"d")) == []


def test_a_decided_write_leaves_only_one_promise_for_its_partition() -> None:
    cluster = Paxos()
    for number in range(3):
        key = identity_of("default", "lww", f"k{number}")
        assert cluster.send(cluster.request("put", b"x", identity=key)).revision
        assert cluster.holders(key) == cluster.names
    assert cluster.rows_in((b"c", b"d")) == cluster.names
    assert cluster.counted("ballots_taken") == 1


def test_the_writes_of_one_step_share_their_messages() -> None:
    cluster = Paxos()
    requests = [cluster.request("put", b"x", identity=identity_of("default", "register", f"k{n}")) for n in range(9)]
    cluster.handle(cluster.a, Received(CLIENT, 0, [*requests]))
    assert all(cluster.answer_to(request).revision for request in requests)
    sent = [type(one) for _, to, one in cluster.sent if to == cluster.b and isinstance(one, _PAXOS)]
    assert sent == [Prepare, Accept, Commit]


def test_large_values_are_spread_over_several_rounds() -> None:
    cluster = Paxos()
    keys = [identity_of("default", "register", f"k{number}") for number in range(5)]
    cluster.loses = lambda _, to, message: to == cluster.a
    for key in keys:
        cluster.mutate("put", bytes(400_000), at=cluster.b, key=key, level="LOCAL_QUORUM")
    cluster.loses = lambda *_: False
    requests = [cluster.request("put", b"x", identity=key) for key in keys]
    cluster.handle(cluster.a, Received(CLIENT, 0, [*requests]))
    assert [len(value_in(cluster.answer_to(request)) or b"") for request in requests] == [400_000] * 5
    assert max(weight_of(one) for _, _, one in cluster.sent if isinstance(one, _PAXOS)) < 1_300_000


def test_a_single_replica_decides_alone() -> None:
    cluster = Paxos(1)
    assert [bool(cluster.send(cluster.request("put", b"x")).revision) for _ in range(2)] == [True, False]


def test_a_failed_condition_takes_one_round_trip_and_no_commit() -> None:
    cluster = Paxos()
    cluster.send(cluster.request("put", b"first"))
    cluster.sent.clear()
    reply = cluster.send(cluster.request("put", b"second"))
    assert (reply.revision, value_in(reply)) == (0, b"first")
    assert {type(message) for _, _, message in cluster.sent} == {Prepare, Promise}


def test_a_condition_sees_a_quorum_write_that_its_proposer_missed() -> None:
    cluster = Paxos()
    cluster.loses = lambda _, to, message: to == cluster.a
    cluster.mutate("put", b"plain", at=cluster.b, level="LOCAL_QUORUM")
    cluster.loses = lambda *_: False
    assert value_in(cluster.send(cluster.request("put", b"x"))) == b"plain"


def test_a_minority_refuses() -> None:
    cluster = Paxos()
    cluster.stop(cluster.b)
    assert cluster.send(cluster.request("put", b"x")).revision
    cluster.stop(cluster.c)
    assert cluster.send(cluster.request("get")).code == "unavailable"


def test_another_replica_proposes_if_the_first_has_a_full_disk() -> None:
    cluster = Paxos()
    cluster.handle(cluster.a, DiskSpace(False, 99))
    assert cluster.send(cluster.request("put", b"x"), at=cluster.c).revision


def test_a_write_that_was_decided_unnoticed_still_wins_after_a_restart_of_its_voter() -> None:
    cluster = Paxos()
    cluster.decide_unnoticed(cluster.request("put", b"first"))
    cluster.stop(cluster.b)
    cluster.start(cluster.b)
    cluster.run(0.5)
    reply = cluster.wait_for(cluster.request("put", b"second"), at=cluster.c)
    assert (reply.revision, value_in(reply)) == (0, b"first")


def test_a_retry_learns_its_outcome_and_not_a_later_value() -> None:
    cluster = Paxos()
    first = cluster.request("put", b"first")
    cluster.decide_unnoticed(first)
    read = cluster.wait_for(cluster.request("get"), at=cluster.b)
    deleted = cluster.send(cluster.request("delete", on=read), at=cluster.b)
    reply = cluster.wait_for(retry_of(first), at=cluster.c)
    assert 0 < reply.revision < deleted.revision
    assert value_in(reply) == b"first"
    assert value_in(cluster.wait_for(cluster.request("get"), at=cluster.b)) is None


def test_an_attempt_that_arrives_after_its_retry_has_failed_is_not_applied() -> None:
    cluster = Paxos()
    held = cluster.send(cluster.request("put", b"holder"))
    late = cluster.request("put", b"late")
    assert cluster.wait_for(retry_of(late), at=cluster.b).revision == 0
    assert cluster.wait_for(cluster.request("delete", on=held)).revision
    assert isinstance(cluster.wait_for(late), ErrorReply)
    assert value_in(cluster.wait_for(cluster.request("get"))) is None


def test_a_proposal_whose_retry_has_failed_is_never_recovered() -> None:
    cluster = Paxos()
    request = cluster.request("put", b"denied")
    cluster.interrupt(request, lambda _, to, message: type(message) is Accept)
    cluster.mutate("put", b"plain", at=cluster.b, level="LOCAL_QUORUM")
    assert cluster.wait_for(retry_of(request), at=cluster.b).revision == 0
    cluster.start(cluster.a)
    cluster.run(5)
    assert value_in(cluster.wait_for(cluster.request("get"))) == b"plain"
    assert cluster.rows_in(rows.PROPOSAL_RANGE) == []


def test_a_replica_that_cannot_know_of_an_operation_does_not_deny_it() -> None:
    cluster = Paxos()
    request = cluster.request("put", b"x")
    cluster.run(1)
    cluster.stop(cluster.a)
    cluster.stop(cluster.b)
    cluster.start(cluster.b)
    assert isinstance(cluster.wait_for(retry_of(request), at=cluster.c), ErrorReply)
    assert cluster.holders() == []


def test_replicas_settle_a_proposal_that_nobody_asks_about() -> None:
    cluster = Paxos()
    cluster.decide_unnoticed(cluster.request("put", b"x"))
    assert cluster.rows_in(rows.PROPOSAL_RANGE) == [cluster.b]
    cluster.run(5)
    assert cluster.rows_in(rows.PROPOSAL_RANGE) == []
    assert cluster.holders() == cluster.names


def test_a_learner_inherits_the_votes_of_its_lost_disk() -> None:
    cluster = Paxos()
    cluster.decide_unnoticed(cluster.request("put", b"first"))
    cluster.loses = lambda sender, to, message: type(message) is Prepare
    cluster.stores[cluster.a] = MemoryStore()
    cluster.start(cluster.a, incarnation=99)
    for _ in range(80):
        if not cluster.counted("learners_promoted"):
            cluster.run(0.25)
    cluster.stop(cluster.b)
    cluster.loses = lambda *_: False
    reply = cluster.wait_for(cluster.request("put", b"second", timeout_ms=5000))
    assert (reply.revision, value_in(reply)) == (0, b"first")


def test_a_new_replica_inherits_the_votes_of_the_one_it_replaces() -> None:
    cluster = Paxos(4)
    new = cluster.fallback
    cluster.decide_unnoticed(cluster.request("put", b"first"))
    cluster.loses = lambda sender, to, message: type(message) is Prepare
    cluster.run(3)
    assert not isinstance(cluster.change("lost", cluster.a), ErrorReply)
    for _ in range(80):
        if cluster.topology.phase:
            cluster.run(0.25)
    cluster.stop(cluster.b)
    cluster.loses = lambda *_: False
    reply = cluster.wait_for(cluster.request("put", b"second", timeout_ms=5000), at=new)
    assert (reply.revision, value_in(reply)) == (0, b"first")


def test_a_new_replica_does_not_deny_a_write_that_the_old_ring_decided_after_it_began_to_count() -> None:
    cluster = UnevenChange()
    request = cluster.request("put", b"x")
    cluster.bypass_c_and_d()
    revision = cluster.send(request).revision
    assert revision
    cluster.complete()
    cluster.loses = lambda _, to, message: type(message) is Prepare and to == cluster.b
    assert isinstance(cluster.wait_for(retry_of(request), at=cluster.c), ErrorReply)
    cluster.loses = lambda *_: False
    assert cluster.wait_for(retry_of(request), at=cluster.c).revision == revision


def test_a_new_replica_does_not_admit_an_attempt_that_the_old_ring_fenced_after_it_began_to_count() -> None:
    cluster = UnevenChange()
    cluster.bypass_c_and_d()
    held = cluster.send(cluster.request("put", b"holder"))
    late = cluster.request("put", b"late")
    assert cluster.wait_for(retry_of(late)).revision == 0
    assert cluster.wait_for(cluster.request("delete", on=held)).revision
    cluster.complete()
    cluster.stop(cluster.b)
    assert isinstance(cluster.wait_for(late, at=cluster.c), ErrorReply)
    assert value_in(cluster.wait_for(cluster.request("get"), at=cluster.c)) is None


def test_a_new_replica_stands_in_for_one_that_is_down_during_the_joint_phase_and_after_it() -> None:
    cluster = UnevenChange()
    cluster.stop(cluster.b)
    cluster.spread_joint_phase()
    held = cluster.wait_for(cluster.request("put", b"x"))
    assert (cluster.topology.phase, value_in(held)) == (JOINT, b"x")
    cluster.start(cluster.b)
    cluster.complete()
    cluster.stop(cluster.b)
    assert cluster.wait_for(cluster.request("delete", on=held), at=cluster.c).revision


def test_revisions_grow_after_a_tombstone_is_collected_and_the_clocks_are_set_back() -> None:
    cluster = Paxos()
    deleted = cluster.send(cluster.request("delete", on=cluster.send(cluster.request("put", b"x"))))
    cluster.run(30)
    assert cluster.holders() == []
    cluster.wall_offset_ms = dict.fromkeys(cluster.names, -3_600_000)
    cluster.stop(cluster.a)
    assert cluster.send(cluster.request("put", b"y"), at=cluster.b).revision > deleted.revision


def test_an_expired_value_is_absent() -> None:
    cluster = Paxos()
    lease = cluster.send(cluster.request("put", b"lease", ttl_ms=1000))
    assert not cluster.send(cluster.request("put", b"next")).revision
    cluster.run(1)
    assert not cluster.send(cluster.request("put", b"renewed", on=lease)).revision
    assert cluster.send(cluster.request("put", b"next")).revision > lease.revision


def test_contenders_get_their_turns_in_the_order_of_arrival() -> None:
    cluster = Paxos()
    reads = [cluster.request("get", turn=bytes([n]), turn_ms=500, timeout_ms=9000) for n in range(32)]
    cluster.handle(cluster.a, Received(CLIENT, 0, [*reads]))
    for number, read in enumerate(reads[:30]):
        [shown] = [answer for answer in cluster.answers if not answer.revision]  # type: ignore[union-attr]
        assert shown[0] == read.id
        assert cluster.send(cluster.request("put", b"%d" % number, on=shown, turn=read.turn, turn_ms=500)).revision
    assert cluster.answer_to(reads[31]) is None
    cluster.run(0.5)  # the holder of the turn never writes
    assert value_in(cluster.answer_to(reads[31])) == b"29"


def test_before_cluster_version_3_the_error_says_what_to_do() -> None:
    cluster = Paxos()
    cluster.topology = replace(cluster.topology, cluster_version=2)
    cluster.stop(cluster.a)
    cluster.stores[cluster.a] = MemoryStore()
    cluster.cores.clear()
    cluster.start(cluster.a)
    assert "crdtkv upgrade" in cluster.send(cluster.request("put", b"x")).fields[0]


def test_a_round_does_not_outlive_its_epoch() -> None:
    cluster = Paxos()
    votes: list[tuple[str, Message]] = []
    cluster.loses = lambda sender, _, one: type(one) is Acknowledged and not votes.append((sender, one))
    assert cluster.send(cluster.request("put", b"x")) is None
    cluster.handle(cluster.a, TopologyChanged(replace(cluster.topology, epoch=cluster.topology.epoch + 1)))
    cluster.loses = lambda *_: True
    cluster.handle(cluster.a, *[Received(sender, cluster.topology.epoch, [vote]) for sender, vote in votes])
    assert cluster.holders() == []


@pytest.mark.parametrize(
    "fields",
    [
        {"identity": identity_of("default", "counter", "k")},
        {"operation": "touch"},
        {"value": None},
        {"value": bytes(600_000)},
        {"operation_id": b"short"},
        {"attempt": 0},
        {"attempt": 1 << 40},
        {"turn_ms": 5},
        {"ttl_ms": 1 << 60},
    ],
    ids=lambda fields: next(iter(fields)),
)
def test_a_malformed_request_is_refused(fields: dict[str, Any]) -> None:
    cluster = Paxos()
    assert cluster.send(cluster.request("put", b"x")._replace(**fields)).code in ("invalid_request", "value_too_large")


@pytest.mark.parametrize(
    "message",
    [Prepare(1, 1 << 60, 1, [KEY, b"", b""]), Prepare(1, 1, 1, [KEY]), Accept(1, 1, [KEY, b"x"]), Commit(1, [1, 2])],
)
def test_a_malformed_message_of_a_peer_is_refused(message: Message) -> None:
    cluster = Paxos()
    cluster.handle(cluster.a, Received(cluster.b, cluster.topology.epoch, [message]))
    assert isinstance(cluster.sent[-1][2], Refusal)
    assert cluster.rows_in((b"c", b"d")) == []


def test_a_prepare_for_a_key_that_is_not_served_is_refused_and_is_no_junk() -> None:
    cluster = Paxos(4)
    [outsider] = [name for name in cluster.cores if name not in (cluster.a, cluster.b, cluster.c)]
    cluster.handle(outsider, Received(cluster.b, cluster.topology.epoch, [Prepare(1, 1, 1, [KEY, b"", b""])]))
    assert cluster.sent[-1][2].code == "unavailable"
    assert cluster.counted("junk_messages") == 0


def test_an_effect_is_in_doubt_only_if_a_later_state_may_or_may_not_build_on_it() -> None:
    effect = Effect(bytes(16), 10, 1)
    proposal = proposal_from(Proposal(12, 5, [effect], b"entry").encoded)
    assert proposal.effects == [effect]
    assert [proposal.is_in(effect, position) for position in (5, 10, 11, 12, 13)] == [False, True, None, True, None]
