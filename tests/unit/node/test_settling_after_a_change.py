"""An offer that is settled after its bucket has changed goes to the replicas that the key has by then."""

from crdtkv.ids import identity_of
from crdtkv.wire.client_messages import MutateRequest
from crdtkv.wire.compat.attempts import attempt_id
from crdtkv.wire.node_messages import OffersSettled
from tests.unit.node.bucket_world import BUCKET, EU, BucketWorld
from tests.unit.node.several_nodes import is_write

KEY = identity_of(BUCKET, "register", "k")


def test_a_former_replica_does_not_store_the_entry_that_settles_its_offer():
    world = BucketWorld()
    world.change("create", datacenters=["eu"])
    world.complete()
    parts = world.cores[EU[0]].parts
    home, _, former = parts.kernel.cluster.replicas(parts.keys.from_peer(KEY).shard)
    world.loses = lambda _, __, message: is_write(message) or isinstance(message, OffersSettled)
    attempt = attempt_id(b"o" * 16, 1, 0)
    world.request(former, MutateRequest(0, KEY, "put", [b"\x01"], None, 0, "LOCAL_QUORUM", 1000, None, attempt))
    world.loses = lambda _, __, message: isinstance(message, OffersSettled)
    world.change("alter", replication_factor=1)
    world.complete()
    assert world.put("k", at=home)
    counters = world.cores[former].stats.counters
    assert not counters.get("offers_abandoned")
    world.loses = lambda *_: False
    world.settle(5)
    assert counters["offers_abandoned"] == 1
    assert world.holders("k") == [home]
    assert not counters.get("entries_released")
