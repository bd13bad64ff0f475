"""When a batch leaves for the other data centers: at once to an idle stream, else when it is full."""

import pytest

from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.geo_replication.pacing import GATHER_MAX_S
from crdtkv.node.kernel.events import BusDown, BusMessage, BusUp, Durable, Published
from crdtkv.wire.codec import decode_frame, encode_for_bus
from crdtkv.wire.datacenter_messages import Confirm
from tests.unit.node.several_nodes import Cluster, config

BATCH_MAX = 3


def publishing() -> Cluster:
    quiet = {"interval_s": 3600, "rebuild_s": 3600, "read_share": 0}
    cluster = Cluster(config(3, ("eu", "us"), repair=quiet, geo={"batch_max": BATCH_MAX}))
    cluster.handle("eu-1", BusUp())
    return cluster


def put(cluster: Cluster, *keys: str) -> list[int]:
    """Write keys at eu-1, one step each; return the sizes of the batches that left."""
    before = len(cluster.published)
    for key in keys:
        cluster.mutate("put", b"\x01", at="eu-1", key=identity_of("default", "register", key))
    return [publish.entries for publish in cluster.published[before:]]


def test_a_write_leaves_at_once_if_the_stream_is_idle() -> None:
    assert put(publishing(), "a") == [1]


def test_while_a_batch_is_in_flight_the_next_one_grows() -> None:
    cluster = publishing()
    assert put(cluster, "a", "b", "c") == [1]
    cluster.handle("eu-1", Published(cluster.published[-1].number, True))
    assert cluster.published[-1].entries == 2


def test_a_full_batch_does_not_wait() -> None:
    assert put(publishing(), "a", *"bcd", *"efg") == [1, BATCH_MAX, BATCH_MAX]


def confirmed_after(cluster, *round_trips_s):
    """Write a key for each round trip, and have it confirmed after that time; then rest."""
    for round_trip_s in round_trips_s:
        assert put(cluster, "earlier") == [1]
        publish = cluster.published[-1]
        cluster.handle("eu-1", Published(publish.number, True))
        cluster.now_s += round_trip_s
        batch = decode_frame(publish.payload).messages[-1]
        confirm = Confirm("us", batch.actor, [row[0] for row in batch.rows])
        cluster.handle("eu-1", BusMessage(encode_for_bus(confirm), "us"))
        cluster.now_s += GATHER_MAX_S
    assert put(cluster, "first") == [1], "a write after a pause never waits"
    cluster.handle("eu-1", Published(cluster.published[-1].number, True))


def test_distance_alone_delays_no_batch():
    cluster = publishing()
    confirmed_after(cluster, 0.3, 0.25)
    assert put(cluster, "a") == [1]


@pytest.mark.parametrize(("round_trip_s", "gap_s"), [(0.11, 0.03), (1.0, GATHER_MAX_S)])
def test_batches_are_as_far_apart_as_the_last_one_was_late(round_trip_s, gap_s):
    cluster = publishing()
    confirmed_after(cluster, 0.08, round_trip_s)
    assert put(cluster, "a", "b") == []
    due_s = cluster.cores["eu-1"].parts.geo.next_timer()
    assert due_s - cluster._now("eu-1").monotonic_s == pytest.approx(gap_s, abs=0.001)
    cluster.now_s += gap_s + 0.001
    cluster.handle("eu-1", Durable(0))
    assert cluster.published[-1].entries == 2


@pytest.mark.parametrize(("round_trip_s", "rest_s"), [(0.01, 0.25), (0.5, 2.0)])
def test_a_large_entry_that_is_written_again_waits_longer_for_a_slow_receiver(round_trip_s, rest_s):
    cluster = publishing()
    value, key = cbor.encode_value("v" * 256 * 1024), identity_of("default", "lww", "large")
    cluster.mutate("put", value, at="eu-1", key=key)
    (publish,) = cluster.published
    cluster.handle("eu-1", Published(publish.number, True))
    cluster.mutate("put", value, at="eu-1", key=key)
    cluster.now_s += round_trip_s
    batch = decode_frame(publish.payload).messages[-1]
    cluster.handle("eu-1", BusMessage(encode_for_bus(Confirm("us", batch.actor, [batch.rows[0][0]])), "us"))
    for wait_s, published in ((rest_s - round_trip_s - 0.02, 1), (0.04, 2)):
        cluster.now_s += wait_s
        cluster.handle("eu-1", Durable(0))
        assert len(cluster.published) == published


def test_the_confirmation_of_a_row_that_was_sent_twice_is_not_timed():
    cluster = publishing()
    put(cluster, "old")
    batch = decode_frame(cluster.published[-1].payload).messages[-1]
    cluster.handle("eu-1", Published(cluster.published[-1].number, False, "timeout"))
    cluster.now_s += 2
    cluster.handle("eu-1", Durable(0))
    cluster.handle("eu-1", Published(cluster.published[-1].number, True))
    confirm = Confirm("us", batch.actor, [row[0] for row in batch.rows])
    cluster.handle("eu-1", BusMessage(encode_for_bus(confirm), "us"))
    confirmed_after(cluster, 0.08, 0.08)
    assert put(cluster, "a") == [1]


def test_a_full_batch_is_not_gathered():
    cluster = publishing()
    confirmed_after(cluster, 0.08, 1.0)
    assert put(cluster, *"abc") == [BATCH_MAX]


def test_the_status_says_why_nats_takes_no_messages_until_it_does() -> None:
    cluster = publishing()

    def problem() -> object:
        return cluster.cores["eu-1"].status()["bus_problem"]

    put(cluster, "a")
    assert problem() == ""
    cluster.handle("eu-1", Published(cluster.published[-1].number, False, "the disk is full"))
    assert problem() == "the disk is full"
    cluster.handle("eu-1", BusDown("no connection"))
    assert problem() == "no connection"
    # The answer to a batch that was under way tells nothing new.
    cluster.handle("eu-1", Published(cluster.published[-1].number, False, "timeout"))
    assert problem() == "no connection"
    cluster.handle("eu-1", BusUp())
    assert problem() == ""


def test_rows_of_a_batch_that_failed_are_sent_again() -> None:
    cluster = publishing()
    put(cluster, "a", "b")
    cluster.handle("eu-1", Published(cluster.published[-1].number, False))
    cluster.run(2)
    assert cluster.published[-1].entries == 2
