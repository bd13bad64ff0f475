"""A restored disk learns what was collected without it, and is refused only if it could bring that back."""

import pytest

from crdtkv.config.model import BucketConfig
from crdtkv.errors import DamagedStore
from crdtkv.node.kernel.events import Received
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.store import scan_all
from crdtkv.wire.client_messages import MutateRequest
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.collection_messages import HorizonsReply, HorizonsRequest
from crdtkv.wire.node_messages import KeepHint
from tests.unit.node.several_nodes import CLIENT, GRACE_S, KEY, Ring, is_write
from tests.unit.node.two_datacenters import NAMES, World


def snapshot(store):
    copy = MemoryStore()
    for row, value in scan_all(store, b"", b"\xff"):
        copy.put(row, value)
    copy.commit()
    return copy


def restore(ring, name, copy):
    """Start a node on a copy, under the new incarnation that its host gives an outdated disk."""
    if name in ring.cores:
        ring.stop(name)
    ring.stores[name] = copy
    ring.start(name, incarnation=90 + int(name[-1]))


def states(ring):
    return {core.parts.enrollment.state for core in ring.cores.values()}


@pytest.fixture
def ring():
    ring = Ring()
    ring.mutate("put", b"books")
    return ring


def collect(ring):
    ring.mutate("delete")
    ring.run(3 * GRACE_S)
    assert ring.holders() == []


def check_refused(ring, name, copy):
    ring.loses = lambda sender, receiver, message: isinstance(message, HorizonsReply)
    restore(ring, name, copy)
    ring.run(2 * GRACE_S)
    restore(ring, name, copy)  # a restart does not make it look recent
    ring.run(GRACE_S)
    assert ring.cores[name].parts.enrollment.state == "quarantined"
    ring.loses = lambda sender, receiver, message: False
    with pytest.raises(DamagedStore, match="bucket 'default' were collected"):
        ring.run(GRACE_S)
    assert set(ring.holders()) <= {name}


def test_a_copy_from_before_a_collected_delete_gives_nothing_away_and_is_refused(ring):
    copy = snapshot(ring.stores[ring.homes[1]])
    collect(ring)
    check_refused(ring, ring.homes[1], copy)


def test_a_copy_that_knows_only_of_a_longer_grace_period_is_refused(ring):
    copy = snapshot(ring.stores[ring.homes[1]])
    collect(ring)
    ring.config = ring.config.model_copy(update={"buckets": {"default": BucketConfig(gc_grace_s=864_000)}})
    check_refused(ring, ring.homes[1], copy)


def test_a_recent_copy_with_an_old_hint_is_refused(ring):
    hint = KeepHint(1, ring.homes[1], KEY, ring.stored(ring.homes[0]), False)
    ring.mutate("delete")
    ring.loses = lambda sender, receiver, message: is_write(message)
    ring.handle(ring.fallback, Received(ring.homes[0], ring.topology.epoch, [hint]))
    ring.run(3 * GRACE_S)
    ring.loses = lambda sender, receiver, message: False
    while len(ring.cores[ring.fallback].parts.hints):
        copy = snapshot(ring.stores[ring.fallback])
        ring.run(0.25)
    ring.run(1.6 * GRACE_S)
    assert ring.holders() == []
    check_refused(ring, ring.fallback, copy)


def test_a_copy_of_any_age_is_kept_if_nothing_was_collected(ring):
    copy = snapshot(ring.stores[ring.homes[1]])
    ring.run(5 * GRACE_S)
    restore(ring, ring.homes[1], copy)
    ring.run(GRACE_S)
    assert states(ring) == {"member"}


def test_copies_of_all_disks_are_kept(ring):
    copies = {name: snapshot(store) for name, store in ring.stores.items()}
    collect(ring)
    for name in copies:
        ring.stop(name)
    for name, copy in copies.items():
        restore(ring, name, copy)
    ring.run(GRACE_S)
    assert "quarantined" not in states(ring)
    assert ring.holders() == sorted(ring.homes)


def test_a_new_disk_learns_the_horizons_and_is_no_old_copy_even_with_a_slow_clock(ring):
    collect(ring)
    ring.wall_offset_ms[ring.homes[1]] = -3_600_000
    restore(ring, ring.homes[1], MemoryStore())
    ring.run(GRACE_S)
    [horizon_ms] = {core.parts.horizons.of("default") for core in ring.cores.values()}
    assert horizon_ms > 0
    assert states(ring) == {"member"}


def restored_datacenter(without_key=()):
    """Return a world in which `us` has run for a while, cut off, on copies from before a collected delete."""
    world = World(geo={"compare_interval_s": 1})

    def mutate(operation, *arguments):
        world.expect(number := len(world.outcomes) + 1)
        world.step(
            "eu-1", Received(CLIENT, 0, [MutateRequest(number, KEY, operation, [*arguments], None, 0, "ALL", 900)])
        )
        world.settle(1)

    world.settle(5)
    empty = {name: snapshot(world.stores[name]) for name in without_key}
    mutate("put", b"\x01")
    copies = {name: snapshot(world.stores[name]) for name in NAMES[3:]} | empty
    mutate("delete")
    world.settle(5 * GRACE_S)
    for name in copies:
        world.crash(name)
    world.stores.update(copies)
    world.is_cut = True
    for name in copies:
        world.start(name)
    world.settle(GRACE_S)
    world.is_cut = False
    return world


def lose_horizons(world, receivers):
    """Lose the horizons that the other data center sends to some nodes."""

    def deliver(index):
        receiver, payload = world.bus[index][:2]
        if receiver in receivers and isinstance(decode_frame(payload).messages[-1], HorizonsReply):
            world.bus.pop(index)
        else:
            World.deliver_bus(world, index)

    world.deliver_bus = deliver


def test_a_data_center_that_went_back_with_all_its_witnesses_is_refused_by_the_other():
    world = restored_datacenter()
    lose_horizons(world, NAMES)
    world.settle(GRACE_S)
    lose_horizons(world, [])
    with pytest.raises(DamagedStore):
        world.settle(GRACE_S)
    assert [world.stored(name, KEY) for name in NAMES[:3]] == [None] * 3


def test_an_old_copy_without_entries_does_not_vouch_for_the_others():
    world = restored_datacenter(without_key=["us-3"])
    assert all(world.cores[name].parts.old_copy.is_suspect for name in NAMES[3:])


def test_a_node_that_passes_on_new_horizons_passes_on_the_new_fence():
    world = restored_datacenter(without_key=["us-3"])
    informed, relay, old = (world.cores[name].parts.old_copy for name in ("eu-1", "us-3", "us-1"))
    old._heard.clear()
    relay.received("eu-1", informed._answer("us-3", HorizonsRequest(relay._id)))
    with pytest.raises(DamagedStore):
        old.received("us-3", relay._answer("us-1", HorizonsRequest(old._id)))
