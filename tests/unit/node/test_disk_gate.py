"""Messages wait for cold rows and for a stalled store, and no step reads a cold row itself."""

from dataclasses import replace

import pytest

from crdtkv.node.kernel.effects import AckStream
from crdtkv.node.kernel.events import (
    BusUp,
    ClientGone,
    PeerDown,
    PeerUp,
    Received,
    StreamMessage,
    TopologyChanged,
)
from crdtkv.node.replica import disk_gate
from crdtkv.ring.partition_set import to_bits
from crdtkv.ring.token import partition_at, storage_key_of
from crdtkv.storage import rows
from crdtkv.wire.client_messages import (
    EntriesReply,
    ErrorReply,
    GetRequest,
    InspectRequest,
    MutateReply,
    RangeRequest,
    ScanReply,
    ScanRequest,
    WatchReply,
    WatchRequest,
)
from crdtkv.wire.codec import encode_for_bus
from crdtkv.wire.datacenter_messages import GeoBatch
from crdtkv.wire.node_messages import (
    ApplyEntries,
    DigestRead,
    DigestReply,
    EntriesTaken,
    FindOperation,
    GiveEntries,
    HandOff,
    MembersPush,
    MembersReply,
    OperationFound,
    PartitionRows,
    ReadPartition,
    ReadRange,
    ReadReplica,
    Refusal,
    ReplicaEntry,
    ReplicaWritten,
    WriteReplica,
    WriteReplicas,
)
from crdtkv.wire.table import ROWS
from tests.unit.node.slow_node import COLD, HOT, PEER, SlowNode, put, row_of

from .one_node import CLIENT, identity, to

PREFIX = identity("c")
PARTITION = partition_at(COLD, 64)


def watch(cursor):
    return WatchRequest(7, [PREFIX], to_bits(1 << PARTITION, 64), cursor, 10, 0)


def write(entry, number=7):
    return WriteReplicas([number, COLD, entry, 0, b"", b"", 0])


@pytest.fixture
def node():
    return SlowNode()


@pytest.mark.parametrize(
    ("peer", "message", "answer"),
    [
        (CLIENT, lambda _: GetRequest(7, [COLD], "ONE", 5000), EntriesReply),
        (CLIENT, lambda _: GetRequest(7, [COLD], "LOCAL_QUORUM", 5000), DigestRead),
        (CLIENT, lambda _: put(7, COLD, b"new"), MutateReply),
        (CLIENT, lambda _: InspectRequest(7, COLD), EntriesReply),
        (CLIENT, lambda _: ScanRequest(7, PARTITION, [PREFIX], b"", 10, "ONE", 5000), ScanReply),
        (CLIENT, lambda _: RangeRequest(7, [PREFIX], b"", b"\xff", False, 10, False, "ONE", 5000), ScanReply),
        (CLIENT, lambda _: watch(b""), WatchReply),
        (PEER, lambda _: put(7, COLD, b"forwarded"), MutateReply),
        (PEER, lambda _: ReadReplica(7, COLD), ReplicaEntry),
        (PEER, lambda _: DigestRead(7, [HOT, b"", COLD, b""]), DigestReply),
        (PEER, lambda _: FindOperation(7, COLD, bytes(16)), OperationFound),
        (PEER, lambda _: ReadPartition(7, PARTITION, [PREFIX], b"", 10), PartitionRows),
        (PEER, lambda _: ReadRange(7, [PREFIX], b"", b"\xff", False, 10), PartitionRows),
        (PEER, write, ReplicaWritten),
        (PEER, lambda entry: WriteReplica(7, COLD, entry, 0), ReplicaWritten),
        (PEER, lambda entry: ApplyEntries(7, [COLD, entry, b"", 0]), ReplicaWritten),
        (PEER, lambda entry: HandOff(7, COLD, entry), ReplicaWritten),
        (PEER, lambda entry: GiveEntries(7, PARTITION, [[storage_key_of(COLD), entry]]), EntriesTaken),
    ],
)
def test_a_message_is_handled_when_its_cold_row_has_been_read(node, peer, message, answer):
    assert not to(node.step(Received(peer, 1, [message(node.entry)])), answer)
    assert node.wanted == [row_of(COLD)]
    assert to(node.step(node.read()), answer)
    assert node.is_idle


PAGES = [
    (ScanRequest(7, PARTITION, [PREFIX], b"", 10, "LOCAL_QUORUM", 5000), ReadPartition),
    (RangeRequest(7, [PREFIX], b"", b"\xff", False, 10, False, "LOCAL_QUORUM", 5000), ReadRange),
]


