"""Expired values can be freed while a replica is down."""

import pytest

from crdtkv.client import scanning
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.errors import Unavailable
from crdtkv.storage import rows

VALUE = b"value" * 100


@pytest.mark.crdtkv(datacenters=["eu"], nodes=3)
@pytest.mark.parametrize("empty", [lambda kv: kv.truncate_bucket("default"), lambda kv: kv.delete_prefix("k")])
def test_expired_values_are_freed_and_dead_keys_are_not_deleted_again(crdtkv_cluster, monkeypatch, empty):
    def stored():
        store = crdtkv_cluster._cluster.nodes["eu-1"].disk.store
        return dict(store.scan(*rows.DATA_RANGE, 100))

    monkeypatch.setattr(scanning, "PAGE_ROWS", 2)
    crdtkv_cluster.stop_node("eu-3")
    kv = crdtkv_cluster.connect()
    kv.put("k-small", 1, ttl=60)
    small = stored()
    kv.put_many({"k-live": VALUE, "k-cut": VALUE})
    kv.expire("k-cut", 60)
    kv.put("k", VALUE, ttl=60)
    kv.lww().put("k", VALUE, ttl=60)
    kv.set("k").add(VALUE, ttl=60)
    kv.map("k").register("field").put(VALUE, ttl=60)
    kv.board("k").set(VALUE, 1, ttl=60)
    crdtkv_cluster.advance(600)
    assert sum(VALUE in entry for entry in stored().values()) == 7
    assert empty(kv) == 1
    after = stored()
    assert [row for row, entry in after.items() if VALUE in entry] == []
    assert small.items() <= after.items()
    assert (empty(kv), stored()) == (0, after)


@pytest.mark.crdtkv(datacenters=["eu"], nodes=1)
@pytest.mark.interpreted
def test_a_deletion_warns_if_it_cannot_look_for_expired_values(crdtkv_cluster, monkeypatch, caplog):
    async def unavailable(*_, **__):
        raise Unavailable(2, 1)

    kv = crdtkv_cluster.connect()
    kv.put("k", VALUE)
    monkeypatch.setattr(RequestExecutor, "range_page", unavailable)
    assert kv.delete_prefix("k") == 1
    assert "expired values may still take space" in caplog.text
