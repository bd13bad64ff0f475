"""Restores and imports keep live keys and their expiries, whatever the clock of their machine says."""

import asyncio
import json
import sys
import time

import pytest

import crdtkv
from crdtkv.bus.tailing import Tail
from crdtkv.local.cluster import LocalCluster
from tests.integration import program
from tests.integration.waiting import eventually

from .test_backup import alone

pytestmark = pytest.mark.asyncio(loop_scope="session")

WITH_CLOCK = """
import itertools, runpy, sys, time
ahead_s, real, readings = int(sys.argv.pop(1)), time.time, itertools.count(1)
time.time = lambda: real() + ahead_s * next(readings)  # it jumps all the time
runpy.run_module("crdtkv.cli", run_name="__main__")
"""


@pytest.mark.parametrize("ahead_s", [7200, -7200])
async def test_keys_get_their_expiries_back(tmp_path, ahead_s):
    async def run(*arguments):
        process = await asyncio.create_subprocess_exec(
            sys.executable,
            "-c",
            WITH_CLOCK,
            str(ahead_s),
            *arguments,
            cwd=cluster.directory,
            stdout=asyncio.subprocess.PIPE,
        )
        out, _ = await process.communicate()
        assert process.returncode == 0
        return out

    async def lives():
        return [await kv.register(key).ttl() for key in ("short", "long")]

    place, records, leased = tmp_path / "backups", tmp_path / "records.jsonl", tmp_path / "etcd.json"
    expected = pytest.approx([3600, 36000], abs=600)
    async with LocalCluster(alone(), tmp_path / "old") as cluster, crdtkv.connect(cluster.config) as kv:
        await kv.put("short", 1, ttl=3600)
        await kv.put("long", 1, ttl=36000)
        assert (await program.run("backup", "create", "good", "--to", place, cwd=cluster.directory)).code == 0
        await run("export", records)
        assert json.loads(await run("inspect", "short", "--json"))["nodes"][0]["exists"]
    async with LocalCluster(alone(), tmp_path / "new") as cluster, crdtkv.connect(cluster.config) as kv:
        for command in (
            ("backup", "restore", place),
            ("backup", "undelete", place, "--bucket", "default", "--yes"),
            ("import", records),
        ):
            await run(*command)
            assert await lives() == expected, command
            await kv.delete_many(["short", "long"])
        versions = [("older", 36000), ("newer", 3600), ("expired", -3600)]
        lines = [{"key": "again", "value": value, "expires_at_s": time.time() + ttl_s} for value, ttl_s in versions]
        records.write_text("\n".join(map(json.dumps, lines)))
        await run("import", records)
        assert await kv.get("again") == "newer"
        leased.write_text(json.dumps({"header": {}, "kvs": [{"key": "aw==", "value": "dg==", "lease": 1}], "count": 1}))
        await run("import", leased, "--lease-ttl", "3600")
        assert await kv.register("k").ttl() == pytest.approx(3600, abs=600)


async def test_an_archive_that_is_begun_with_a_fast_clock_gets_the_messages_of_the_present(cluster, eu):
    tail, tomorrow_ms = Tail(cluster.config, "eu", ("",)), int(1000 * (time.time() + 86_400))
    await eu.put("archived with a fast clock", 1)
    try:
        await eventually(lambda: tail.read(0, tomorrow_ms), lambda read: bool(read[0]))
    finally:
        await tail.close()
