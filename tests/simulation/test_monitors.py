"""Monitors accept rare but legal events, and reject their closest illegal counterparts.

Time stands still here: each test writes to the simulated disks or reports messages to the monitors itself.
"""

from contextlib import nullcontext
from dataclasses import replace

import cbor2
import pytest

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import surely_before
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.ids import actor_name, identity_of
from crdtkv.node.handoff.hints import REFERENCE
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import DiskSpace, Received
from crdtkv.node.replica.writes import MadeOperation
from crdtkv.ring.catalog import DRAINING, NONE, OPTIONS, SERVING, Definition, Holding, options_of
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.peers import without_peer
from crdtkv.ring.token import storage_key_of
from crdtkv.sim.cluster import SimCluster
from crdtkv.sim.plan.bucket_changes import STEADY_BUCKET
from crdtkv.sim.world.generations import Key, emptied_row
from crdtkv.sim.world.stored import InvariantViolated, parse
from crdtkv.storage import rows
from crdtkv.wire.client_messages import EntriesReply, GetRequest, MutateReply, MutateRequest
from crdtkv.wire.node_messages import ReadReplica, ReplicaEntry, TombstonesReply, TombstonesRequest, WriteReplica
from tests.unit.checking.histories import put
from tests.unit.crdt.acting import act

from .scripts import script

CLIENT = 1
KEY = identity_of("default", "register", "k")
STORAGE_KEY = storage_key_of(KEY)
ROW = rows.data_row(STORAGE_KEY)
OPERATION_ID = b"o" * 16
TIMESTAMP = 1 << 40
A, B = actor_name("eu-1", 1), actor_name("eu-2", 2)
EMPTY = Entry.empty("register")
VALUE = act(EMPTY, (A, 1), "put", b"\x01")
CONCURRENT = act(EMPTY, (B, 1), "put", b"\x02")
TOMBSTONE = act(VALUE, (A, 2), "delete")
REWRITTEN = act(TOMBSTONE, (A, 3), "put", b"\x03")


class Stage:
    """A cluster with all its monitors. `homes` are the replicas of the key in eu, and `node` is the first of them."""

    def __init__(self, **shape):
        cluster = SimCluster(script(**shape))
        self.nodes, self.monitors = cluster.world.nodes, cluster.monitors
        parts = self.nodes["eu-1"].core.parts
        self.key = parts.keys.from_peer(KEY)
        self.homes = list(parts.kernel.cluster.replicas(self.key.shard))
        self.others = [name for name in self.nodes if name not in self.homes]
        self.node = self.nodes[self.homes[0]]

    def store(self, value, row=ROW, at=None, sync=True):
        """Commit an entry or raw bytes; None deletes the row."""
        disk = self.nodes[at or self.homes[0]].disk
        if value is None:
            disk.delete(row)
        else:
            disk.put(row, value.to_bytes() if isinstance(value, Entry) else value)
        disk.commit()
        if sync:
            disk.sync()

    def step(self, *events, sends=None):
        effects = Effects()
        effects.at_once.update(sends or {})
        self.monitors.stepping(self.node, list(events))
        self.monitors.stepped(self.node, list(events), effects)

    def begin_write(self):
        """Report a blind put of `VALUE`; return the message that replicates it."""
        request = MutateRequest(1, KEY, "put", [b"\x01"], None, 0, "ONE", 1000, operation_id=OPERATION_ID)
        self.monitors.begun(OPERATION_ID, put("x", 0, None))
        self.step(Received(CLIENT, 0, [request]))
        made = MadeOperation(Event(Dot(A, 1), TIMESTAMP), TIMESTAMP, EMPTY, "put", [b"\x01"], None, 0)
        self.monitors.made(self.node, self.key, made)
        return WriteReplica(1, KEY, VALUE.to_bytes(), surely_before(TIMESTAMP), record=record(A, 1))


def record(actor, counter):
    return OPERATION_ID + TIMESTAMP.to_bytes(8, "big") + counter.to_bytes(8, "big") + actor.encode()