@pytest.mark.parametrize(("page", "asking"), PAGES)
def test_another_replica_reads_its_page_while_the_coordinator_reads_its_own(node, page, asking):
    [(peer, asked)] = to(node.ask(page), asking).items()
    assert node.wanted == [row_of(COLD)]
    assert not node.from_node(peer, PartitionRows(asked.id, [[storage_key_of(COLD), node.entry]], None))
    assert to(node.step(node.read()), ScanReply)[CLIENT].rows == [[COLD, node.entry]]
    assert node.is_idle


@pytest.mark.parametrize(("page", "asking"), PAGES)
def test_a_page_comes_from_the_other_replicas_if_the_coordinators_disk_hangs(node, page, asking):
    [(first, asked)] = to(node.ask(page), asking).items()
    [second] = to(node.wait(disk_gate.REQUEST_WAIT_S), asking)
    answer = PartitionRows(asked.id, [[storage_key_of(COLD), node.entry]], None)
    node.from_node(first, answer)
    assert to(node.from_node(second, answer), ScanReply)[CLIENT].rows == [[COLD, node.entry]]


@pytest.mark.parametrize(("page", "asking"), PAGES)
def test_a_page_that_needs_the_coordinators_hanging_disk_is_refused_as_overloaded(node, page, asking):
    node.ask(page._replace(level="LOCAL_ALL"))
    assert to(node.wait(disk_gate.REQUEST_WAIT_S), ErrorReply)[CLIENT].code == "overloaded"


@pytest.mark.parametrize(("page", "asking"), PAGES)
def test_the_coordinators_page_does_not_count_if_the_ring_changed_during_the_wait(node, page, asking):
    [(peer, asked)] = to(node.ask(page), asking).items()
    node.from_node(peer, PartitionRows(asked.id, [], None))
    topology = node.core.parts.kernel.cluster.ring.topology
    node.step(TopologyChanged(replace(topology, epoch=topology.epoch + 1)))
    sent = node.step(node.read())
    assert to(sent, asking)
    assert not to(sent, ScanReply)


def test_a_watcher_that_has_fallen_behind_waits_for_cold_changes(node):
    node.disk.cold = set()
    cursor = to(node.ask(watch(b"")), WatchReply)[CLIENT].cursor
    node.put("cold", "new")
    node.sync()
    node.core.parts.replica.entries.forget_cached()
    node.disk.cold = {row_of(COLD)}
    assert not node.ask(watch(cursor))
    assert to(node.step(node.read()), WatchReply)[CLIENT].rows == [[COLD, node.committed(row_of(COLD))]]
    assert node.is_idle


def test_cached_keys_do_not_wait_for_a_cold_one_in_the_same_request(node):
    sent = node.ask(GetRequest(10, [HOT, COLD, COLD, HOT], "ONE", 5000))
    assert [(reply.id, len(reply.entries)) for reply in sent[CLIENT]] == [(10, 1), (13, 1)]
    assert node.step(node.read())[CLIENT] == [EntriesReply(11, [node.entry, node.entry])]


def test_cached_keys_do_not_share_a_digest_read_with_keys_that_were_cold(node):
    node.get("cold")
    sent = node.step(node.read(), Received(CLIENT, 1, [GetRequest(9, [HOT], "LOCAL_QUORUM", 5000)]))
    asked = [one.rows[::2] for messages in sent.values() for one in messages if isinstance(one, DigestRead)]
    assert sorted(asked) == [[COLD], [HOT]]


def test_nothing_overtakes_a_waiting_write_of_its_key(node):
    node.ask(put(7, COLD, b"first"))
    fetched = node.read()
    node.disk.is_slow, node.disk.cold = False, set()
    assert not node.step(Received(CLIENT, 1, [put(8, COLD, b"second"), GetRequest(9, [COLD], "ONE", 5000)]))
    sent = node.step(fetched)
    assert node.value() == b"second"
    assert b"second" in to(sent, EntriesReply)[CLIENT].entries[0]


@pytest.mark.parametrize("value", [b"new", b"large" * 300])
def test_a_row_that_is_written_while_it_is_read_is_read_again(node, value):
    node.from_node(PEER, ReadReplica(7, COLD))
    outdated = node.read()
    node.disk.is_slow, node.disk.cold = False, set()
    node.ask(put(8, COLD, value))
    node.core.parts.replica.entries._cache.clear()
    assert value in to(node.step(outdated), ReplicaEntry)[PEER].entry


def test_a_waiting_request_of_another_epoch_is_still_refused(node):
    node.step(Received(PEER, 2, [ReadReplica(7, COLD)]))
    assert to(node.step(node.read()), Refusal)[PEER].code == "wrong_epoch"


def test_a_write_does_not_begin_after_its_time_because_it_waited(node):
    node.ask(put(7, COLD, b"late")._replace(begin_by_ms=int(node.now_s * 1000) + 100))
    node.now_s += 0.2
    assert to(node.step(node.read()), ErrorReply)[CLIENT].code == "overloaded"
    assert node.value() == b"old"


