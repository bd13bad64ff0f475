"""A node with the smallest `storage.memory_mib`: what happens at each limit, and that the memory is given back."""

from typing import Any

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.config.model import StorageConfig
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.node.kernel.events import ClientGone, Received
from crdtkv.node.replica.comparison_marks import ComparisonMarks
from crdtkv.node.replica.outbox import ROW_BYTES, Outbox
from crdtkv.node.replica.recent_deltas import OVERHEAD_BYTES
from crdtkv.ring.partition_set import to_bits
from crdtkv.ring.token import storage_key_of
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.client_messages import (
    EntriesReply,
    ErrorReply,
    GetRequest,
    MutateReply,
    MutateRequest,
    RangeRequest,
    ScanReply,
    ScanRequest,
    WatchReply,
    WatchRequest,
)
from crdtkv.wire.conditional_messages import Accept
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import ReadRange, ReadReplica, Refusal, ReplicaEntry, ReplicaWritten, WriteReplica
from crdtkv.wire.outgoing import CONGESTED
from tests.unit.node.one_node import CLIENT, OneNode, identity, to
from tests.unit.node.paxos import Paxos

BUDGET = StorageConfig(memory_mib=256).budget
LARGE = 256 * 1024
VALUE = bytes(LARGE)
KEYS = [f"large:{number}" for number in range(40)]
PREFIXES: list[object] = [identity("large:")]

Sent = dict[Any, list[Message]]


@pytest.fixture
def node() -> OneNode:
    return OneNode(storage={"memory_mib": 256})


@pytest.fixture
def filled(node: OneNode) -> OneNode:
    """The node with large values, on all replicas."""
    for key in KEYS:
        acknowledge(node, node.ask(put(0, key)), "eu-2", "eu-3")
    node.sync()
    return node


def put(number: int, key: str, value: bytes = VALUE, level: str = "LOCAL_QUORUM") -> MutateRequest:
    return MutateRequest(number, identity(key), "put", [value], None, 0, level, 5000)


def page(number: int, level: str) -> RangeRequest:
    return RangeRequest(
        id=number, prefixes=PREFIXES, start=b"", stop=b"\xff", reverse=False, keys_only=False, limit=100, level=level,
        timeout_ms=5000,
    )  # fmt: skip


def acknowledge(node: OneNode, sent: Sent, *replicas: str) -> Sent:
    writes = [message.id for message in sent.get(replicas[0], []) if isinstance(message, WriteReplica)]
    return node.step(*[Received(name, 1, [ReplicaWritten([*writes])]) for name in replicas])


def count(sent: Sent, kind: type) -> int:
    return sum(isinstance(message, kind) for messages in sent.values() for message in messages)


def refused(sent: Sent) -> int:
    errors = [message for messages in sent.values() for message in messages if isinstance(message, ErrorReply)]
    assert {error.code for error in errors} <= {"overloaded"}
    return len(errors)


def test_a_burst_of_large_writes_is_refused_beyond_the_limit_and_small_ones_are_not(node: OneNode) -> None:
    burst: list[Message] = [put(number, key) for number, key in enumerate(KEYS)]
    sent = node.step(Received(CLIENT, 1, [*burst, put(99, "small", b"x", "ONE")]))
    taken = len(KEYS) - refused(sent)
    assert (taken - 1) * LARGE < BUDGET.request_bytes < (taken + 1) * LARGE
    assert to(sent, MutateReply)[CLIENT].id == 99
    assert refused(node.ask(put(100, "another"))) == 1
    assert refused(node.get(*["absent"] * 500, level="ONE")) == 0
    assert count(acknowledge(node, sent, "eu-2", "eu-3"), MutateReply) == taken
    assert node.core.held_bytes == 0


def test_requests_give_their_memory_back_when_they_time_out_or_their_client_leaves(filled: OneNode) -> None:
    filled.step(Received(2, 1, [put(1, "new")]), ClientGone(2))
    assert filled.core.held_bytes == 0
    filled.step(Received(CLIENT, 1, [put(1, KEYS[0]), page(2, "LOCAL_QUORUM")]))
    filled.get(KEYS[1])
    assert filled.core.held_bytes > 5 * LARGE
    filled.wait(6)
    assert filled.core.held_bytes == 0


def test_the_largest_entry_is_written_and_read_although_it_exceeds_every_limit() -> None:
    node = OneNode(nodes=1, replicas=1, storage={"memory_mib": 256}, limits={"entry_kib": 8192})
    members = identity("k").replace(b"register", b"set")
    for number in range(16):
        add = MutateRequest(number, members, "add", [bytes([number]) * 500_000], None, 0, "ONE", 5000)
        assert count(node.ask(add), MutateReply) == 1
    node.sync()
    (entry,) = to(node.ask(GetRequest(99, [members], "ONE", 5000)), EntriesReply)[CLIENT].entries
    assert len(entry) > 8_000_000 > BUDGET.request_bytes  # type: ignore[arg-type]