def hint(entry):
    return b"e" + entry.to_bytes()


def violates(invariant):
    return pytest.raises(InvariantViolated, match=f"^{invariant}: ")


def test_a_dot_may_be_reused_only_if_it_never_became_durable():
    stage, rival = Stage(), act(EMPTY, (A, 1), "put", b"\x09")
    stage.store(rival, sync=False)
    stage.node.disk.crash()
    stage.store(VALUE)
    with violates("unique-dots"):
        stage.store(rival, at=stage.homes[1])


def test_a_disk_that_is_full_for_only_part_of_a_step_may_store_an_entry():
    stage = Stage()
    stage.node.core.parts.replica.entries.has_disk_space = False
    stage.step(DiskSpace(True), DiskSpace(False))
    stage.store(VALUE)
    stage.step()
    with violates("bounds"):
        stage.store(TOMBSTONE)


def test_a_relayed_acknowledgment_need_not_wait_for_the_local_fsync():
    stage = Stage()
    reply = MutateReply(1, TIMESTAMP, stage.node.core.parts.replica.actor, 1)
    stage.step(Received(stage.homes[1], 1, [reply]), sends={CLIENT: [reply]})
    with violates("durability"):
        stage.step(sends={CLIENT: [reply]})


def test_a_read_may_show_an_own_write_that_only_another_replica_has_synced():
    stage = Stage()
    written = act(EMPTY, (stage.node.core.parts.replica.actor, 1), "put", b"\x01")
    write = WriteReplica(1, KEY, written.to_bytes(), 0, record=record(stage.node.core.parts.replica.actor, 1))
    read = Received(CLIENT, 0, [GetRequest(2, [KEY], "ONE", 1000)])
    answer = {CLIENT: [EntriesReply(2, [written.to_bytes()])]}
    stage.step(sends={stage.homes[1]: [write]})
    stage.store(written, at=stage.homes[1], sync=False)
    with violates("durability"):
        stage.step(read, sends=answer)
    stage.nodes[stage.homes[1]].disk.sync()
    stage.step(read, sends=answer)


def test_a_request_repeated_under_the_current_epoch_may_be_served():
    stage = Stage()
    peer, epoch = stage.homes[1], stage.node.core.topology.epoch
    stale, current = (Received(peer, at, [TombstonesRequest(7, 0, [], [])]) for at in (epoch - 1, epoch))
    reply = {peer: [TombstonesReply(7, 0, [], [])]}
    stage.step(stale, current, sends=reply)
    with violates("ring-epoch"):
        stage.step(stale, sends=reply)


def test_a_sloppy_read_counts_an_entry_that_is_split_across_hints():
    stage, both = Stage(nodes=4), VALUE.merge(CONCURRENT)
    reply = [EntriesReply(1, [both.to_bytes()])]
    stage.store(both)
    stage.step(Received(CLIENT, 0, [GetRequest(1, [KEY], "SLOPPY_QUORUM", 1000)]))
    stage.store(hint(VALUE), rows.hint_row(STORAGE_KEY, stage.homes[1]), at=stage.others[0])
    with violates("level"):
        stage.monitors.sent(stage.node, CLIENT, reply)
    stage.store(hint(CONCURRENT), rows.hint_row(STORAGE_KEY, stage.homes[2]), at=stage.others[0])
    stage.monitors.sent(stage.node, CLIENT, reply)


def test_a_write_need_not_reach_a_data_center_that_its_coordinator_knows_to_be_removed():
    stage, reply = Stage(datacenters=2), [MutateReply(1, TIMESTAMP, A, 1)]
    stage.step(Received(CLIENT, 0, [MutateRequest(1, KEY, "put", [b"\x01"], None, 0, "EACH_QUORUM", 1000)]))
    for name in stage.homes:
        stage.store(VALUE, at=name)
    for name in reversed(stage.homes):  # the coordinator is the last to learn of it
        with violates("level"):
            stage.monitors.sent(stage.node, CLIENT, reply)
        core = stage.nodes[name].core
        core.parts.kernel.cluster.ring = HashRing(without_peer(core.topology, "us"))
    stage.monitors.sent(stage.node, CLIENT, reply)


