"""Nodes are upgraded, rolled back and upgraded again, one at a time, while clients of both releases write."""

import asyncio
import contextlib
import json
import re
import subprocess
from itertools import zip_longest

import pytest

import crdtkv
from crdtkv.version import CLUSTER_VERSION
from tests.integration.waiting import eventually

from .mixed_cluster import DATACENTERS, NODES
from .releases import CURRENT, HANG_S, PROGRAMS, ROLLING


class Load:
    """The `steady_load` program on the client of one release."""

    def __init__(self, cluster, release, name, is_conditional):
        self._cluster, self._name = cluster, name
        self._output = cluster.directory / f"{name}.rounds"
        command = release.python(PROGRAMS / "steady_load.py", name, *["conditional"] * is_conditional)
        with self._output.open("w") as output:
            self._process = subprocess.Popen(command, cwd=cluster.directory, stdin=subprocess.PIPE, stdout=output)

    def close(self):
        self._process.kill()
        self._process.wait()

    async def _rounds(self):
        assert not self._process.poll(), f"a request of the {self._name} client failed"
        return self._output.read_text().count("\n")

    async def progress(self):
        goal = await self._rounds() + 5
        await eventually(self._rounds, lambda rounds: rounds >= goal)

    async def finish(self):
        await asyncio.to_thread(self._process.communicate, timeout=HANG_S)

    async def assert_applied_exactly_once(self):
        rounds, name = range(await self._rounds()), self._name
        for datacenter in DATACENTERS:
            async with crdtkv.connect(self._cluster.config, datacenter=datacenter, failover=False) as kv:
                bucket = kv.bucket("load")
                assert sorted([entry.value async for _, entry in bucket.scan(f"{name}:")]) == [*rounds]
                assert await bucket.set(name).members() == {*rounds}
                assert await bucket.counter(name).value() == len(rounds)


@pytest.mark.parametrize("version", ROLLING)
async def test_no_request_fails_during_an_upgrade_and_a_rollback(cluster, releases, version):
    old, is_conditional = releases[version], version != "0.2.0"
    await cluster.start(old, *NODES)
    with (
        contextlib.closing(Load(cluster, old, "old", is_conditional)) as one,
        contextlib.closing(Load(cluster, CURRENT, "new", is_conditional)) as two,
    ):

        async def roll(release, *names):
            """Restart one node of each data center at a time."""
            for turn in zip_longest(*([name for name in names if name in nodes] for nodes in DATACENTERS.values())):
                await asyncio.gather(one.progress(), two.progress())
                await cluster.start(release, *filter(None, turn))

        await cluster.program(CURRENT, "every_type", "write,touch:before")
        await roll(CURRENT, "eu-1", "eu-2")
        await cluster.program(old, "every_type", "write,touch:mixed")
        assert f"eu-3 ({version}), us-1 ({version})" in await cluster.cli(CURRENT, "upgrade", exit_code=2)
        await roll(CURRENT, "eu-3", "us-1")
        await cluster.program(CURRENT, "every_type", "write,touch:after")

        await roll(old, *NODES)
        await cluster.program(old, "every_type", "check:before", "check:mixed", "check:after")
        await cluster.program(CURRENT, "every_type", "check,resume:before")

        await roll(CURRENT, *reversed(NODES))
        await cluster.cli(CURRENT, "upgrade")
        for load in (one, two):
            await load.progress()
            await load.finish()
    assert {node["cluster_version"] for node in (await cluster.statuses()).values()} == {CLUSTER_VERSION}

    await cluster.nodes["eu-2"].stop()
    refusal = await cluster.cli(old, "node", "eu-2", "--data", "eu-2", "--insecure", exit_code=2)
    assert re.search(f"the cluster (has|is at) version {CLUSTER_VERSION}", refusal)
    await cluster.start(CURRENT, "eu-2")

    await cluster.converged()
    await cluster.program(old, "every_type", "check,remote,resume:mixed", "check,remote,resume:after")
    for load in (one, two):
        await load.assert_applied_exactly_once()
    assert not any(node["counters"].get("junk_messages") for node in (await cluster.statuses()).values())


async def test_an_old_client_and_cli_read_lww_fields_that_were_written_before_and_after_the_upgrade(cluster, releases):
    old = releases["0.2.0"]
    await cluster.start(old, *NODES)
    await cluster.program(old, "lww_fields", "before")
    for name in NODES:
        await cluster.start(CURRENT, name)
    await cluster.cli(CURRENT, "upgrade")
    await cluster.program(old, "lww_fields", "after", "before")
    await cluster.converged()
    assert "after" in await cluster.cli(old, "inspect", "lww fields", "--type", "map")


async def test_both_releases_manage_buckets_before_and_after_one_has_a_grace_period(cluster, releases):
    old, hourly = releases["0.4.0"], ("bucket", "alter", "early", "--gc-grace", "3600")
    await cluster.start(old, *NODES)
    await cluster.cli(CURRENT, "bucket", "create", "early")
    assert "requires cluster version 5" in await cluster.cli(CURRENT, *hourly, exit_code=2)
    for name in NODES:
        await cluster.start(CURRENT, name)
    await cluster.cli(CURRENT, "upgrade")
    await cluster.cli(CURRENT, *hourly)
    await cluster.cli(old, "bucket", "create", "late")
    await cluster.cli(old, "bucket", "alter", "early", "--ttl", "60")
    await cluster.cli(old, "put", "key", "1", "--bucket", "early")
    assert "3600 s" in await cluster.cli(CURRENT, "bucket", "list")
    unset = json.loads(await cluster.cli(CURRENT, "bucket", "alter", "early", "--gc-grace", "0", "--json"))
    assert (unset["gc_grace_s"], unset["ttl_s"]) == (None, 60)
