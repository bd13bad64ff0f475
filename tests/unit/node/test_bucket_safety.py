"""Drops and moves meet conditional writes, crashes, old disks and documents, and changes of the cluster."""

from copy import deepcopy
from dataclasses import replace

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.errors import ProtocolError
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import DiskSpace, Received, TopologyChanged
from crdtkv.node.ownership import bucket_follower
from crdtkv.ring.agreement import document_to_write
from crdtkv.ring.catalog import Definition, catalog_from, fields_of_catalog
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.store import scan_all
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import DatacenterRequest, ErrorReply, MutateReply, MutateRequest
from crdtkv.wire.conditional_messages import RETRY_WITHIN_MS, Accept, Commit, ConditionalRequest, Inherit
from crdtkv.wire.node_messages import HandOff
from tests.unit.node.bucket_world import (
    BUCKET,
    CONFIGURED,
    EU,
    US,
    BucketWorld,
    assert_only_new,
    hold_up_purge,
    recreate,
    traces_on,
)
from tests.unit.node.several_nodes import CLIENT, Ring
from tests.unit.node.two_datacenters import NAMES


def claim(world, key):
    """Begin a conditional write, which eu-3 proposes because it is a retry."""
    number, begin_by_ms = len(world.outcomes) + 1, int(world.now_s * 1000) + RETRY_WITHIN_MS
    identity = identity_of(BUCKET, "register", key)
    request = ConditionalRequest(number, identity, "put", b"\1", [], 0, 1000, None, False, bytes(16), 2, begin_by_ms)
    world.expect(number)
    world.step("eu-3", Received(CLIENT, 0, [request]))
    world.flow()


@pytest.mark.long
@pytest.mark.parametrize("kind", [Accept, Commit, Inherit])
def test_a_proposal_that_gets_its_epoch_after_a_drop_is_refused(kind):
    world = BucketWorld(buckets=CONFIGURED)
    claim(world, "old")
    sent = {type(message): message for sender, _, message in world.sent if sender == "eu-3"}
    late = Inherit(7, 1, sent[Accept].proposals) if kind is Inherit else sent[kind]
    world.isolate("eu-3")
    recreate(world)
    world.step("eu-1", Received("eu-3", world.cores["eu-1"].topology.epoch, [late]))
    world.rejoin("eu-3")
    assert_only_new(world)


@pytest.mark.parametrize("is_restarted", [False, True])
def test_an_open_proposal_ends_with_its_bucket(is_restarted):
    world = BucketWorld(buckets=CONFIGURED)
    loses, world.loses = world.loses, lambda sender, receiver, message: isinstance(message, Accept)
    claim(world, "old")
    world.loses = loses
    world.isolate("eu-3")
    assert [*scan_all(world.stores["eu-3"], *rows.PROPOSAL_RANGE)]
    recreate(world)
    if is_restarted:
        world.crash("eu-3")
        world.isolated, world.unheard = set(), set()
        world.start("eu-3")
    else:
        world.rejoin("eu-3")
    assert_only_new(world)
    assert not [*scan_all(world.stores["eu-3"], *rows.PROPOSAL_RANGE)]


@pytest.mark.interpreted
def test_a_purge_goes_on_after_a_crash(monkeypatch):
    monkeypatch.setattr(bucket_follower, "PAGE_ROWS", 1)
    world = BucketWorld(buckets=CONFIGURED)
    for number in range(6):
        world.put(f"old{number}")
    world.change("drop")
    world.settle(0.25)
    assert 0 < len(world.keys_on("eu-3")) < 6
    world.crash("eu-3")
    world.change("create")
    world.settle(3)
    assert world.put("new")
    world.start("eu-3")
    assert_only_new(world)


def test_a_restored_topology_bucket_neither_undoes_a_drop_nor_repeats_it():
    world = BucketWorld(buckets=CONFIGURED)
    world.put("old")
    restored = world.cores["eu-1"].topology
    recreate(world)
    world.complete()
    known = world.cores["eu-1"].topology
    world._topologies["eu"] = document_to_write(replace(restored, epoch=known.epoch + 1), known, restored)
    for name in EU:
        world.crash(name)
        world.start(name)
    assert_only_new(world)


