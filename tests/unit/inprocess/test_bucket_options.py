"""The options of `embedded(buckets=…)`."""

import pytest

import crdtkv


async def test_options_apply_to_new_and_existing_buckets(tmp_path):
    for ttl_s in (1800, 600):
        buckets = {"b": {"ttl_s": ttl_s, "datacenters": ["eu"]}, "default": {"ttl_s": ttl_s}}
        async with crdtkv.embedded(tmp_path, buckets=buckets) as kv:
            for bucket in (kv, kv.bucket("b")):
                await bucket.put("k", 1)
                assert ttl_s - 60 < await bucket.ttl("k") <= ttl_s + 1


@pytest.mark.parametrize("options", [{"ttl": 1}, {"ttl_s": -1}, 7])
async def test_a_wrong_option_is_refused(options):
    with pytest.raises(crdtkv.InvalidRequest):
        await crdtkv.embedded(buckets={"b": options})
