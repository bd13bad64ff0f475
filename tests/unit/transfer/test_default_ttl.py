"""A record without an expiry gets the bucket's default, whatever expiry an earlier import has given its key."""

import time

import pytest

import crdtkv
from crdtkv.transfer.record_writer import write_record
from crdtkv.transfer.records import CUTOFF

RECORDS = {
    "register": {"value": "v"},
    "set": {"members": [{"value": "a"}]},
    "map": {"fields": [{"field": "f", "value": "v"}]},
}


@pytest.mark.crdtkv(buckets={"t": {"ttl_s": 1000}})
@pytest.mark.parametrize("type_tag", RECORDS)
async def test_a_key_that_has_become_permanent_in_its_source(crdtkv_store, type_tag):
    record = {"key": "k", "type": type_tag, **RECORDS[type_tag]}
    async with crdtkv.connect(crdtkv_store.url()) as kv:
        bucket = kv.bucket("t")
        await write_record(bucket, {**record, CUTOFF: time.time() + 200}, 1000)
        assert [await write_record(bucket, record, 1000) for _ in range(2)] == ["written", "unchanged"]
        assert 900 < await bucket.of_type(type_tag, "k").ttl() <= 1000
