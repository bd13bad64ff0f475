"""A ring change that nodes begin by themselves waits until it fits on the disks."""

import json

from crdtkv.admin.findings import findings
from crdtkv.config.memory import MIB
from crdtkv.node.kernel.events import Received
from crdtkv.node.ownership.room_check import DUE_S, VALID_S
from crdtkv.operations.buckets import _without_room
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import RingRequest, StatusReply
from tests.unit.admin.snapshots import all_parsed
from tests.unit.node.several_nodes import CLIENT, Ring


class MeasuredRing(Ring):
    """One partition of 800 MiB on three of four nodes, whose hosts report `room_mib` and `bucket_mib`."""

    def __init__(self, room_mib):
        self.room_mib, self.bucket_mib, self.stored_mib = room_mib, {"default": 800}, {}
        super().__init__(membership={"remove_after_s": 2.0}, gossip={"interval_s": 0.5})
        self.stored_mib = dict.fromkeys(self.homes, 800)

    def boot(self, settings, *others):
        super().boot(settings, *others)
        self.cores[settings.node].host_status = lambda: {
            "figures": {
                "storage_sst_bytes": self.stored_mib.get(settings.node, 0) * MIB,
                "disk_headroom_bytes": self.room_mib * MIB,
            },
            "bucket_figures": {name: {"bytes": size * MIB, "share": 1.0} for name, size in self.bucket_mib.items()},
        }

    def weight_of(self, name):
        return self.topology.node(name).weight

    def findings(self):
        statuses = all_parsed({"eu": {name: core.status() for name, core in self.cores.items()}})
        return [one.text for one in findings(statuses) if one.area == "ring changes fit on the disks"]

    def change_bucket(self, action, name, **options):
        request = BucketRequest(1, action, name, json.dumps(options).encode(), "eu-1", self.topology.epoch)
        self.handle("eu-1", Received(CLIENT, 0, [request]))
        assert isinstance(self.answers.pop(), StatusReply)


def test_a_takeover_that_does_not_fit_is_reported_and_begins_when_there_is_room():
    ring = MeasuredRing(room_mib=999)
    absent, successor = ring.homes[0], ring.fallback
    ring.stop(absent)
    ring.run(15)
    assert not ring.phases
    [finding] = ring.findings()
    assert finding == (
        f"eu: a ring change ({absent}: weight 1 → 0, until it is up again) cannot begin, because it does not fit: "
        f"the disk of {successor} needs 1,000 MiB, and has 999 MiB. It begins once you have added or freed space"
    )
    ring.room_mib = 1000
    ring.run(VALID_S + DUE_S)
    assert (ring.weight_of(absent), ring.findings()) == (0, [])


def test_a_takeover_waits_for_the_figures_of_the_node_that_gains():
    ring = MeasuredRing(room_mib=1)
    successor = ring.fallback
    ring.loses = lambda sender, _, message: sender == successor and isinstance(message, StatusReply)
    ring.stop(ring.homes[0])
    ring.run(15)
    assert not ring.phases


def test_a_node_that_returns_needs_room_only_for_what_it_lacks():
    ring = MeasuredRing(room_mib=1000)
    absent, successor = ring.homes[0], ring.fallback
    ring.stop(absent)
    ring.run(15)
    assert ring.weight_of(absent) == 0
    ring.stored_mib |= {successor: 800, absent: 400}
    ring.room_mib = 499
    ring.start(absent)
    ring.run(10)
    assert ring.weight_of(absent) == 0
    assert f"the disk of {absent} needs 500 MiB, and has 499 MiB" in ring.findings()[0]
    ring.room_mib = 500
    ring.run(VALID_S)
    assert ring.weight_of(absent) == 1


def test_more_replicas_of_a_bucket_wait_for_room():
    ring = MeasuredRing(room_mib=249)
    ring.change_bucket("create", "carts")
    ring.change_bucket("alter", "carts", replication_factor=4)
    ring.run(3)
    assert "needs 1,000 MiB" in ring.findings()[0], "without an estimate, the bucket may be all of the data"
    ring.bucket_mib = {"default": 600, "carts": 200}
    ring.run(VALID_S)
    assert not any(ring.phases)
    assert "needs 250 MiB, and has 249 MiB" in ring.cores["eu-1"].status()["buckets"]["carts"]["pending"][-1]
    ring.room_mib = 250
    ring.run(VALID_S + DUE_S)
    assert ring.cores["eu-1"].status()["buckets"]["carts"]["pending"] == []


def test_an_operator_can_add_replicas_that_do_not_seem_to_fit():
    ring = MeasuredRing(room_mib=1)
    ring.change_bucket("create", "carts")
    ring.change_bucket("alter", "carts", replication_factor=4)
    ring.run(3)
    assert _without_room(all_parsed({"eu": {"eu-1": ring.cores["eu-1"].status()}}), "carts") == ["eu"]
    ring.handle("eu-1", Received(CLIENT, 0, [RingRequest(2, "factors")]))
    ring.run(10)
    assert ring.cores["eu-1"].status()["buckets"]["carts"]["pending"] == []