def test_a_stall_holds_back_writes_but_neither_reads_nor_gossip(node):
    node.disk.is_slow, node.disk.cold, node.disk.stalls = False, set(), True
    assert not node.step(Received(CLIENT, 1, [put(7, COLD, b"new")]), Received(PEER, 1, [write(node.entry)]))
    assert to(node.get("hot", level="ONE"), EntriesReply)
    assert to(node.from_node(PEER, MembersPush([])), MembersReply)
    assert node.core.next_timer() <= node.now_s + disk_gate.STALL_POLL_S
    node.disk.stalls = False
    sent = node.wait(disk_gate.STALL_POLL_S)
    assert to(sent, MutateReply)
    assert to(sent, ReplicaWritten)
    assert node.is_idle


def test_what_waits_too_long_is_refused_and_never_applied(node):
    batch = encode_for_bus(GeoBatch("us-1", "us-1/0", [[1, COLD, node.entry]]))
    node.step(Received(CLIENT, 1, [put(6, COLD, b"new")]), Received(PEER, 1, [write(node.entry)]))
    node.step(StreamMessage("us", 3, batch))
    assert node.core.next_timer() <= node.now_s + disk_gate.REQUEST_WAIT_S
    assert to(node.wait(disk_gate.REQUEST_WAIT_S), ErrorReply)[CLIENT][:2] == (6, "overloaded")
    assert to(node.wait(disk_gate.WAIT_S), Refusal)[PEER][:2] == (7, "overloaded")
    assert node.core.parts.kernel.step.effects.held_acks == [AckStream(3, False)]
    assert not to(node.step(node.read()), MutateReply)
    assert (node.value(), node.is_idle) == (b"old", True)


def test_only_so_many_messages_wait_and_a_step_resumes_only_some(node):
    sent = node.from_node(PEER, *[ReadReplica(number, COLD) for number in range(disk_gate.WAITING_MAX + 1)])
    assert [message[:2] for message in sent[PEER]] == [(disk_gate.WAITING_MAX, "overloaded")]
    assert len(node.step(node.read())[PEER]) == disk_gate.KEYS_A_STEP
    assert node.core.next_timer() <= node.now_s


def test_only_so_many_bytes_wait(node):
    large = write(bytes(node.core.parts.kernel.step.budget.disk_wait_bytes // 16))
    assert [message.code for message in node.from_node(PEER, *[large] * 17)[PEER]] == ["overloaded"]


@pytest.mark.parametrize(("peer", "gone"), [(CLIENT, ClientGone(CLIENT)), (PEER, PeerDown(PEER))])
def test_waiting_messages_are_lost_with_their_link(node, peer, gone):
    node.step(Received(peer, 1, [put(7, COLD, b"new")]))
    node.step(gone)
    node.step(node.read())
    assert (node.value(), node.is_idle) == (b"old", True)


@pytest.mark.parametrize("junk", [[], [None], [1, 2, 3], [[]], [[7, 7]], [b""] * 7, [[b"", b""]], ["text"] * 4])
def test_malformed_rows_name_no_keys(node, junk):
    for kind in [row.kind for row in ROWS.values() if row.keys]:
        fields = [junk if "list" in str(hint) else b"" for hint in kind.__annotations__.values()]
        assert node.core.parts.gate.need_of([kind(*fields)]) is None
    assert node.core.parts.gate.need_of([ReadPartition(7, 1 << 40, [PREFIX], b"", 10)]) is None
    assert node.core.parts.gate.need_of([ReadRange(7, [*junk], b"", b"", False, 10)]) is None


def test_the_scrub_checks_cold_index_rows_when_they_have_been_read(node):
    index_row = rows.KEY_INDEX + HOT
    node.store.delete(index_row)
    node.store.commit()
    node.disk.cold.add(index_row)
    assert node.core.parts.replica.entries.index.restore_missing([storage_key_of(HOT)]) == 0
    node.wanted[:] = node.core.parts.kernel.step.effects.fetch
    node.step(node.read())
    assert node.committed(index_row) == b""


def test_the_outbox_is_published_when_its_cold_entries_have_been_read(node):
    node.step(BusUp())
    step = node.core.parts.kernel.step
    assert (node.wanted, step.effects.held_publishes) == ([row_of(COLD)], [])
    node.step(node.read())
    assert [publish.entries for publish in step.effects.held_publishes] == [2]


def test_hints_are_delivered_when_their_cold_entries_have_been_read(node):
    node.step(PeerDown(PEER), PeerUp(PEER))
    assert not to(node.from_node(PEER, MembersReply([])), WriteReplica)
    assert node.core.next_timer() > node.now_s
    sent = node.step(node.read())[PEER]
    assert {message.identity for message in sent if isinstance(message, WriteReplica)} == {COLD, HOT}