def test_a_tombstone_may_be_collected_while_another_replica_has_a_newer_write():
    stage = Stage()
    stage.store(TOMBSTONE)
    stage.store(VALUE, at=stage.homes[1])
    with violates("safe-collection"):
        stage.store(None)
    stage.store(REWRITTEN, at=stage.homes[1])
    stage.store(None)


def test_a_hint_that_refers_to_a_newer_write_does_not_block_collection():
    stage = Stage()
    for name in stage.homes:
        stage.store(TOMBSTONE, at=name)
    stage.store(REFERENCE, rows.hint_row(STORAGE_KEY, stage.homes[2]), at=stage.homes[1])
    with violates("safe-collection"):
        stage.store(None)
    stage.store(REWRITTEN, at=stage.homes[1])
    stage.store(None)


def test_a_key_may_be_collected_and_rewritten_in_one_step():
    stage = Stage()
    stage.store(TOMBSTONE)
    with violates("monotonic-context"):
        stage.store(CONCURRENT)
    stage.monitors.dropping(stage.node, STORAGE_KEY)
    stage.store(CONCURRENT)
    with violates("no-resurrection"):
        stage.store(VALUE, at=stage.homes[1])


def test_a_write_has_seen_the_tombstone_that_its_own_step_collects():
    stage = Stage()
    stage.store(TOMBSTONE)
    assert stage.monitors.collecting.dots_gone(stage.node, Key(ROW, 0)) == set()
    stage.monitors.dropping(stage.node, STORAGE_KEY)
    assert stage.monitors.collecting.dots_gone(stage.node, Key(ROW, 0)) == {(A, 1), (A, 2)}


def test_a_hint_may_be_deleted_once_its_tombstone_has_been_collected():
    stage = Stage()
    row, holder = rows.hint_row(STORAGE_KEY, stage.homes[0]), stage.homes[1]
    stage.store(TOMBSTONE)
    stage.store(None)
    stage.store(hint(TOMBSTONE), row, at=holder)
    stage.store(None, row, at=holder)
    stage.store(hint(REWRITTEN), row, at=holder)
    with violates("hint-delivery"):
        stage.store(None, row, at=holder)


def test_a_comparison_mark_may_replace_the_outbox_row_of_a_write():
    stage = Stage(datacenters=2)
    stage.begin_write()
    with violates("outbox"):
        stage.monitors.committing(stage.node, {ROW: VALUE.to_bytes()})
    stage.monitors.committing(stage.node, {ROW: VALUE.to_bytes(), rows.compare_row("us"): b"mark"})


def test_a_new_incarnation_owes_no_outbox_row_for_the_dots_of_the_old_one():
    stage = Stage(datacenters=2)
    stage.begin_write()
    stage.node.core.parts.replica.renew_incarnation("its disk is gone")
    stage.monitors.committing(stage.node, {ROW: VALUE.to_bytes()})
    stage.begin_write()
    with violates("outbox"):
        stage.monitors.committing(stage.node, {ROW: VALUE.to_bytes()})


def test_a_finished_comparison_vouches_only_for_the_nodes_own_writes():
    stage, cleared = Stage(datacenters=2), {rows.compare_row("us"): None}
    stage.store(VALUE)
    stage.monitors.committing(stage.node, cleared)
    stage.begin_write()
    with violates("outbox"):
        stage.monitors.committing(stage.node, cleared)


def test_a_finished_comparison_need_not_bring_back_a_collected_tombstone():
    stage, cleared = Stage(datacenters=2), {rows.compare_row("us"): None}
    stage.begin_write()
    stage.store(b"mark", rows.compare_row("us"))
    stage.store(TOMBSTONE)
    with violates("outbox"):
        stage.monitors.committing(stage.node, cleared)
    stage.store(TOMBSTONE, at=stage.homes[1])
    stage.store(None, at=stage.homes[1])
    stage.monitors.committing(stage.node, cleared)


