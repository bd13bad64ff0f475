"""Blind puts of two clients through two nodes, of which one is slow to hear of the first put."""

import pytest

from crdtkv.causality.hybrid_clock import UNCERTAINTY_MS
from crdtkv.encoding import cbor
from crdtkv.node.kernel.events import Received
from crdtkv.wire.messages import Message
from tests.unit.node.changing_datacenters import identity, put
from tests.unit.node.several_nodes import Cluster, config, is_write
from tests.unit.node.two_datacenters import NAMES, World

EARLIER, LATER = cbor.encode_value("earlier"), cbor.encode_value("later")


def put_twice(ahead_ms: int, pause_s: float) -> list[object]:
    """Put at the first node, whose clock is ahead, then at the second one, which gets the first put last.

    Return the values that all replicas have in the end, the one with the higher timestamp first.
    """
    cluster = Cluster(config(3))
    first, second, _ = cluster.homes
    cluster.wall_offset_ms[first] = ahead_ms
    late: list[Message] = []

    def is_late(sender: str, receiver: str, message: Message) -> bool:
        if (sender, receiver) == (first, second) and is_write(message):
            late.append(message)
            return True
        return False

    cluster.loses = is_late
    cluster.mutate("put", EARLIER, at=first, level="LOCAL_QUORUM")
    cluster.loses = lambda *_: False
    cluster.now_s += pause_s
    cluster.mutate("put", LATER, at=second, level="LOCAL_QUORUM")
    assert late
    cluster.handle(second, *[Received(first, cluster.topology.epoch, [message]) for message in late])
    cluster.run(3)
    entry = cluster.read()
    assert entry is not None
    assert len({cluster.stored(name) for name in cluster.names}) == 1
    versions = sorted(entry.state.versions, key=lambda version: -version.timestamp)  # type: ignore[attr-defined]
    return [cbor.decode_value(version.value) for version in versions]


@pytest.mark.parametrize("ahead_ms", [0, 20, UNCERTAINTY_MS - 100])
def test_an_acknowledged_put_stays_although_an_earlier_one_has_a_higher_timestamp(ahead_ms: int) -> None:
    assert "later" in put_twice(ahead_ms, pause_s=0.01)


def test_a_put_replaces_one_that_is_surely_older() -> None:
    assert put_twice(0, pause_s=UNCERTAINTY_MS / 1000 + 0.1) == ["later"]


@pytest.mark.parametrize("level", ["LOCAL_QUORUM", "LINEARIZABLE"])
def test_a_late_put_that_was_deleted_erases_no_later_write_whatever_its_timestamp(level: str) -> None:
    cluster = Cluster(config(3))
    first, second, third = cluster.homes
    cluster.jump(10)
    late: list[Message] = []

    def is_late(sender: str, receiver: str, message: Message) -> bool:
        if (sender, receiver) == (first, third) and is_write(message):
            late.append(message)
            return True
        return False

    cluster.loses = is_late
    cluster.mutate("put", EARLIER, at=first, level=level)
    assert late
    cluster.loses = lambda *_: False
    cluster.jump(-10)
    cluster.mutate("delete", at=second, level=level)
    cluster.mutate("put", LATER, at=second, level=level)
    cluster.handle(third, *[Received(first, cluster.topology.epoch, [message]) for message in late])
    assert [version.value for version in cluster.read().state.versions] == [LATER]


def test_a_linearizable_write_supersedes_only_what_it_has_read() -> None:
    cluster = Cluster(config(3))
    cluster.mutate("put", EARLIER, level="LINEARIZABLE")
    cluster.mutate("delete", level="LINEARIZABLE")
    assert {write.supersede_before for _, write in cluster.writes_sent()} == {0}


def test_a_put_that_follows_a_timestamp_from_the_future_supersedes_nothing_by_it() -> None:
    cluster = Cluster(config(3))
    cluster.jump(3600)
    cluster.mutate("put", EARLIER)
    cluster.jump(-3600)
    cluster.sent.clear()
    cluster.mutate("put", LATER)
    assert {write.supersede_before for _, write in cluster.writes_sent()} == {0}


@pytest.mark.parametrize(("is_late", "versions"), [(False, 2), (True, 1)])
def test_a_put_that_reaches_a_replica_only_after_a_cut_replaces_the_older_one_of_the_other_side(is_late, versions):
    world, late = World(repair={"interval_s": 1}, geo={"compare_interval_s": 1}), []
    world.is_cut = True
    put(world, "eu-1", "k")
    world.settle(1)
    world.loses = lambda _, to, message: is_late and to == "us-3" and is_write(message) and not late.append(message)
    put(world, "us-1", "k")
    world.loses, world.is_cut = lambda *_: False, False
    world.flow()
    world.step("us-3", Received("us-1", world.cores["us-1"].topology.epoch, late))
    world.settle(10)
    assert {len([*world.stored(name, identity("k")).state.dots()]) for name in NAMES} == {versions}
