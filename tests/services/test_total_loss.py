"""The drill: two data centers are destroyed, and one command rebuilds them from S3."""

import asyncio
import json
import shutil
from functools import partial
from pathlib import Path

import pytest

import crdtkv
from crdtkv.config.loader import load
from crdtkv.config.model import BucketConfig, ClusterConfig
from crdtkv.crdt.registry import TYPES
from crdtkv.ids import identity_of
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from tests.integration import program
from tests.integration.conftest import DATACENTERS
from tests.integration.test_cli_moving import fill
from tests.integration.waiting import eventually

from .seaweedfs import BUCKET
from .test_backup_s3 import server, stopped_server, succeeded  # noqa: F401

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(not shutil.which("weed"), reason="SeaweedFS is not installed: run `.ci/run tools`"),
]
PLACE = f"s3://{BUCKET}/drill"
CREATED = {
    "plain": {},
    "patients": {"datacenters": ["eu"], "elsewhere": "refuse"},
    "orders": {"datacenters": ["us"], "replication_factor": 1},
    "sessions": {"ttl_s": 86_400, "consistency": "ONE", "gc_grace_s": 3600},
    "locks": {"conditional_datacenter": "us"},
    "recreated": {},
    "moved": {},
}


def two_datacenters(nodes: int, prefix: str = "", **buckets: BucketConfig) -> ClusterConfig:
    config = load(DATACENTERS)
    datacenters = {
        name: one.model_copy(
            update={
                "nodes": [node.model_copy(update={"name": prefix + node.name}) for node in one.nodes[:nodes]],
                "replication_factor": nodes,
            }
        )
        for name, one in config.datacenters.items()
    }
    return on_free_ports(config.model_copy(update={"datacenters": datacenters, "buckets": buckets, "partitions": 16}))


async def exports(cluster: LocalCluster) -> dict[str, object]:
    """Return the options of each bucket, and its records in each data center that serves it."""
    async with crdtkv.connect(cluster.config) as kv:
        buckets = await kv.describe_buckets()
    calls = {f"{one.name} in {dc}": ["export", "-b", one.name, "--dc", dc] for one in buckets for dc in one.served_by}
    found: dict[str, object] = {one.name: one.options for one in buckets}
    for name, lines in (await program.run_all(calls, cluster.directory)).items():
        assert lines.code == 0, lines.err
        found[name] = sorted(lines.out.split("\n")[:-1])
    return found


async def populate(cluster: LocalCluster) -> None:
    connect = partial(crdtkv.connect, cluster.config, timeout=30, consistency="EACH_QUORUM")
    async with connect(datacenter="eu") as eu, connect(datacenter="us") as us:
        for name, options in {**CREATED, "empty": {}, "dropped": {}}.items():
            await eu.create_bucket(name, **options)
        for name in ("recreated", "dropped"):
            await eu.bucket(name).put("before the drop", 1)
            await eu.drop_bucket(name)
        await eu.create_bucket("recreated")
        await eu.alter_bucket("moved", datacenters=["us"])
        await eu.alter_bucket("default", datacenters=["eu"], conditional_datacenter="paused")
        for kv in (eu, us):
            await eventually(kv.describe_buckets, lambda buckets: not any(one.pending for one in buckets))
        await eu.alter_bucket("default", conditional_datacenter="eu")
        for kv in (eu, us):
            await eventually(kv.describe_buckets, lambda buckets: not any(one.pending for one in buckets))
    async with connect(datacenter="eu") as eu, connect(datacenter="us") as us:
        for name in ("default", "filed", *CREATED):
            bucket = (us if name in ("orders", "moved", "locks") else eu).bucket(name)
            await fill(bucket)
            await bucket.hll("trip:hll").add("ada", "bob")
            await bucket.expire("trip:int", 3600)


async def order(kv: crdtkv.Client) -> int:
    """Return the next invoice number, as an application that retries through an outage."""
    while True:
        try:
            return await kv.bucket("plain").modify("invoice", lambda last: last + 1, default=0)
        except (crdtkv.Unavailable, crdtkv.UnknownBucket):
            await asyncio.sleep(0.02)


@pytest.mark.night
async def test_one_command_rebuilds_a_cluster_of_which_only_the_backup_is_left(tmp_path: Path) -> None:
    async with LocalCluster(two_datacenters(2, filed=BucketConfig(consistency="ONE")), tmp_path / "old") as old:
        await succeeded("create", "--to", PLACE, cwd=old.directory)
        await populate(old)
        before = await exports(old)
        assert {json.loads(line).get("type", "register") for line in before["plain in us"]} == set(TYPES)
        async with crdtkv.connect(old.config) as kv:
            await kv.bucket("plain").put_if_absent("invoice", 700)
        await succeeded("create", "--to", PLACE, cwd=old.directory)
    shutil.rmtree(tmp_path / "old")

    options = {name: one for name, one in before.items() if " in " not in name}
    assert (await succeeded("list", "--from", PLACE, cwd=tmp_path))[-1]["buckets"] == options
    assert (await succeeded("verify", PLACE, "--name", "latest", cwd=tmp_path))["buckets"] == options
    waiting = two_datacenters(1, prefix="new-").model_copy(update={"await_restore": True})
    async with LocalCluster(waiting, tmp_path / "new") as new:
        async with crdtkv.connect(new.config, timeout=30) as eu, crdtkv.connect(new.config, datacenter="us") as us:
            async with asyncio.timeout(120), asyncio.TaskGroup() as group:
                ordered = group.create_task(order(eu))
                await succeeded("restore", PLACE, "--name", "latest", cwd=new.directory)
            assert ordered.result() == 701
            await eu.bucket("plain").delete("invoice", consistency="EACH_QUORUM")
        assert await exports(new) == before
        async with crdtkv.connect(new.config, datacenter="us") as us:
            for name in ("patients", "default"):
                held = await us.inspect(identity_of(name, "register", "trip:int"))
                assert [one.encoded for one in held.values()] == [None]
        again = await succeeded("restore", PLACE, "--name", "latest", cwd=new.directory)
        assert (again["written"], again["superseded"]) == (0, 1), "the invoice"
