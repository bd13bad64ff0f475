"""Peers expose a disk that went back in time, and shards without an intact replica are not served."""

from dataclasses import replace
from random import Random

import pytest

from crdtkv.config import model
from crdtkv.errors import DamagedStore
from crdtkv.ids import identity_of
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.enrollment.continuity import WAIT_S
from crdtkv.node.kernel.events import PeerUp, PositionRecorded, Received, TopologyChanged
from crdtkv.ring.changes import reweighted
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.client_messages import DatacenterRequest, GetRequest
from crdtkv.wire.node_messages import PositionNotice, PositionRemembered, ReadReplica, Refusal
from tests.unit.node.several_nodes import CLIENT, GRACE_S, KEY, Ring
from tests.unit.node.test_power_loss import copy_of
from tests.unit.node.two_datacenters import NAMES, World

SEATS = identity_of("default", "bcounter", "seats")


class Witnesses(Ring):
    def start(self, name, incarnation=0):
        self.starts[name] += 1
        run = self.starts[name]
        settings = NodeSettings(self.config, "eu", name, self.topology, incarnation or int(name[-1]), run, run=run)
        self.boot(settings, Random(f"{name} {run}"))
        for other in [other for other in self.cores if other != name]:
            self.handle(other, PeerUp(name))
            self.handle(name, PeerUp(other))

    def reboot(self, name, store):
        """Start a node on a machine that knows nothing of its last run."""
        self.stop(name)
        store.put(rows.POWER_LOSS, rows.IS_NEW)
        self.stores[name] = store
        self.start(name)

    def wipe(self, *names):
        for name in names:
            self.stop(name)
        for name in names:
            self.stores[name] = MemoryStore()
            self.start(name, 100 + int(name[-1]))

    def standing(self, name):
        return self.cores[name].status()["standing"]

    def read_error(self, at, level):
        self.handle(at, Received(CLIENT, 0, [GetRequest(1, [KEY], level, 1000)]))
        return self.answers.pop().code


def after_a_snapshot():
    """Return a cluster, and a snapshot of eu-1 that lacks a write which only eu-1 and eu-2 have."""
    cluster = Witnesses(3)
    cluster.mutate("put", b"old", at="eu-1")
    snapshot = copy_of(cluster.stores["eu-1"])
    cluster.stop("eu-3")
    cluster.mutate("put", b"new", at="eu-1", level="LOCAL_QUORUM")
    cluster.run(0.25)
    return cluster, snapshot


def test_a_restored_node_counts_in_no_quorum_until_it_has_caught_up():
    cluster, snapshot = after_a_snapshot()
    written = cluster.stored("eu-2")
    cluster.reboot("eu-1", snapshot)
    assert cluster.counted("incarnations_renewed") == 1
    cluster.stop("eu-2")
    cluster.start("eu-3")
    cluster.run(WAIT_S + 1)
    assert cluster.read_error("eu-3", "LOCAL_QUORUM") == "unavailable"
    cluster.start("eu-2")
    cluster.run(5)
    assert (cluster.standing("eu-1"), cluster.stored("eu-1")) == ("member", written)


def test_the_evidence_outlasts_restarts_of_both_nodes_and_later_commits():
    cluster, snapshot = after_a_snapshot()
    cluster.stop("eu-2")
    cluster.reboot("eu-1", snapshot)
    assert cluster.standing("eu-1") == "quarantined"
    cluster.now_s += 3  # a slow start does not use up the wait
    cluster.run(WAIT_S - 0.5)
    assert cluster.standing("eu-1") == "quarantined"
    cluster.run(1)
    for _ in range(30):
        cluster.mutate("put", b"later", at="eu-1", level="ONE")
    cluster.reboot("eu-1", snapshot)
    cluster.start("eu-2")
    assert cluster.counted("incarnations_renewed") == 1


def test_the_topology_bucket_is_a_witness_when_nats_returns():
    cluster, snapshot = after_a_snapshot()
    recorded = cluster.stores["eu-1"].get(rows.POSITION)
    cluster.stop("eu-2")
    cluster.reboot("eu-1", snapshot)
    cluster.run(WAIT_S + 1)
    cluster.handle("eu-1", PositionRecorded(recorded))
    assert cluster.standing("eu-1") == "learner"


def test_a_snapshot_from_before_version_6_that_could_resurrect_deleted_keys_is_given_up():
    cluster, snapshot = after_a_snapshot()
    cluster.topology = replace(cluster.topology, cluster_version=5)
    snapshot.delete(rows.WHOLE_COPIES)
    snapshot.commit()
    cluster.run(GRACE_S)
    cluster.stop("eu-2")
    for _ in range(2):  # a run without witnesses must not make it look recent
        cluster.reboot("eu-1", snapshot)
        cluster.run(WAIT_S + 2)
    with pytest.raises(DamagedStore, match="gc_grace_s"):
        cluster.start("eu-2")


