"""How soon and how fast tombstones are collected, in virtual time, with every setting at its default."""

import gc
import math
import sys
from collections import deque
from types import FunctionType, ModuleType

import pytest

from crdtkv.config.model import CollectionConfig
from crdtkv.ids import identity_of
from crdtkv.node.kernel.pace import SLICE_S
from crdtkv.node.membership import load_meter
from crdtkv.node.replica import tombstones
from crdtkv.node.tombstone_gc import sweep
from crdtkv.node.tombstone_gc.batch import Batch
from crdtkv.node.tombstone_gc.sweep import BATCHES_IN_FLIGHT, KEY_S
from crdtkv.safety_windows import SETTLE_MAX_S
from crdtkv.storage import rows
from tests.unit.node.default_world import DefaultWorld
from tests.unit.node.two_datacenters import NAMES

pytestmark = pytest.mark.long

GRACE_S = CollectionConfig().gc_grace_s
HOUR_S = 3600
ROUND_TRIP_S = 0.08


class DistantWorld(DefaultWorld):
    """Direct messages between the data centers take `delay_s`."""

    delay_s = 0.0

    def __init__(self):
        self._delayed = deque()
        super().__init__()

    def left(self):
        return max(len(core.parts.replica.entries.tombstones) for core in self.cores.values())

    def timers(self):
        timers = super().timers()
        return timers | {"eu-1": min(timers["eu-1"], self._delayed[0][0] if self._delayed else math.inf)}

    def flow(self):
        while self._delayed and self._delayed[0][0] <= self.now_s:
            super()._send_bus(*self._delayed.popleft()[1:])
        super().flow()

    def _send_bus(self, name, send):
        if self.delay_s:
            self._delayed.append((self.now_s + self.delay_s, name, send))
        else:
            super()._send_bus(name, send)


def key(name, type_tag="register"):
    return identity_of("default", type_tag, name)


def test_a_dead_key_of_any_kind_is_gone_two_hours_after_one_grace_period():
    world = DistantWorld()
    world.write([key("deleted")], "put", b"\x01")
    world.write([key("deleted")], "delete")
    world.write([key("expired"), key("expired", "lww")], "put", b"\x01", ttl_ms=1000, at="us-2")
    world.write([key("large")], "put", b"\x59\x04\x00" + bytes(1024), ttl_ms=1000)
    world.write([key("with a trace", "dwflag")], "disable", at="us-1")
    died_s, world.tick_s = world.now_s, 30
    world.settle(1200)
    assert world.counted("expired_values_dropped") == 1
    world.wait(died_s + GRACE_S - 120 - world.now_s)
    world.settle(119)
    assert (world.left(), world.counted("collection_rounds")) == (5, 0)
    world.settle(2 * HOUR_S)
    for store in world.stores.values():
        for kind in (rows.DATA_RANGE, rows.TOMBSTONE_RANGE, rows.QUEUE_RANGE, rows.BARRIERS_RANGE):
            assert store.scan(*kind, 1) == []


def store_tombstones(world, backlog):
    world.write([key("model")], "delete")
    tombstone = world.stored("eu-1", key("model")).to_bytes().replace(b"eu-", b"ap-")
    for name, core in world.cores.items():
        for number in range(backlog - 1):
            core.parts.replica.receive(core.parts.keys.from_peer(key(f"session:{number}")), tombstone)
        world.step(name)


