"""The keys, bytes and requests that nodes report by bucket, and the metrics made of them."""

import pytest

from crdtkv.admin.bucket_usage import Usage, usage_between
from crdtkv.admin.metrics import exposition
from crdtkv.admin.node_status import parsed
from crdtkv.encoding import cbor
from crdtkv.errors import StorageError
from crdtkv.ids import identity_of, identity_prefix
from crdtkv.server import bucket_figures
from crdtkv.server.bucket_figures import BucketFigures
from crdtkv.wire.client_messages import GetRequest, QueryRequest, ScanRequest
from crdtkv.wire.conditional_messages import GET, PUT, WITHDRAW, ConditionalRequest
from tests.unit.node.bucket_world import BUCKET, BucketWorld
from tests.unit.node.several_nodes import Cluster, config

VALUE = cbor.encode_value("v")


@pytest.fixture(autouse=True)
def without_rests(monkeypatch):
    monkeypatch.setattr(bucket_figures, "REST_FACTOR", 0)


def cart(name, type_tag="register"):
    return identity_of("carts", type_tag, str(name))


async def estimated(cluster, node):
    figures = BucketFigures(cluster.cores[node], cluster.stores[node])
    cluster.cores[node].host_status = lambda: {"bucket_figures": figures.snapshot()}
    await figures.estimate_all()
    return figures


def test_each_key_counts_for_its_own_bucket_and_malformed_requests_for_none():
    traffic = Cluster(config(1, buckets={"cart": {}, "carts": {}})).cores["eu-1"].parts.traffic
    other, unknown = identity_of("cart", "register", "k"), identity_of("nobody", "register", "k")
    traffic.asked(GetRequest(1, [other, cart(1), unknown, 7, b"", b"\0", cart(2)], "ONE", 1000))
    traffic.asked(QueryRequest(1, cart(1), [], "ONE", 1000))
    for prefixes in ([identity_prefix("carts", "set")], [], [None]):
        traffic.asked(ScanRequest(1, 0, prefixes, b"", 10, "ONE", 1000))
    for operation in (GET, PUT, WITHDRAW):
        traffic.asked(ConditionalRequest(1, cart(1), operation, None, [], 0, 1000, None, False, b"", 1, 0))
    counts = {name: (one["reads"], one["writes"]) for name, one in traffic.snapshot().items()}
    assert counts == {"cart": (1, 0), "carts": (5, 1), "default": (0, 0)}


async def test_replicas_and_forwarding_do_not_multiply_keys_or_requests():
    cluster = Cluster(config(3, partitions=4, buckets={"carts": {"replication_factor": 2}}))
    for number in range(20):
        cluster.mutate("put", VALUE, key=cart(number), at="eu-1")
    now = {
        node: {"uptime_s": 10, "bucket_figures": (await estimated(cluster, node)).snapshot()} for node in cluster.names
    }
    before = {node: {"uptime_s": 0} for node in cluster.names}
    size = sum(len(cluster.stored(cluster.holders(cart(number))[0], cart(number))) for number in range(20))
    assert usage_between(parsed(before), parsed(now))["carts", 0] == Usage(20, size, 0, 2)


async def test_deleted_and_expired_keys_take_space_but_are_no_keys():
    cluster = Cluster(config(1, buckets={"carts": {}}))
    cluster.mutate("put", VALUE, key=cart("expiring"), ttl_ms=1000)
    cluster.mutate("put", VALUE, key=cart("deleted"))
    cluster.mutate("delete", key=cart("deleted"), seen=cluster.read(cart("deleted")).context)
    for number in range(8):  # patches
        cluster.mutate("add", cbor.encode_value(str(number) * 600), key=cart("large", "set"))
    size = sum(len(cluster.stored("eu-1", key)) for key in (cart("expiring"), cart("deleted"), cart("large", "set")))
    figures = await estimated(cluster, "eu-1")
    assert (figures.snapshot()["carts"]["keys"], figures.snapshot()["carts"]["bytes"]) == (2, size)
    cluster.run(2)
    await figures.estimate_all()
    assert figures.snapshot()["carts"]["keys"] == 1


async def test_a_failed_read_is_logged_once_and_leaves_no_estimate(monkeypatch, caplog):
    def fail(*_):
        raise StorageError("the disk is gone")

    cluster = Cluster(config(1))
    figures = await estimated(cluster, "eu-1")
    assert figures.snapshot()["default"]["keys"] == 0
    monkeypatch.setattr(cluster.stores["eu-1"], "get", fail)
    for _ in range(2):
        await figures.estimate_all()
    assert "keys" not in figures.snapshot()["default"]
    assert caplog.messages == ["the size of bucket default cannot be estimated: the disk is gone"]


@pytest.mark.long
async def test_the_metrics_of_a_dropped_bucket_go_and_its_successor_begins_at_zero():
    def metrics(node="eu-1"):
        lines = exposition(world.cores[node], []).decode().replace(f'{{bucket="{BUCKET}"}}', " is").splitlines()
        return {line.split()[0]: float(line.split()[2]) for line in lines if line.split()[1] == "is"}

    world = BucketWorld(buckets={BUCKET: {}})
    for node in ("eu-1", "eu-2"):
        assert world.put("old", at=node)
        figures = await estimated(world, node)
        assert metrics(node)["crdtkv_bucket_keys"] == metrics(node)["crdtkv_bucket_writes_total"] == 1
    world.cores["eu-2"].host_status = dict  # nothing looks at its figures until the bucket is back
    assert world.change("drop") is None
    world.complete()
    assert metrics() == {}
    assert world.change("create") is None
    world.complete()
    world.cores["eu-2"].host_status = lambda: {"bucket_figures": figures.snapshot()}
    for node in ("eu-1", "eu-2"):
        assert metrics(node) == {"crdtkv_bucket_reads_total": 0, "crdtkv_bucket_writes_total": 0}
    await figures.estimate_all()
    assert metrics("eu-2")["crdtkv_bucket_keys"] == 0


@pytest.mark.long
async def test_a_data_center_reports_no_size_of_a_bucket_that_it_does_not_store():
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["us"]}})
    assert world.put("k", at="eu-1")
    assert (await estimated(world, "eu-1")).snapshot()[BUCKET] == {"generation": 0, "reads": 0, "writes": 1}