def test_the_dot_of_a_superseding_write_may_be_in_the_basis_of_a_delta():
    stage = Stage()
    delta = stage.begin_write()._replace(entry=CONCURRENT.to_bytes())
    stage.monitors.sent(stage.node, stage.homes[1], [delta._replace(basis=list(VALUE.context.to_wire()))])
    with violates("superseding"):
        stage.monitors.sent(stage.node, stage.homes[1], [delta])


def test_a_superseding_write_may_be_resent_to_a_replica_of_any_earlier_ring():
    stage = Stage(nodes=4)
    write, former, topology = stage.begin_write(), stage.homes[1], stage.node.core.topology
    with violates("superseding"):
        stage.monitors.sent(stage.node, stage.others[0], [write])
    remaining = tuple(node for node in topology.nodes if node.name != former)
    for version in (1, 2):
        stage.store(replace(topology, nodes=remaining[version - 1 :], ring_version=version).to_json(), rows.TOPOLOGY)
    stage.monitors.sent(stage.node, former, [write])


def test_an_idempotent_write_may_be_repeated_after_failing_over_and_back():
    def apply_at(*names, attempted_in=("eu",)):
        stage = Stage(datacenters=2)
        stage.monitors.begun(OPERATION_ID, replace(put("x", 0, None), kind="add", type="hll"))
        for datacenter in attempted_in:
            stage.monitors.attempted(OPERATION_ID, datacenter)
        for name in names:
            write = WriteReplica(1, KEY, b"", 0, record=record(actor_name(name, 1), 1))
            stage.monitors.sent(stage.nodes[name], f"{name[:2]}-3", [write])

    apply_at("eu-1", "us-1", "eu-2")
    apply_at("eu-1", "eu-2", attempted_in=("eu", "us"))
    with violates("retries"):
        apply_at("eu-1", "eu-2")


SHARED_KEY = identity_of(STEADY_BUCKET, "register", "k")
SHARED_ROW = rows.data_row(storage_key_of(SHARED_KEY))


class BucketStage(Stage):
    """Two data centers, and a bucket that a test may drop or move."""

    def __init__(self, nodes=1):
        super().__init__(datacenters=2, nodes=nodes, users=2, is_bucket_configured=True)

    def define(self, at, generation, role=SERVING):
        """Let a node learn of a new generation, or that its data center has given the bucket up."""
        core = self.nodes[at].core
        options = options_of({**dict.fromkeys(OPTIONS), "consistency": "ONE", "elsewhere": "forward", "ttl_s": 0.0}, 1)
        holding = Holding(core.topology.datacenter, 1, role, emptied=int(role == NONE))
        catalog = (Definition(STEADY_BUCKET, generation, options, (holding,)),)
        core.parts.kernel.cluster.ring = HashRing(
            replace(core.topology, epoch=core.topology.epoch + 1, buckets=catalog)
        )
        self.store(core.topology.to_json(), rows.TOPOLOGY, at)

    def purge(self, at):
        self.monitors.cleaning(self.nodes[at], storage_key_of(SHARED_KEY))
        self.store(None, SHARED_ROW, at, sync=False)
        self.monitors.stepping(self.nodes[at], [])

    def recreate(self, at):
        self.define(at, 1)
        self.purge(at)
        self.store(cbor2.dumps([1, 0]), emptied_row(STEADY_BUCKET), at, sync=False)


def test_a_dot_names_one_operation_in_each_generation():
    stage = BucketStage()
    stage.store(VALUE, SHARED_ROW)
    stage.recreate("eu-1")
    stage.store(act(EMPTY, (A, 1), "put", b"\x09"), SHARED_ROW)
    stage.recreate("us-1")
    with violates("unique-dots"):
        stage.store(VALUE, SHARED_ROW, "us-1")


