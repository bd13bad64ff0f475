"""`backup create --to` with a real S3-compatible server, while the command, a node and the server are killed."""

import asyncio
import io
import os
import shutil
import signal
import urllib.request
from asyncio.subprocess import Process
from collections.abc import AsyncIterator, Iterator
from pathlib import Path
from random import Random
from typing import Any

import pytest
import pytest_asyncio

import crdtkv
from crdtkv import Client
from crdtkv.backup.destination import MissingObject
from crdtkv.backup.downloading import laid_out
from crdtkv.backup.repository import Repository, repository_at
from crdtkv.config.loader import dump, load
from crdtkv.errors import StorageError
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from tests.integration import program
from tests.integration.conftest import DATACENTERS, FIRST_EPOCH
from tests.integration.program import Outcome
from tests.integration.test_cli_moving import content, fill
from tests.integration.waiting import eventually

from .seaweedfs import ACCESS_KEY, BUCKET, SECRET_KEY, SeaweedFs, foreign_settings
from .test_backup import alone

pytestmark = [
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.skipif(not shutil.which("weed"), reason="SeaweedFS is not installed: run `.ci/run tools`"),
]
PLACE = f"s3://{BUCKET}/main"


@pytest.fixture(scope="module")
def stopped_server(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SeaweedFs]:
    server = SeaweedFs(tmp_path_factory.mktemp("s3"))
    with pytest.MonkeyPatch.context() as patch:
        for name in foreign_settings():
            patch.delenv(name)
        for name, value in server.environment.items():
            patch.setenv(name, value)
        yield server


@pytest_asyncio.fixture(scope="module", loop_scope="session", autouse=True)
async def server(stopped_server: SeaweedFs) -> AsyncIterator[SeaweedFs]:
    try:
        await stopped_server.start()
        yield stopped_server
    finally:
        await stopped_server.stop()


async def begin(*arguments: str | Path, cwd: Path) -> Process:
    """Start `crdtkv backup`. Not with `program.run`: its fork server lacks the settings that name the test's server."""
    assert os.environ["AWS_ENDPOINT_URL"].startswith("http://127.0.0.1:")
    return await program.start("backup", *arguments, cwd=cwd)


async def ended(process: Process) -> Outcome:
    out, err = await asyncio.wait_for(process.communicate(), 120)
    assert SECRET_KEY.encode() not in out + err
    assert ACCESS_KEY.encode() not in out + err
    return Outcome(process.returncode, out.decode(), err.decode())


async def files_in(repository: Repository) -> set[str]:
    return set(await asyncio.to_thread(repository.destination.listing, "files"))


async def add_bulk(kv: Client, batch: str) -> dict[str, bytes]:
    values = {f"{batch}:{number}": Random(f"{batch}{number}").randbytes(100_000) for number in range(20)}
    assert set((await kv.put_many(values, consistency="LOCAL_ALL")).values()) == {None}
    return values


async def begin_slowly(cluster: LocalCluster, mib_per_s: float, *arguments: str) -> Process:
    """Start a backup, and return once the nodes have their checkpoints."""
    repair, file = (
        cluster.config.repair.model_copy(update={"max_mib_per_s": mib_per_s}),
        cluster.directory / "slow.yaml",
    )
    file.write_text(dump(cluster.config.model_copy(update={"repair": repair})))
    process = await begin("create", *arguments, "--to", PLACE, "--json", "-c", file, cwd=cluster.directory)
    repository = repository_at(PLACE)
    await eventually(lambda: asyncio.to_thread(repository.unfinished), bool)
    return process


async def succeeded(*arguments: str, cwd: Path) -> Any:
    outcome = await ended(await begin(*arguments, "--json", cwd=cwd))
    assert outcome.code == 0, outcome.err
    return outcome.json


async def kill_the_command(cluster: LocalCluster, repository: Repository) -> None:
    killed = await begin_slowly(cluster, 0.01, "one")  # small files pass, and a large one takes minutes
    try:
        await eventually(lambda: files_in(repository), lambda files: len(files) >= 2)
    finally:
        killed.kill()
    await ended(killed)
    assert (repository.names(), [one.name for one in repository.unfinished()]) == ([], ["one"])
    assert repository.sweep().files == 0
    stored = await files_in(repository)
    resumed = await succeeded("create", "one", "--to", PLACE, cwd=cluster.directory)
    manifest = repository.manifest("one")
    assert stored & manifest.sizes.keys()
    assert resumed["uploaded_files"] == len(manifest.sizes.keys() - stored)
    assert repository.unfinished() == []