def test_no_catalog_drops_the_default_bucket():
    with pytest.raises(ProtocolError, match="cannot be dropped"):
        catalog_from(fields_of_catalog((Definition("default", 1),)))


@pytest.mark.long
@pytest.mark.parametrize("before", [["eu"], None])
def test_a_bucket_does_not_move_to_a_data_center_that_is_being_removed(before):
    world = BucketWorld(buckets={BUCKET: {"datacenters": before}})
    world.put("k")
    world.request("us-1", DatacenterRequest(0, "leave", "us"))
    world.change("alter", datacenters=["us"])
    world.settle(15)
    assert world.holders("k")[:3] == EU
    world.request("us-1", DatacenterRequest(0, "stay", "us"))
    world.complete()
    assert world.holders("k") == US


def test_a_bucket_still_moves_away_from_a_data_center_that_is_being_removed():
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["us"]}})
    world.put("k", at="us-1")
    world.request("us-1", DatacenterRequest(0, "leave", "us"))
    world.change("alter", datacenters=None)
    world.complete()
    assert world.holders("k") == NAMES


def test_a_disk_from_before_a_drop_counts_only_when_it_has_the_new_bucket():
    world = BucketWorld(buckets=CONFIGURED)
    world.put("old")
    restored = deepcopy(world.stores["eu-3"])
    world.change("drop")
    world.change("create", datacenters=["eu"])
    world.complete()
    world.loses = lambda sender, receiver, _: receiver == "eu-2"
    assert world.put("acknowledged")
    assert world.holders("acknowledged") == ["eu-1", "eu-3"]
    world.lose_disk("eu-3")
    world.stores["eu-3"] = restored
    world.loses = lambda sender, receiver, _: {sender, receiver} == {"eu-1", "eu-2"}
    world.start("eu-3")
    go_on = hold_up_purge(world.cores["eu-3"])
    world.settle(8)
    assert world.get("acknowledged", at="eu-2") is not None
    go_on()
    while world.cores["eu-3"].status()["standing"] != "member":
        assert world.now_s < 200
        world.settle(0.25)
    assert world.keys_on("eu-3") == ["acknowledged"]


def test_a_ring_change_waits_until_a_new_replica_can_store_the_new_bucket():
    ring, key = Ring(buckets=CONFIGURED), identity_of(BUCKET, "register", "k")
    gaining, leaving = ring.fallback, ring.homes[0]
    go_on = hold_up_purge(ring.cores[gaining])
    for action, options in (("drop", b"{}"), ("create", b'{"datacenters": ["eu"]}')):
        request = BucketRequest(1, action, BUCKET, options, leaving, ring.topology.epoch)
        ring.handle(leaving, Received(CLIENT, 0, [request]))
        ring.run(2)
    ring.mutate("put", b"\1", key=key)
    ring.change("weight", leaving, 0)
    ring.run(10)
    assert ring.topology.phase
    go_on()
    while ring.topology.phase:
        assert ring.now_s < 200
        ring.run(0.25)
    assert gaining in ring.holders(key)


def restore_from_before_a_drop(world, begin=lambda world: None):
    """Let eu-3 report its purge, then start it alone on a copy of its disk from before the drop."""
    world.put("old")
    begin(world)
    disk, document = deepcopy(world.stores["eu-3"]), world.cores["eu-3"].topology
    recreate(world)
    world.complete()
    world.crash("eu-3")
    world.stores["eu-3"] = disk
    return document


def test_a_write_in_flight_on_a_disk_from_before_a_drop_stays_out_of_the_new_bucket():
    world = BucketWorld(buckets=CONFIGURED)
    document = restore_from_before_a_drop(world)
    agreed, world._topologies["eu"] = world._topologies["eu"], document  # NATS does not answer at the start
    world.start("eu-3")
    world._topologies["eu"] = agreed
    world.links.clear()
    world.expect(99)
    request = MutateRequest(99, identity_of(BUCKET, "register", "old"), "put", [b"\2"], None, 0, "LOCAL_QUORUM", 1000)
    world.step("eu-3", Received(CLIENT, 0, [request]))
    world.step("eu-3", TopologyChanged(agreed))
    assert_only_new(world)
    assert world.cores["eu-3"].topology == world.cores["eu-1"].topology