def test_a_backlog_goes_at_ten_thousand_a_second_over_a_slow_link_with_few_keys_in_memory():
    world, backlog = DistantWorld(), 24_000
    store_tombstones(world, backlog)
    world.wait(GRACE_S + 1)
    due_s, world.tick_s = world.now_s, 10
    while not world.counted("tombstones_collected"):
        assert world.now_s < due_s + HOUR_S
        world.settle(world.tick_s)
    assert sum(core.parts.collection.snapshot["due"] for core in world.cores.values()) == world.left() > 0.95 * backlog
    # Collectors begin at different roll calls, so each is timed by itself.
    world.tick_s, world.delay_s = 0.005, ROUND_TRIP_S / 2
    shares = {name: core.parts.collection.snapshot["due"] for name, core in world.cores.items()}
    worked_s = dict.fromkeys(NAMES, 0.0)
    while world.left():
        assert world.now_s < due_s + HOUR_S
        world.settle(0.02)
        for name, core in world.cores.items():
            calls = (
                len(core.parts.kernel.calls) - core.parts.geo_anti_entropy.in_flight - core.parts.collection.in_flight
            )
            assert calls <= BATCHES_IN_FLIGHT
            worked_s[name] += 0.02 * (calls > 0 or 0 < core.parts.collection.snapshot["due"] < shares[name])
    rates = {name: shares[name] / worked_s[name] for name in NAMES}
    assert min(shares.values()) > backlog / 12, "every node collects"
    assert sum(rates.values()) > 10_000
    assert world.counted("tombstones_collected") == 6 * backlog, "repair has brought none back"


def due_beside_clients(monkeypatch, backlog):
    """Return a world whose tombstones are due, and the list that records the sizes of its batches."""
    monkeypatch.setattr(load_meter, "NOTICED_PER_S", -1)
    world = DistantWorld()
    store_tombstones(world, backlog)
    sizes, start = [], Batch.start
    monkeypatch.setattr(Batch, "start", lambda batch, keys: sizes.append(len(keys)) or start(batch, keys))
    world.wait(GRACE_S + 1)
    world.tick_s = 10
    return world, sizes


@pytest.mark.interpreted
def test_beside_clients_a_backlog_goes_in_small_batches_within_the_settle_time(monkeypatch):
    world, sizes = due_beside_clients(monkeypatch, 6000)
    while not sizes:
        world.settle(world.tick_s)
    began_s, world.tick_s = world.now_s, 0.5
    while world.left():
        assert world.now_s < began_s + SETTLE_MAX_S
        world.settle(1)
    assert max(sizes) <= 1.1 * SLICE_S / KEY_S


@pytest.mark.interpreted
@pytest.mark.parametrize(("slow_for_s", "grows"), [(2, False), (math.inf, True)])
def test_beside_clients_batches_grow_with_a_lasting_delay_but_not_in_a_stall(monkeypatch, slow_for_s, grows):
    monkeypatch.setattr(sweep, "KEY_S", SLICE_S)
    world, sizes = due_beside_clients(monkeypatch, 3000)
    while not world.counted("tombstones_collected"):
        world.settle(world.tick_s)
    began_s, world.tick_s = world.now_s, 0.02
    while world.now_s < began_s + 8:
        world.delay_s = 0.3 if world.now_s < began_s + slow_for_s else 0.0
        world.settle(0.2)
    assert len(sizes) > 20
    assert (max(sizes) > 1) == grows


def heap_bytes(world, name):
    """Return the size of all objects of a node, without its store."""
    seen, unvisited, size = {id(world), id(world.stores[name])}, [world.cores[name]], 0
    while unvisited:
        one = unvisited.pop()
        if id(one) not in seen and not isinstance(one, (type, ModuleType, FunctionType)):
            seen.add(id(one))
            size += sys.getsizeof(one)
            unvisited += gc.get_referents(one)
    return size


@pytest.mark.interpreted
def test_collection_keeps_nothing_in_memory_for_each_key(monkeypatch):
    monkeypatch.setattr(tombstones, "DROPPED_MAX", 500)
    world, backlog = DistantWorld(), 12_000
    store_tombstones(world, backlog)
    world.flow()
    for name in NAMES:  # this empties the caches
        world.crash(name)
        world.start(name)
    before = heap_bytes(world, "eu-1")
    world.wait(GRACE_S + 1)
    due_s, world.tick_s = world.now_s, 10
    for left in (backlog - 1, backlog // 2, 0):
        while world.left() > left:
            assert world.now_s < due_s + HOUR_S
            world.settle(world.tick_s)
        world.tick_s = 0.05
        assert heap_bytes(world, "eu-1") - before < 32 * backlog
