"""A restored disk learns what was collected without it, and discards only what others can replace."""

from dataclasses import replace

import pytest

import crdtkv.testing
from crdtkv.config.model import BucketConfig
from crdtkv.errors import DamagedStore
from crdtkv.ids import identity_of
from crdtkv.node.conditional.acceptor import Proposal
from crdtkv.node.kernel.events import Received
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.identity import Identity, is_fenced
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.store import scan_all
from crdtkv.wire.client_messages import BackupRequest, MutateRequest
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.collection_messages import HorizonsReply, HorizonsRequest
from crdtkv.wire.node_messages import KeepHint
from tests.unit.node.several_nodes import CLIENT, GRACE_S, KEY, Ring, is_write
from tests.unit.node.two_datacenters import NAMES, World

LIVE, INVOICE = identity_of("default", "register", "live"), identity_of("invoices", "register", "1")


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
    ring.handle(name, Received(CLIENT, 0, [BackupRequest(1, "stage", "1")]))
    assert ring.answers.pop().code == "unavailable"
    ring.loses = lambda sender, receiver, message: False
    ring.run(2 * GRACE_S)
    assert (ring.holders(), states(ring)) == ([], {"member"})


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


def test_an_open_proposal_goes_with_its_entry(ring):
    copy = snapshot(ring.stores[ring.homes[1]])
    copy.put(rows.proposal_row(KEY), Proposal(1 << 20, 0, [], ring.stored(ring.homes[1])).encoded)
    copy.commit()
    collect(ring)
    check_refused(ring, ring.homes[1], copy)


def test_before_cluster_version_6_the_node_stops(ring):
    copy = snapshot(ring.stores[ring.homes[1]])
    collect(ring)
    ring.topology = replace(ring.topology, cluster_version=5)
    with pytest.raises(DamagedStore, match="bucket 'default' were collected"):  # noqa: PT012
        restore(ring, ring.homes[1], copy)
        ring.run(GRACE_S)


def test_age_alone_condemns_no_copy(ring):
    assert not is_fenced(Identity(1, 2, "it is a copy"), ring.stores["eu-1"], 1 << 50, GRACE_S)


def test_only_the_overtaken_bucket_is_copied_again_even_across_a_restart():
    ring = Ring(3, buckets={"invoices": {}})
    for key in (KEY, LIVE, INVOICE):
        ring.mutate("put", b"books", key=key)
    copy = snapshot(ring.stores["eu-2"])
    collect(ring)
    restore(ring, "eu-2", copy)
    ring.run(0.01)
    assert (ring.holders(), ring.holders(INVOICE), ring.counted("old_entries_discarded")) == ([], ring.names, 2)
    ring.stop("eu-2")
    ring.start("eu-2", incarnation=70)
    ring.run(GRACE_S)
    assert (ring.holders(), ring.holders(LIVE), states(ring)) == ([], ring.names, {"member"})


@pytest.mark.parametrize("others", ["older", "empty"])
def test_a_shard_is_kept_if_the_newest_snapshot_does_not_have_it(ring, others):
    ring.mutate("put", b"kept", key=LIVE)
    copies = {name: snapshot(ring.stores[name]) for name in ring.homes}
    collect(ring)
    copies = {ring.fallback: snapshot(ring.stores[ring.fallback]), **copies}
    if others == "empty":
        copies |= {name: MemoryStore() for name in ring.homes[:2]}
    for name in copies:
        ring.stop(name)
    for name, copy in copies.items():
        restore(ring, name, copy)
        ring.run(1)
    ring.run(3 * GRACE_S)
    assert ring.holders(LIVE) == sorted(ring.homes)