def test_a_disk_from_before_a_drop_follows_although_its_first_proposal_is_lost():
    world = BucketWorld(buckets=CONFIGURED)
    document = restore_from_before_a_drop(world)
    agreed, world._topologies["eu"] = world._topologies["eu"], document
    world.unheard.add("eu-3")
    world.start("eu-3")
    world._topologies["eu"] = agreed
    world.loses = lambda sender, receiver, _: "eu-3" in (sender, receiver)
    world.step("eu-3", TopologyChanged(agreed))
    world.settle(2)
    assert world.cores["eu-3"].topology == document
    world.unheard.clear()
    world.settle(3)
    assert world.cores["eu-3"].topology == world.cores["eu-1"].topology
    assert "old" not in world.keys_on("eu-3")


def test_hints_outbox_and_proposals_on_a_disk_from_before_a_drop_stay_out_of_the_new_bucket():
    def leave_work(world):
        world.isolate("eu-3")
        assert world.put("hinted", at="eu-3", level="ONE")
        world.rejoin("eu-3")
        loses, world.loses = world.loses, lambda sender, receiver, message: isinstance(message, Accept | HandOff)
        claim(world, "claimed")
        world.loses = loses
        for kept in (rows.HINT_RANGE, rows.OUTBOX_RANGE, rows.PROPOSAL_RANGE):
            assert [*scan_all(world.stores["eu-3"], *kept)]

    world = BucketWorld(buckets=CONFIGURED)
    restore_from_before_a_drop(world, leave_work)
    world.start("eu-3")
    assert_only_new(world)


@pytest.mark.parametrize("indexed_until", [None, rows.DATA_RANGE[0] + b"\x80"])
def test_a_drop_frees_a_full_disk_whose_index_is_incomplete(indexed_until):
    world = BucketWorld(buckets=CONFIGURED)
    for number in range(4):
        world.put(f"k{number}")
        world.put(f"k{number}", bucket="default")
    store = world.stores["eu-3"]
    world.crash("eu-3")
    if indexed_until is None:
        for row in [row for row, _ in scan_all(store, b"j", b"l")]:
            store.delete(row)
        store.delete(rows.INDEXED_UNTIL)
    else:
        store.put(rows.INDEXED_UNTIL, indexed_until)
    step, world.step = world.step, lambda name, *events: step(name, *[DiskSpace(False)] * (name == "eu-3"), *events)
    world.start("eu-3")
    world.change("drop")
    world.complete(within_s=5)
    assert store.get(rows.INDEXED_UNTIL) == indexed_until
    assert traces_on(world, "eu-3") == []
    assert len(world.keys_on("eu-3", "default")) == 4


@pytest.mark.parametrize("retried_at", ["us-1", "us-2"])
def test_a_retry_after_a_move_does_not_repeat_an_increment(retried_at):
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["us"]}})
    identity = identity_of(BUCKET, "counter", "hits")
    first = MutateRequest(0, identity, "increment", [1], None, 0, "LOCAL_QUORUM", 1000, None, bytes(range(16)))
    assert isinstance(world.request("us-1", first), MutateReply)
    world.change("alter", datacenters=["eu"])
    world.complete()
    assert isinstance(world.request(retried_at, first._replace(tried=["us-1"])), ErrorReply)
    assert isinstance(world.request(retried_at, first._replace(operation_id=bytes(range(1, 17)))), MutateReply)
    assert Entry.from_bytes(world.stores["eu-1"].get(rows.data_row(storage_key_of(identity)))).state.value == 2


def test_a_ring_change_ends_when_the_bucket_it_still_waits_for_is_dropped():
    world = BucketWorld(buckets=CONFIGURED)
    world.unheard |= {"eu-2", "eu-3"}
    world.change("alter", replication_factor=2)
    while world.cores["eu-1"].topology.ready != ("eu-1",):
        assert world.now_s < 130
        world.settle(0.25)
    world.change("drop")
    world.unheard.clear()
    world.settle(5)
    assert not world.cores["eu-1"].topology.phase