def test_only_entries_of_its_own_generation_concern_a_collected_tombstone():
    stage = BucketStage()
    stage.recreate("eu-1")
    stage.store(VALUE, SHARED_ROW, "us-1")
    stage.store(TOMBSTONE, SHARED_ROW)
    stage.store(None, SHARED_ROW)
    stage.recreate("us-1")
    with violates("no-resurrection"):
        stage.store(VALUE, SHARED_ROW, "us-1")


def test_an_entry_of_a_dropped_generation_makes_no_answer_durable():
    stage = BucketStage()
    stage.store(VALUE, SHARED_ROW)
    stage.recreate("eu-1")
    stage.store(VALUE, SHARED_ROW, sync=False)
    read = Received("eu-2", stage.node.core.topology.epoch, [ReadReplica(1, SHARED_KEY)])
    answer = {"eu-2": [ReplicaEntry(1, VALUE.to_bytes())]}
    with violates("durability"):
        stage.step(read, sends=answer)
    stage.node.disk.sync()
    stage.step(read, sends=answer)


def test_a_bucket_is_purged_only_after_it_has_left_and_another_data_center_has_its_entries():
    stage = BucketStage()
    stage.store(VALUE, SHARED_ROW)
    with violates("handover"):
        stage.purge("eu-1")
    stage.define("eu-1", 0, NONE)
    with violates("handover"):
        stage.purge("eu-1")
    stage.store(VALUE, SHARED_ROW, "us-1")
    stage.purge("eu-1")
    with violates("placement"):
        stage.store(VALUE, SHARED_ROW)


def test_two_data_centers_may_not_purge_an_entry_in_favor_of_each_other():
    stage = BucketStage()
    for name in stage.nodes:
        stage.store(VALUE, SHARED_ROW, name)
    stage.define("eu-1", 0, NONE)
    stage.purge("eu-1")
    stage.define("us-1", 0, NONE)
    with violates("handover"):
        stage.purge("us-1")


@pytest.mark.parametrize(
    ("role", "operation", "is_owed"), [(DRAINING, "clear", False), (DRAINING, "delete", True), (SERVING, "clear", True)]
)
def test_a_move_may_leave_behind_only_the_upkeep_of_a_draining_data_center(role, operation, is_owed):
    stage = BucketStage()
    stage.store(VALUE, SHARED_ROW, "us-1")
    stage.store(TOMBSTONE, SHARED_ROW)
    stage.define("eu-1", 0, role)
    made = MadeOperation(Event(Dot(A, 2), TIMESTAMP), TIMESTAMP, VALUE, operation, [], None, 0)
    stage.monitors.made(stage.node, stage.node.core.parts.keys.from_peer(SHARED_KEY), made)
    stage.define("eu-1", 0, NONE)
    with violates("handover") if is_owed else nullcontext():
        stage.purge("eu-1")


@pytest.mark.parametrize(
    ("roles", "writer", "copies"),
    [([DRAINING], "us-1", 1), ([DRAINING], "eu-2", 2), ([SERVING], "us-1", 2), ([DRAINING, SERVING], "us-1", 2)],
)
def test_only_a_foreign_write_that_was_never_served_needs_no_majority_elsewhere(roles, writer, copies):
    stage, value = BucketStage(nodes=3), act(EMPTY, (actor_name(writer, 1), 1), "put", b"\x09")
    stage.define("eu-1", 0, roles[0])
    stage.store(value, SHARED_ROW)
    for role in (*roles[1:], NONE):
        stage.define("eu-1", 0, role)
    for number in range(1, copies + 1):
        with violates("handover"):
            stage.purge("eu-1")
        stage.store(value, SHARED_ROW, f"us-{number}")
    stage.purge("eu-1")


def test_an_intent_in_the_cloud_of_a_partial_entry_is_no_dot():
    part = cbor2.dumps([1, "register", [], [], ["!eu-1.a", 2, "eu-1.a", 2], []])
    assert parse(part).cloud == {("eu-1.a", 2)}
