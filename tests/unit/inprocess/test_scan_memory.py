"""A scan does not hold whole partitions."""

import pytest

from crdtkv.client import scanning


@pytest.mark.crdtkv(datacenters=["eu"], nodes=1)
def test_a_partition_that_is_read_in_parts_yields_the_same_keys_in_order(crdtkv_cluster, monkeypatch):
    kv, live, held = crdtkv_cluster.connect(), scanning.live, []
    kv.put_many({f"k{number}": number for number in range(600)})
    whole = [key for key, _ in kv.scan()]
    monkeypatch.setattr(scanning, "PAGE_ROWS", 2)
    monkeypatch.setattr(scanning, "AHEAD_BYTES", 1)
    monkeypatch.setattr(scanning, "live", lambda rows, codec: held.append(len(rows)) or live(rows, codec))
    assert [key for key, _ in kv.scan()] == whole
    assert (len(whole), max(held)) == (600, 2)
