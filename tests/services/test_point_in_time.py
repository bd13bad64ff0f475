"""The drill with an archive: applications never stop, through a bad deploy, a killed archiver and the loss of all."""

import asyncio
import contextlib
import itertools
import math
import re
import shutil
import time
from datetime import UTC, datetime
from functools import partial

import pytest

import crdtkv
from crdtkv.backup.recovery import recoverable_at
from crdtkv.backup.repository import repository_at
from crdtkv.cli.cluster.backup_places import wait_for_archive
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.processes import Child, crdtkv_command
from crdtkv.wire.archive_marks import RESOLUTION_MS
from tests.integration import program
from tests.integration.waiting import eventually

from .seaweedfs import BUCKET
from .test_backup_s3 import begin, ended, server, stopped_server, succeeded  # noqa: F401
from .test_total_loss import two_datacenters

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(not shutil.which("weed"), reason="SeaweedFS is not installed: run `.ci/run tools`"),
]
PLACE = f"s3://{BUCKET}/archived"
RESOLUTION_S = RESOLUTION_MS / 1000


class Application:
    """Adds numbers to a set, and notes when each add began and when it was acknowledged."""

    def __init__(self, bucket):
        self.members = bucket.set("log")
        self.calls = {}

    async def run(self):
        for number in itertools.count():
            self.calls[number] = began_s, _ = time.time(), math.inf
            with contextlib.suppress(crdtkv.CrdtkvError):
                await self.members.add(number)
                self.calls[number] = began_s, time.time()
            await asyncio.sleep(0.1)

    async def check(self, at_s, lost_s):
        """Check a rebuilt cluster: it has all that was acknowledged, except between a time and its loss."""

        async def acknowledged_since():
            return any(lost_s < done_s < math.inf for _, done_s in self.calls.values())

        await eventually(acknowledged_since, bool)
        calls, found = {**self.calls}, set(await self.members.value(consistency="EACH_QUORUM", timeout=30))
        owed = {n for n, (_, done_s) in calls.items() if done_s < at_s - RESOLUTION_S or lost_s < done_s < math.inf}
        later = {n for n, (began_s, done_s) in calls.items() if at_s < began_s and done_s < lost_s}
        assert len(owed) > 20
        assert (owed - found, later & found) == (set(), set())


@contextlib.asynccontextmanager
async def archiving(cluster, place, log, *options):
    command = crdtkv_command("backup", "follow", place, "--config", cluster.directory / "datacenters.yaml", *options)
    archiver = Child("archiver", command, log)
    await archiver.start()
    try:
        yield archiver
    finally:
        await archiver.stop()
        print(log.read_text())


async def covered(place):
    """Wait until a time can be recovered that has all writes so far, and return it."""
    repository, wanted_s = repository_at(place, may_be_new=True), time.time() + RESOLUTION_S

    def last_s():
        wait_for_archive(repository, repository.finished(), 1 + int(1000 * wanted_s))
        found = recoverable_at(repository.destination, repository.finished())
        return max([span.last_ms / 1000 for one in found for span in one.spans], default=0)

    return await eventually(partial(asyncio.to_thread, last_s), lambda at_s: at_s >= wanted_s, 90)


def iso(at_s):
    return datetime.fromtimestamp(at_s, UTC).isoformat()


async def contents(bucket):
    return {key: entry.value async for key, entry in bucket.keys_of(None).scan("user:")}


async def undo_a_bad_deploy(cluster, archiver, eu, us):
    """Return the good data. The archiver misses the good edits at first."""
    await archiver.kill()
    await us.put_many(dict.fromkeys(("user:edited", "user:new"), "new"), consistency="EACH_QUORUM")
    await eu.delete("user:erased", consistency="EACH_QUORUM")
    await eu.counter("user:visits").increment(5, consistency="EACH_QUORUM")
    await archiver.start()
    good, good_s = await contents(eu), await covered(PLACE)
    await us.put_many(dict.fromkeys(("user:hit", "user:edited", "user:junk"), "damaged"), consistency="EACH_QUORUM")
    await us.counter("user:visits").increment(1000, consistency="EACH_QUORUM")
    await eu.delete("user:new")
    await covered(PLACE)
    options = "--bucket", "default", "--prefix", "user:", "--at", iso(good_s), "--overwrite", "--yes"
    counts = await succeeded("undelete", PLACE, *options, cwd=cluster.directory)
    assert (counts["written"], counts["overwritten"], counts["removed"]) == (1, 3, 1)
    await eventually(partial(contents, us), good.__eq__)
    return good


async def wipe_nats_behind_the_archiver(cluster, archiver, eu, us):
    await archiver.kill()
    await eu.put("unread", 1)
    await eventually(partial(us.get, "unread"), bool)
    gap_s = time.time()
    await cluster.nats["eu"].stop()
    cluster.nats["eu"].wipe()
    await cluster.nats["eu"].start()
    await archiver.start()
    await covered(PLACE)
    refused = await ended(await begin("export", PLACE, "--at", iso(gap_s), cwd=cluster.directory))
    assert (refused.code, refused.out) == (2, "")
    (later,) = re.findall(r"the stream lost messages.*nearest later time is (\S+Z)", refused.complaint)
    assert '"unread"' in (await ended(await begin("export", PLACE, "--at", later, cwd=cluster.directory))).out