def test_old_snapshots_wait_for_a_replica_that_may_be_newer_and_then_yield_to_it(ring):
    ring.mutate("put", b"kept", key=LIVE)
    newest, *older = ring.homes
    copies = {name: snapshot(ring.stores[name]) for name in older}
    collect(ring)
    ring.stop(newest)
    for name in older:
        ring.stop(name)
    for name in older:
        restore(ring, name, copies[name])
    ring.run(GRACE_S)
    for name in older:  # the verdict survives a restart
        restore(ring, name, copies[name])
    ring.run(GRACE_S)
    restore(ring, newest, ring.stores[newest])
    ring.run(3 * GRACE_S)
    assert (ring.holders(), ring.holders(LIVE)) == ([], sorted(ring.homes))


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
    check_recovery(world)


def check_recovery(world):
    world.is_cut = False
    world.settle(3 * GRACE_S)
    assert [world.stored(name, KEY) for name in NAMES] == [None] * 6
    assert states(world) == {"member"}


@pytest.mark.parametrize("is_empty", [False, True])
@pytest.mark.long
def test_a_node_that_has_yet_to_hear_the_horizons_fills_nobody(is_empty):
    world = restored_datacenter()
    lose_horizons(world, ["us-1"])
    world.loses = lambda sender, receiver, message: receiver == "us-1" and isinstance(message, HorizonsReply)
    if is_empty:
        world.lose_disk("us-3")
        world.start("us-3")
    world.settle(2 * GRACE_S)
    assert [name for name in NAMES if world.stored(name, KEY)] == ["us-1"]
    lose_horizons(world, [])
    world.loses = lambda sender, receiver, message: False
    check_recovery(world)


def test_a_new_disk_elsewhere_takes_no_fence_from_a_suspect():
    world = restored_datacenter()
    world.crash("eu-1")
    world.crash("eu-2")
    world.lose_disk("eu-3")
    world.start("eu-3")
    world.settle(GRACE_S)
    assert not world.cores["eu-3"].parts.fence.applies("us")


def test_discarding_does_not_wait_for_the_probes_of_forwarded_requests():
    world = restored_datacenter()
    world.cores["us-1"].parts.remote_forwarding.enter()  # clients that keep asking keep it in flight
    check_recovery(world)


def test_a_write_on_an_old_copy_outlives_its_bucket_and_its_note():
    world = restored_datacenter()
    world.is_cut = True
    world.expect(9)
    world.step("us-2", Received(CLIENT, 0, [MutateRequest(9, LIVE, "put", [b"\x02"], None, 0, "LOCAL_ALL", 900)]))
    world.settle(1)
    check_recovery(world)
    assert all(world.stored(name, LIVE) for name in NAMES)
    assert world.stores["us-2"].get(rows.written_row(storage_key_of(LIVE))) is None


@pytest.mark.long
def test_replication_resumes_after_an_outage_although_a_node_is_missing():
    buckets = {"invoices": {"datacenters": ["eu"]}, "sessions": {"datacenters": ["us", "ca"], "gc_grace_s": 900}}
    with crdtkv.testing.Cluster(["eu", "us", "ca"], buckets=buckets) as cluster:
        us = cluster.connect("us")
        us.bucket("sessions").put("short", 1, ttl=1)
        for name in NAMES[:3]:
            cluster.stop_node(name)
        for _ in range(24):
            cluster.advance(300)
        for name in NAMES[:2]:
            cluster.start_node(name)
        cluster.advance(300)
        cluster.connect("eu").put("order", 1)
        for _ in range(4):
            cluster.advance(300)
        assert us.get("order") == 1


def test_an_old_copy_without_entries_does_not_vouch_for_the_others():
    world = restored_datacenter(without_key=["us-3"])
    assert all(world.cores[name].parts.old_copy.is_suspect for name in NAMES[3:])


def test_a_node_that_learns_new_horizons_passes_on_the_new_fence():
    world = restored_datacenter(without_key=["us-3"])
    informed, relay, old = (world.cores[name].parts.old_copy for name in ("eu-1", "us-3", "us-1"))
    relay.received("eu-1", informed._answer("us-3", HorizonsRequest(relay._id)))
    reply = relay._answer("us-1", HorizonsRequest(old._id))
    assert reply.fence > old._first_fence + 1
