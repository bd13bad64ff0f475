"""A backlog of stream messages is applied in slices, and a message is answered once, for all of them."""

import pytest

from crdtkv.bus.home import ACK_WAIT_S
from crdtkv.bus.remote import UNFINISHED_MAX
from crdtkv.node.geo_replication.inbox import PATIENCE_S, SLICE_ROWS, Delivery
from crdtkv.node.kernel.events import StreamMessage
from crdtkv.storage.gauge import NeverBlocks
from crdtkv.wire.codec import decode_frame, encode_frame
from crdtkv.wire.datacenter_messages import GeoBatch
from crdtkv.wire.node_messages import ReplicaWritten
from tests.unit.node.test_applying import US, Receiving, put, register


def delivery_of(count):
    delivery = Delivery(7, "us", GeoBatch("us-1", US, [None] * count), None)
    delivery.begun(count, list(range(count)), count)
    return delivery


def test_a_delivery_is_applied_when_every_entry_is():
    delivery = delivery_of(2)
    delivery.applied()
    assert (delivery.is_finished, delivery.is_applied) == (False, False)
    delivery.applied()
    assert (delivery.is_finished, delivery.is_applied) == (True, True)


def test_one_entry_that_failed_makes_the_whole_delivery_fail_once_all_are_settled():
    delivery = delivery_of(3)
    delivery.failed()
    delivery.applied()
    assert (delivery.is_finished, delivery.is_applied) == (False, False)
    delivery.applied()
    assert (delivery.is_finished, delivery.is_applied) == (True, False)


def test_the_last_entry_may_be_the_one_that_fails():
    delivery = delivery_of(2)
    delivery.applied()
    delivery.failed()
    assert (delivery.is_finished, delivery.is_applied) == (True, False)


def test_a_delivery_of_nothing_is_applied_at_once():
    delivery = delivery_of(0)
    assert (delivery.is_finished, delivery.is_applied) == (True, True)


def rows_of(handle, count, value=b"\x01"):
    return [[1000 * handle + number, register(f"{handle}:{number}"), put(value).to_bytes()] for number in range(count)]


def message(handle, rows):
    return StreamMessage("us", handle, encode_frame(0, [GeoBatch("us-1", US, rows)]))


class Backlog(Receiving):
    """eu-1 applies messages, in the steps that the test makes."""

    def __init__(self, has_clients=True):
        self.confirmed = []
        super().__init__()
        self.has_clients = has_clients
        self.parts = self.cores["eu-1"].parts

    def step(self, name, *events):
        self.cores[name].parts.kernel.step.pace.has_clients = getattr(self, "has_clients", False)
        return super().step(name, *events)

    def held(self, rows):
        return sum(self.stored("eu-1", row[1]) is not None for row in rows)

    def begin(self, rows):
        """Apply the first slice of a message at all replicas, and no other."""
        self.step("eu-1", message(1, rows))
        self.flow()

    def finish(self):
        while self.parts.inbox.next_timer() is not None:
            self.now_s = max(self.now_s, self.cores["eu-1"].next_timer())
            self.handle("eu-1")
        self.flow()
        return [(ack.handle, ack.applied) for ack in self.acknowledged]

    def _send_bus(self, name, send):
        for one in decode_frame(send.payload).messages:
            self.confirmed += getattr(one, "outbox_seqs", [])


@pytest.mark.parametrize(("messages", "count"), [(1, 500), (50, 10)])
def test_beside_clients_a_step_applies_a_slice_of_a_backlog(messages, count):
    cluster, batches = Backlog(), [rows_of(handle, count) for handle in range(messages)]
    rows = [row for batch in batches for row in batch]
    cluster.step("eu-1", *[message(handle, batch) for handle, batch in enumerate(batches)])
    first = cluster.held(rows)
    assert 10 <= first <= 50
    cluster.step("eu-1")
    assert cluster.held(rows) == first
    assert cluster.now_s + 0.005 < cluster.parts.inbox.next_timer() < cluster.now_s + 0.02
    cluster.now_s += 0.02
    cluster.step("eu-1")
    assert cluster.held(rows) == 2 * first
    assert cluster.finish() == [(handle, True) for handle in range(messages)]
    assert cluster.confirmed == [row[0] for row in rows]
    assert all(cluster.holders(row[1]) == cluster.names for row in rows)