@pytest.mark.night
async def test_applications_keep_what_they_were_acknowledged(server, tmp_path):  # noqa: F811
    await asyncio.to_thread(server.keep_versions)
    config = two_datacenters(1)
    async with contextlib.AsyncExitStack() as stack:
        old = await stack.enter_async_context(LocalCluster(config, tmp_path / "old"))
        connect = partial(crdtkv.connect, config, timeout=10)
        eu, us = [await stack.enter_async_context(connect(datacenter=name)) for name in ("eu", "us")]
        await eu.create_bucket("patients", datacenters=["eu"])
        await eu.create_bucket("dropped")
        await eu.bucket("dropped").put("k", 1)
        await eu.put_many(dict.fromkeys(("user:hit", "user:edited", "user:erased"), "old"), consistency="EACH_QUORUM")
        applications = [Application(eu.bucket("patients")), Application(us)]
        for one in applications:
            stack.callback(asyncio.create_task(one.run()).cancel)
        archiver = await stack.enter_async_context(archiving(old, PLACE, tmp_path / "archiver.log"))
        await covered(PLACE)
        good = await undo_a_bad_deploy(old, archiver, eu, us)
        await wipe_nats_behind_the_archiver(old, archiver, eu, us)
        await eu.drop_bucket("dropped")
        await eu.create_bucket("late", ttl_s=3600)
        await eu.bucket("late").put("k", 1)
        covered_s = await covered(PLACE)

        await asyncio.gather(*(node.kill() for node in old.nodes.values()))
        await old.stop()
        shutil.rmtree(old.directory)
        lost_s, waiting = time.time(), config.model_copy(update={"await_restore": True})
        new = await stack.enter_async_context(LocalCluster(waiting, tmp_path / "new"))
        await eventually(lambda: asyncio.sleep(0, archiver.last_words(9)), lambda log: "rolled-back disks" in log)
        restored = await ended(await begin("restore", PLACE, "--at", "latest", cwd=new.directory))
        assert restored.code == 0, restored.err
        at_s = datetime.fromisoformat(re.findall(r"the data at (\S+Z)", restored.err)[0]).timestamp()
        assert covered_s <= at_s < lost_s
        for one in applications:
            await one.check(at_s, lost_s)
        assert (await contents(us), await eu.bucket("late").get("k")) == (good, 1)
        assert {one.name: one.ttl_s for one in await eu.describe_buckets()} == {
            "default": 0,
            "patients": 0,
            "late": 3600,
        }
        await succeeded("create", "--to", PLACE, cwd=new.directory)
        await covered(PLACE)


async def test_one_data_center_is_archived_until_that_is_stopped_and_pruned(tmp_path):
    config, place = two_datacenters(1), str(tmp_path / "backups")
    config = config.model_copy(update={"datacenters": {"eu": config.datacenters["eu"]}})
    async with LocalCluster(config, tmp_path / "cluster") as cluster, crdtkv.connect(config) as kv:
        run = partial(program.run, "backup", cwd=cluster.directory)
        assert (await run("follow", place, "--stop")).code == 1
        assert (await run("follow", place, "--once")).code == 0
        await kv.put("k", 1)
        async with archiving(cluster, place, tmp_path / "archiver.log") as archiver:
            at_s = await covered(place)
            assert '"value": 1' in (await run("export", place, "--at", iso(at_s))).out
            assert [*(await kv.status())["eu-1"]["archive_lag_s"]] == [config.cluster]
            assert (await run("follow", place, "--stop")).code == 0
            assert await archiver.wait() == 2
        assert (await kv.status())["eu-1"]["archive_lag_s"] == {}
        (listed,) = (await run("list", "--from", place, "--json")).json
        assert listed["recoverable"][-1]["until_s"] >= at_s
        assert (await run("delete", listed["name"], "--from", place)).code == 0
        assert not any(path.is_file() for path in tmp_path.glob("backups/changes/**/*"))


async def test_latest_stays_before_the_loss_of_the_only_data_center_of_a_bucket(tmp_path):
    config, place = two_datacenters(1), str(tmp_path / "backups")
    async with LocalCluster(config, tmp_path / "us", datacenters=["us"]) as us:
        run = partial(program.run, "backup", cwd=us.directory)
        async with LocalCluster(config, tmp_path / "eu", datacenters=["eu"]), crdtkv.connect(config, timeout=30) as kv:
            await kv.create_bucket("patients", datacenters=["eu"])
            await kv.bucket("patients").put("ada", 1)
            assert (await run("follow", place, "--once")).code == 0
        async with (
            LocalCluster(config, tmp_path / "new", datacenters=["eu"]),
            archiving(us, place, tmp_path / "archiver.log") as archiver,
        ):
            await eventually(lambda: asyncio.sleep(0, archiver.last_words(9)), lambda log: "disks in eu:" in log)
            assert '"ada"' in (await run("export", place, "--at", "latest", "--bucket", "patients")).out