def test_quorum_reads_are_bounded_by_the_distinct_entries_that_they_hold(filled: OneNode) -> None:
    assert refused(filled.get(*[KEYS[0]] * 100)) == 0
    sent = filled.get(*KEYS)
    taken = len(KEYS) - refused(sent)
    assert (taken - 1) * LARGE < BUDGET.request_bytes < (taken + 1) * LARGE


def test_pages_in_flight_are_bounded(filled: OneNode) -> None:
    sent = filled.step(Received(CLIENT, 1, [page(number, "LOCAL_QUORUM") for number in range(30)]))
    assert count(sent, ReadRange) == 30 - refused(sent) == BUDGET.request_bytes // (2 * LARGE) + 1


@pytest.mark.parametrize("code", [CONGESTED, "overloaded"])
@pytest.mark.parametrize("read", [page(1, "LOCAL_ALL"), ScanRequest(1, 0, PREFIXES, b"", 100, "LOCAL_ALL", 5000)])
def test_a_page_that_busy_replicas_refuse_is_to_be_retried(node: OneNode, read: Message, code: str) -> None:
    (asked,) = node.ask(read)["eu-2"]
    assert refused(node.from_node("eu-2", Refusal(asked.id, code, []))) == 1


def test_a_get_that_the_disk_of_a_replica_refuses_is_to_be_retried(node: OneNode) -> None:
    sent = node.ask(GetRequest(1, [identity("k")], "LOCAL_ALL", 5000))
    while "eu-2" in sent:  # first a digest, then the entry
        sent = node.from_node("eu-2", Refusal(sent["eu-2"][0].id, "overloaded", []))
    assert refused(sent) == 1


def test_all_clients_share_the_answers_of_a_step_and_the_others_wait(filled: OneNode) -> None:
    requests = [Received(client, 1, [GetRequest(1, [identity(KEYS[0])], "ONE", 5000)]) for client in range(1, 31)]
    steps = [filled.step(*requests)]
    while len(filled.core.admission):
        steps.append(filled.step())
    assert max(count(sent, EntriesReply) for sent in steps) == BUDGET.answer_bytes // LARGE + 1
    assert sum(count(sent, EntriesReply) for sent in steps) == 30


def test_replicas_are_served_when_clients_hold_all_they_may(filled: OneNode) -> None:
    assert refused(filled.get(*KEYS))
    sent = filled.from_node("eu-2", *[ReadReplica(number, identity(key)) for number, key in enumerate(KEYS)])
    served = count(sent, ReplicaEntry)
    assert served == BUDGET.peer_link_bytes // LARGE + 1
    assert count(sent, Refusal) == len(KEYS) - served


def test_pages_are_refused_while_too_many_wait_for_an_fsync(filled: OneNode) -> None:
    filled.put("unsynced", "x")
    steps = [filled.ask(page(number, "ONE")) for number in range(20)]
    assert sum(count(sent, ScanReply) for sent in steps) == BUDGET.answer_bytes // (2 * LARGE) + 1
    assert count(filled.get(KEYS[0], level="ONE"), EntriesReply) == 1
    filled.sync()
    assert count(filled.ask(page(99, "ONE")), ScanReply) == 1


def test_watches_leave_room_for_reads_and_are_answered_in_later_steps(filled: OneNode) -> None:
    poll = WatchRequest(1, PREFIXES, to_bits((1 << 64) - 1, 64), b"", 100, 1000)
    polls = [Received(client, 1, [poll]) for client in range(2, 32)]
    sent = filled.step(*polls, Received(CLIENT, 1, [GetRequest(1, [identity(KEYS[0])], "ONE", 5000)]))
    assert 0 < count(sent, WatchReply) <= BUDGET.answer_bytes // (4 * LARGE) + 1
    assert count(sent, EntriesReply) == 1
    assert filled.core.next_timer() == filled.now_s
    later = [filled.step(ClientGone(31)) for _ in range(30)]
    assert [client for one in (sent, *later) for client in to(one, WatchReply)] == [*range(2, 31)]


@pytest.mark.long
@pytest.mark.parametrize(("size", "writes"), [(LARGE, 40), (10, BUDGET.calls + 1)], ids=["alone", "shared"])
def test_a_silent_replica_gets_hints_and_does_not_hold_up_writes(node: OneNode, size: int, writes: int) -> None:
    calls = node.core.parts.kernel.calls
    for number in range(writes):
        node.accept({"eu-2": node.ask(put(number, str(number), bytes(size)))["eu-2"]})
        assert count(node.sync(), MutateReply) == 1
    node.step()  # the timers that the last answer made due
    assert 0 < calls.of_clients <= BUDGET.lingering_bytes // size
    assert node.core.parts.hints.targets == ["eu-3"]
    assert len(node.core.parts.hints) == writes - calls.of_clients