def test_a_slice_has_few_large_entries():
    cluster, rows = Backlog(), rows_of(1, 4, b"\x5a" + (250_000).to_bytes(4, "big") + bytes(250_000))
    cluster.step("eu-1", message(1, rows))
    assert cluster.held(rows) == 2
    assert cluster.finish() == [(1, True)]


def test_without_clients_slices_are_large_and_follow_at_once():
    cluster, rows = Backlog(has_clients=False), rows_of(1, SLICE_ROWS + 1)
    cluster.step("eu-1", message(1, rows))
    assert cluster.held(rows) == SLICE_ROWS
    assert cluster.parts.inbox.next_timer() <= cluster.now_s


def test_slices_grow_while_a_message_waits():
    cluster, rows = Backlog(), rows_of(1, 500)
    cluster.step("eu-1", message(1, rows))
    first = cluster.held(rows)
    cluster.now_s += PATIENCE_S + 3
    cluster.step("eu-1")
    assert cluster.held(rows) >= 8 * first


@pytest.mark.interpreted
def test_the_largest_backlog_is_read_before_the_stream_delivers_it_again():
    cluster, rows = Backlog(), rows_of(1, 512)
    began_s = cluster.now_s
    cluster.parts.inbox._apply = lambda delivery, some: None
    cluster.step("eu-1", *[message(handle, rows) for handle in range(UNFINISHED_MAX)])
    cluster.finish()
    assert PATIENCE_S < cluster.now_s - began_s < ACK_WAIT_S - 2


@pytest.mark.interpreted
def test_no_slice_is_written_to_a_stalled_store(monkeypatch):
    cluster, rows = Backlog(), rows_of(1, 500)
    cluster.begin(rows)
    first = cluster.held(rows)
    with monkeypatch.context() as patch:
        patch.setattr(NeverBlocks, "is_stalled", lambda self: True)
        cluster.run(1)
        assert cluster.held(rows) == first
    assert cluster.finish() == [(1, True)]


def test_a_message_is_not_acknowledged_before_its_last_slice():
    cluster, rows = Backlog(), rows_of(1, 500)
    cluster.begin(rows)
    assert cluster.holders(rows[0][1]) == cluster.names
    assert (cluster.acknowledged, cluster.confirmed) == ([], [])


def test_a_failure_of_one_slice_has_the_message_delivered_again():
    cluster = Backlog()
    cluster.loses = lambda sender, receiver, sent: isinstance(sent, ReplicaWritten)
    cluster.begin(rows_of(1, 500))
    cluster.loses = lambda sender, receiver, sent: False
    assert cluster.finish() == []
    cluster.run(6)
    assert (cluster.finish(), cluster.confirmed) == ([(1, False)], [])


def test_the_rest_of_a_message_is_refused_if_a_collection_overtakes_it():
    cluster, rows = Backlog(), rows_of(1, 500)
    cluster.step("eu-1", message(1, rows))
    first = cluster.held(rows)
    cluster.parts.fence.set(2)
    assert (cluster.finish(), cluster.confirmed, cluster.held(rows)) == ([(1, True)], [], first)


def test_a_malformed_row_in_a_later_slice_confirms_nothing_and_blocks_nothing():
    cluster, behind = Backlog(), rows_of(2, 3)
    cluster.step("eu-1", message(1, [*rows_of(1, 100), "junk"]), message(2, behind))
    assert cluster.finish() == [(1, True), (2, True)]
    assert cluster.confirmed == [row[0] for row in behind]
    assert cluster.counted("dead_letters") == 1