async def kill_a_node(cluster: LocalCluster, repository: Repository) -> None:
    before = repository.manifest("one").sizes
    running = await begin_slowly(cluster, 1, "two", "--keep", "1")
    running.send_signal(signal.SIGSTOP)  # so that it cannot finish first
    await cluster.nodes["eu-2"].kill()
    running.send_signal(signal.SIGCONT)
    await cluster.start_node("eu-2")
    outcome = await ended(running)
    assert outcome.code == 0, outcome.err
    assert (outcome.json["missing_nodes"], outcome.json["deleted"]) == ([], ["one"])
    # Replicas may have identical blob files, which are stored once.
    sizes = repository.manifest("two").sizes
    new_bytes = sum(size for file, size in sizes.items() if file not in before)
    assert 2_000_000 < outcome.json["uploaded_bytes"] == new_bytes < sum(sizes.values()) - 2_000_000
    assert await files_in(repository) == sizes.keys()


async def kill_the_server(cluster: LocalCluster, repository: Repository, server: SeaweedFs) -> None:
    running = await begin_slowly(cluster, 0.5, "three")
    await server.process.kill()
    await server.start()
    outcome = await ended(running)
    assert outcome.code == 0, outcome.err
    assert repository.names() == ["three", "two"]


@pytest.mark.night
async def test_backups_outlive_kills_and_restore_a_cluster_that_is_gone(server: SeaweedFs, tmp_path: Path) -> None:
    example = load(DATACENTERS)
    config = on_free_ports(example.model_copy(update={"datacenters": {"eu": example.datacenters["eu"]}}))
    repository = repository_at(PLACE)
    async with LocalCluster(config, tmp_path / "old") as cluster, crdtkv.connect(config, timeout=30) as kv:
        await fill(kv)
        before, values = await content(kv), await add_bulk(kv, "first")
        await kill_the_command(cluster, repository)
        values |= await add_bulk(kv, "second")
        await kill_a_node(cluster, repository)
        await eventually(kv.status, lambda nodes: all(one and len(one["peers_up"]) == 2 for one in nodes.values()))
        values |= await add_bulk(kv, "third")
        await kill_the_server(cluster, repository, server)

        await cluster.nodes["eu-1"].kill()
        await cluster.start_node("eu-1")
        manifest = repository.manifest("three")
        status = await eventually(kv.status, lambda nodes: all(nodes.values()))
        assert [node["backup"]["last_success_s"] for node in status.values()] == [manifest.made_at_s] * 3
        assert await asyncio.to_thread(_last_success, config.nodes[0].http_port) == manifest.made_at_s
        assert all(FIRST_EPOCH <= node.epoch <= status[node.node]["epoch"] for node in manifest.nodes)
        assert SECRET_KEY.encode() not in manifest.to_json()
    shutil.rmtree(tmp_path / "old")

    await succeeded("verify", PLACE, "--name", "two", cwd=tmp_path)
    async with LocalCluster(alone(), tmp_path / "new") as cluster, crdtkv.connect(cluster.config, timeout=30) as kv:
        await succeeded("restore", PLACE, "--name", "three", cwd=cluster.directory)
        assert await content(kv) == before
        assert await kv.get_many(list(values)) == values
    _check_the_cache(repository, tmp_path / "cache")


def _last_success(port: int) -> float:
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(f"http://127.0.0.1:{port}/metrics") as page:
        lines = page.read().decode().splitlines()
    return float(next(line for line in lines if line.startswith("crdtkv_backup_last_success_")).split()[1])


def _check_the_cache(repository: Repository, cache: Path) -> None:
    """A second download fetches only what the first one left damaged."""
    manifest = repository.manifest("three")
    with laid_out(repository.destination, manifest, cache):
        pass
    *_, whole, torn = sorted(manifest.sizes, key=manifest.sizes.__getitem__)
    repository.destination.delete(f"files/{whole}")
    os.truncate(cache / "files" / torn, 10)
    with laid_out(repository.destination, manifest, cache):
        assert (cache / "files" / torn).stat().st_size == manifest.sizes[torn]
    with pytest.raises(StorageError, match="is missing"), laid_out(repository.destination, manifest):
        pass


async def test_the_server_keeps_the_first_object_of_a_key() -> None:
    destination = repository_at(f"s3://{BUCKET}/conditional").destination
    for content_of_put in (b"first", b"second"):
        destination.put_new("manifests/one", content_of_put)
    assert b"".join(destination.chunks("manifests/one")) == b"first"


async def test_errors_name_the_cause_and_no_credentials(server: SeaweedFs, monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(MissingObject):
        list(repository_at(PLACE).destination.chunks("files/absent"))
    with pytest.raises(StorageError, match="NoSuchBucket: create the bucket first"):
        repository_at("s3://absent").names()
    for name, value, cause in (
        ("AWS_SECRET_ACCESS_KEY", "hunter2", "SignatureDoesNotMatch"),
        ("AWS_ACCESS_KEY_ID", "hunter2", "InvalidAccessKeyId"),
        ("AWS_ENDPOINT_URL", "127.0.0.1/hunter2", "check AWS_ENDPOINT_URL"),
    ):
        with monkeypatch.context() as patch:
            patch.setenv(name, value)
            with pytest.raises(StorageError, match=cause) as caught:
                repository_at(PLACE).destination.put("files/refused", io.BytesIO(b"x"))
        assert "hunter2" not in str(caught.value)
        assert caught.value.__suppress_context__