def test_the_recent_changes_of_the_oldest_keys_give_way(node: OneNode) -> None:
    recent, empty = node.core.parts.replica.entries.recent, Entry.empty("set")
    delta = empty.delta("add", [bytes(15_000)], Event(Dot("eu-2.00", 1), 1), None, None)
    keys = [b"%d" % number for number in range(250)]
    for key in keys:
        recent.note(key, empty.context, delta)
    kept = [key for key in keys if recent.all_of(key) is not None]
    assert kept == keys[-(BUDGET.recent_bytes // (delta.size + OVERHEAD_BYTES)) :] != keys


def test_a_backlog_beyond_its_share_becomes_a_comparison(node: OneNode) -> None:
    outbox, key_bytes = node.core.parts.outbox, 1000
    fitting = BUDGET.outbox_bytes // (ROW_BYTES + key_bytes)
    for number in range(fitting):
        outbox.record(b"\0\0\0\0\0\0\0\0" + identity(f"{number:0975}"), node.now_s)
    assert not node.core.parts.marks.kind("us")
    for number in range(fitting, 2 * fitting):
        outbox.record(b"\0\0\0\0\0\0\0\0" + identity(f"{number:0975}"), node.now_s)
    assert 0.8 * fitting < len(outbox) <= fitting + 1
    assert node.core.parts.marks.kind("us")


def test_a_congested_replica_gets_a_write_with_a_context_after_it_was_answered(node):
    acknowledge(node, node.ask(put(1, "k")), "eu-2", "eu-3")
    node.sync()
    seen = Entry.from_bytes(to(node.get("k", level="ONE"), EntriesReply)[CLIENT].entries[0]).context
    node.ask(put(2, "k")._replace(context=seen.to_wire()))
    number = node.core.parts.kernel.calls.last_number
    node.from_node("eu-3", Refusal(number, CONGESTED, []))
    node.from_node("eu-2", ReplicaWritten([number]))
    assert count(node.sync(), MutateReply) == 1
    assert len(node.wait(0.1)["eu-3"]) == 1


def test_a_large_change_reaches_all_waiting_polls_over_several_steps():
    node, partitions, cursor = OneNode(nodes=1, replicas=1, storage={"memory_mib": 256}), to_bits(2**64 - 1, 64), b""
    for _ in range(5):
        cursor = to(node.ask(WatchRequest(1, PREFIXES, partitions, cursor, 100, 0)), WatchReply)[CLIENT].cursor
    node.sync()
    poll = WatchRequest(1, PREFIXES, partitions, cursor, 100, 30_000)
    node.step(*[Received(client, 1, [poll]) for client in range(2, 22)])
    steps = [node.ask(put(5, KEYS[0], level="ONE"))]
    for _ in range(10):
        steps += [node.sync(), node.step()]
    replies = [one for sent in steps for messages in sent.values() for one in messages if isinstance(one, WatchReply)]
    assert [len(reply.rows) for reply in replies] == [1] * 20
    assert count(steps[0], WatchReply) < 20


def test_replicas_that_are_full_of_their_own_proposals_still_decide_them():
    paxos = Paxos(storage={"memory_mib": 256}, partitions=64)
    ring, keys = paxos.cores["eu-1"].parts.kernel.cluster.ring, [identity(f"k{number}") for number in range(200)]
    paxos.loses = lambda _, __, message: type(message) is Accept
    for name in paxos.names:
        for key in [key for key in keys if ring.preference_list(storage_key_of(key))[0] == name][:12]:
            paxos.send(paxos.request("put", bytes(500_000), identity=key), at=name)
    held = [core.parts.conditional.acceptor.open_bytes for core in paxos.cores.values()]
    assert 0 < min(held) <= max(held) < BUDGET.proposal_bytes + 510_000
    paxos.loses = lambda *_: False
    paxos.run(30)
    assert [core.parts.conditional.acceptor.open_bytes for core in paxos.cores.values()] == [0, 0, 0]


def test_an_outbox_far_above_a_new_budget_shrinks_over_many_writes():
    store = MemoryStore()
    outbox = Outbox(store, ComparisonMarks(store, ["us"]), 1_000_000, 0.0, None)
    for number in range(2000):
        outbox.record(b"%040d" % number, 0.0)
    outbox = Outbox(store, ComparisonMarks(store, ["us"]), 1_000_000, 0.0, None, 64_000)
    sizes = []
    for number in range(100):
        outbox.record(b"new %036d" % number, 0.0)
        sizes.append(len(outbox))
    assert (sizes[0] > 1500, sizes[-1] <= 64_000 // (ROW_BYTES + 40) + 1) == (True, True)


def test_the_outbox_is_bounded_in_bytes_without_a_budget():
    assert OneNode().core.parts.outbox._bytes_max == 256 << 20
