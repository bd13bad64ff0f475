"""`crdtkv backup restore` continues where it was interrupted."""

import asyncio
import shutil
from pathlib import Path

import pytest
from typer.testing import CliRunner

import crdtkv
from crdtkv.backup import restoring
from crdtkv.backup.pages import Page
from crdtkv.cli.app import app
from crdtkv.local.cluster import LocalCluster
from tests.integration.program import Outcome, run, start
from tests.integration.waiting import put_all
from tests.services.test_backup import alone

pytestmark = pytest.mark.asyncio


async def test_an_interrupted_restore_sends_only_the_rest(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    values = {f"k{number}": number for number in range(200)}
    async with LocalCluster(alone(), tmp_path / "first") as first, crdtkv.connect(first.config) as kv:
        await put_all(kv, values)
        (copy,) = (await run("backup", "create", "resumed", "--json", cwd=first.directory)).json
    restore_page, sent = restoring.Restore._restore_page, []

    async def interrupted(self: restoring.Restore, page: Page, *more) -> None:
        if len(sent) >= 100:
            raise crdtkv.Unavailable(1, 0)
        await restore_page(self, page, *more)
        sent.extend(page.entries)

    monkeypatch.setattr(restoring.Restore, "_restore_page", interrupted)
    monkeypatch.setattr(restoring, "PAGES_AT_ONCE", 1)
    async with LocalCluster(alone(), tmp_path / "second") as second, crdtkv.connect(second.config) as kv:
        arguments = ["backup", "restore", copy["directory"], "--config", str(second.directory / "datacenters.yaml")]
        assert (await asyncio.to_thread(CliRunner().invoke, app, arguments)).exit_code
        with pytest.raises(crdtkv.Unavailable, match="backup restore"):
            await kv.get("k0")

        async def restore() -> Outcome:  # not `run`, whose fork server has the environment of an earlier test
            process = await start(*arguments, "--json", cwd=second.directory)
            out, err = await process.communicate()
            return Outcome(process.returncode, out.decode(), err.decode())

        resumed = await restore()
        assert "resuming an interrupted restore" in resumed.err
        assert (resumed.json["written"], resumed.json["unchanged"]) == (200 - len(sent), 1)
        assert await kv.get_many(values) == values
        assert (await restore()).json["unchanged"] == 200


async def test_the_wait_for_a_restore_can_be_abandoned(tmp_path: Path) -> None:
    config = alone().model_copy(update={"await_restore": True})
    async with LocalCluster(config, tmp_path) as cluster, crdtkv.connect(config) as kv:
        assert "carts" in (await run("backup", "abandon", "--bucket", "carts", cwd=cluster.directory)).out
        await kv.bucket("carts").put("k", 1)
        with pytest.raises(crdtkv.Unavailable, match="backup abandon"):
            await kv.put("k", 1)
        url = f"crdtkv://127.0.0.1:{kv.topology.nodes[0].port}"
        assert "default" in (await run("backup", "abandon", "--config", url, cwd=cluster.directory)).out
        await kv.put("k", 1)
        assert "no bucket was waiting" in (await run("backup", "abandon", cwd=cluster.directory)).out
        assert (await run("backup", "abandon", "--bucket", "typo", cwd=cluster.directory)).code == 1


async def test_a_bucket_whose_keys_are_skipped_keeps_refusing_and_a_restored_one_keeps_serving(tmp_path: Path) -> None:
    place = tmp_path / "backups"
    async with LocalCluster(alone(), tmp_path / "first") as first, crdtkv.connect(first.config) as kv:
        await kv.bucket("carts").put("k", 1)
        assert (await run("backup", "create", "--to", place, cwd=first.directory)).code == 0
    config = alone().model_copy(update={"await_restore": True})
    async with LocalCluster(config, tmp_path / "second") as second, crdtkv.connect(config) as kv:
        await kv.drop_bucket("carts")
        await kv.create_bucket("carts")
        assert (
            "still refusing applications: carts;" in (await run("backup", "restore", place, cwd=second.directory)).err
        )
        assert (await run("backup", "restore", place, "--bucket", "carts", cwd=second.directory)).code == 0
        assert await kv.bucket("carts").get("k") == 1
        assert "refusing" not in (await run("backup", "restore", place, cwd=second.directory)).err


async def test_a_restore_fails_if_the_cluster_is_rebuilt_under_it(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    resume, loop = restoring.Restore.resume, asyncio.get_running_loop()
    async with LocalCluster(alone(), tmp_path / "cluster") as cluster:
        assert (await run("backup", "create", "--to", tmp_path / "backups", cwd=cluster.directory)).code == 0
        [name], [nats] = cluster.nodes, cluster.nats.values()

        async def rebuild():
            await cluster.nodes[name].kill()
            await nats.stop()
            shutil.rmtree(cluster.directory / name)
            nats.wipe()
            await nats.start()
            await cluster.start_node(name)

        async def then_rebuilt(self, *arguments):
            await resume(self, *arguments)
            await asyncio.wrap_future(asyncio.run_coroutine_threadsafe(rebuild(), loop))

        monkeypatch.setattr(restoring.Restore, "resume", then_rebuilt)
        arguments = [
            "backup",
            "restore",
            str(tmp_path / "backups"),
            "--config",
            str(cluster.directory / "datacenters.yaml"),
        ]
        result = await asyncio.to_thread(CliRunner().invoke, app, arguments)
        assert "lost data during the restore" in f"{result.exception} {result.output}"