def test_rights_are_not_spent_again_even_if_the_snapshot_is_a_moment_old():
    cluster = Witnesses(3)
    cluster.mutate("increment", 1, at="eu-1", key=SEATS)
    cluster.stop("eu-3")
    snapshot = copy_of(cluster.stores["eu-1"])
    cluster.mutate("decrement", 1, at="eu-1", key=SEATS, level="LOCAL_QUORUM")
    cluster.stop("eu-2")
    cluster.reboot("eu-1", snapshot)
    cluster.start("eu-3")
    cluster.run(WAIT_S + 1)
    assert cluster.try_to_mutate("decrement", 1, at="eu-1", key=SEATS, level="LOCAL_QUORUM").code == "unavailable"
    cluster.topology = reweighted(cluster.topology, {}, absent=["eu-2"])  # a node that is taken over may return
    cluster.handle("eu-1", TopologyChanged(cluster.topology))
    assert cluster.cores["eu-1"].status()["unconfirmed_by"] == ["eu-2"]
    cluster.start("eu-2")
    assert cluster.counted("incarnations_renewed") == 1


def test_a_current_disk_keeps_its_incarnation_and_its_rights():
    cluster = Witnesses(3)
    cluster.mutate("increment", 1, at="eu-1", key=SEATS)
    cluster.stop("eu-2")  # it remembers a run that is several starts old when it returns
    for _ in range(3):
        cluster.reboot("eu-1", cluster.stores["eu-1"])
    cluster.start("eu-2")
    cluster.mutate("decrement", 1, at="eu-1", key=SEATS)
    assert cluster.counted("incarnations_renewed") == 0


def test_an_incarnation_that_was_replaced_does_not_return():
    cluster = Witnesses(3)
    old = cluster.stores["eu-1"]
    cluster.wipe("eu-1")
    cluster.run(5)
    cluster.reboot("eu-1", old)
    assert cluster.cores["eu-1"].parts.replica.incarnation not in (1, 101)


def test_stored_positions_cause_no_further_announcements():
    cluster = Witnesses(3)
    before = cluster.stores["eu-1"].get(rows.POSITION)
    cluster.handle("eu-1", Received("eu-2", cluster.topology.epoch, [PositionNotice(bytes(24))]))
    assert cluster.stores["eu-1"].get(rows.position_row("eu-2")) == bytes(24)
    assert cluster.stores["eu-1"].get(rows.POSITION) == before


def test_positions_wait_for_the_cluster_version(monkeypatch):
    monkeypatch.setattr(model, "CLUSTER_VERSION", 2)
    cluster, _ = after_a_snapshot()
    assert not [sent for *_, sent in cluster.sent if isinstance(sent, PositionNotice | PositionRemembered)]


@pytest.mark.parametrize("nodes", [1, 3, 5])
def test_a_shard_without_an_intact_replica_fails_requests_until_the_loss_is_accepted(nodes):
    cluster = Witnesses(nodes)
    cluster.mutate("put", b"value")
    homes = cluster.homes
    cluster.wipe(*homes)
    cluster.run(15)
    for name in cluster.names:
        for level in ("ANY", "ONE", "SLOPPY_QUORUM", "LOCAL_QUORUM"):
            assert cluster.read_error(name, level) == "unavailable"
        assert cluster.cores[name].status()["lost_shards"] == (name in homes)
    cluster.cores[homes[0]].parts.enrollment.lost.accept()
    cluster.run(5)
    assert cluster.read() is None


def test_one_intact_replica_needs_no_operator():
    cluster = Witnesses(3)
    cluster.mutate("put", b"value")
    before = cluster.read()
    cluster.wipe("eu-1", "eu-2")
    cluster.run(10)
    assert cluster.read() == before


@pytest.mark.parametrize(("wiped", "standing"), [(NAMES[:3], "member"), (NAMES, "learner")])
def test_only_an_intact_data_center_can_supply_lost_shards(wiped, standing):
    world = World(repair={"interval_s": 1})
    for name in wiped:
        world.lose_disk(name)
    for name in wiped:
        world.start(name)
    world.settle(15)
    assert {core.status()["standing"] for core in world.cores.values()} == {standing}


def test_a_replica_that_waits_for_another_data_center_answers_no_read_of_a_peer():
    world = World()
    world.expect(1)
    world.is_cut = True
    world.step("eu-1", Received(CLIENT, 0, [DatacenterRequest(1, "fill", "", "", None)]))
    world.step("eu-1", Received("eu-2", world.cores["eu-1"].topology.epoch, [ReadReplica(7, KEY)]))
    world.flow()
    assert ("eu-1", "eu-2", Refusal(7, "quarantined", [])) in world.sent
