"""`gc_grace_s` as an option of a bucket."""

import math
from dataclasses import replace

import pytest

import crdtkv
from crdtkv.config import model
from crdtkv.config.buckets import altered, created, in_force_over
from crdtkv.config.loader import example, parse
from crdtkv.ring.catalog import OPTIONS, catalog_from, fields_of_catalog
from crdtkv.ring.moves import merged
from tests.unit.inprocess.collecting import HOUR_S, collect, hourly_cluster, tombstones_in

HOURLY = model.BucketConfig(gc_grace_s=HOUR_S)


def test_each_bucket_is_collected_after_the_grace_period_that_it_has_now():
    with hourly_cluster() as cluster:
        kv = cluster.connect()
        kv.create_bucket("long", gc_grace_s=30 * 86_400)
        for name in ("default", "kept", "long"):
            kv.bucket(name).put("key", 1, ttl=1)
        collect(cluster, left=2)
        cluster.advance(11 * 86_400)
        collect(cluster, left=1)
        assert (tombstones_in(kv), [*kv.status()["eu-1"]["tombstones"]["horizons_ms"]]) == (1, ["default", "kept"])
        assert kv.alter_bucket("long", gc_grace_s=None).gc_grace_s is None
        collect(cluster)


async def test_an_embedded_store_keeps_a_grace_period_and_refuses_a_wrong_one(tmp_path):
    async with crdtkv.embedded(tmp_path) as kv:
        await kv.alter_bucket("default", gc_grace_s=900)
        for wrong in (899, 0, -1, math.inf, math.nan, 1e300, True, "soon"):
            with pytest.raises(crdtkv.InvalidRequest, match="gc_grace_s must"):
                await kv.alter_bucket("default", gc_grace_s=wrong)
    async with crdtkv.embedded(tmp_path) as kv:
        assert (await kv.alter_bucket("default", ttl_s=5)).options["gc_grace_s"] == 900


def test_before_the_upgrade_no_change_loses_a_grace_period(monkeypatch):
    monkeypatch.setattr(model, "CLUSTER_VERSION", 4)
    with hourly_cluster() as cluster:
        kv = cluster.connect()
        assert sorted(kv.create_bucket("plain").options) == [*OPTIONS]
        for name, options in (("plain", {"gc_grace_s": 900}), ("default", {"ttl_s": 5})):
            with pytest.raises(crdtkv.InvalidRequest, match="requires cluster version 5"):
                kv.alter_bucket(name, **options)


def test_a_data_center_takes_a_grace_period_into_its_catalog_only_after_its_upgrade():
    catalog = (created((), {}, "one", HOURLY, ["eu"]),)
    assert sorted(fields_of_catalog(catalog)["one"]["options"]) == [*OPTIONS]
    for version, grace_s in ((4, None), (5, HOUR_S)):
        known = replace(parse(example()).first_topology("eu"), cluster_version=version)
        news = catalog_from(fields_of_catalog(catalog))
        assert in_force_over({}, merged(known, news, {}, ["eu"]).buckets)["one"].gc_grace_s == grace_s


def test_unsetting_a_grace_period_wins_against_the_definition_that_had_it():
    before = created((), {}, "one", HOURLY, ["eu"])
    after = altered((before,), "one", HOURLY, {"gc_grace_s": None}, ["eu"])
    [heard] = catalog_from(fields_of_catalog((after,)))
    assert before.joined(heard).values["gc_grace_s"] is None
