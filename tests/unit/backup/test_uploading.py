"""Uploads from the real stores of three nodes into a directory, without processes or links."""

import asyncio
import hashlib
import json
import os
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from crdtkv.archive.identity import Identity
from crdtkv.archive.ledger import BucketState, Ledger, Series, Source
from crdtkv.backup.archive_objects import Archive
from crdtkv.backup.archive_writer import ArchiveWriter
from crdtkv.backup.backup_files import backup_in
from crdtkv.backup.downloading import laid_out
from crdtkv.backup.node_source import NodeSource, silent_source
from crdtkv.backup.repository import repository_at
from crdtkv.backup.uploading import Upload, Uploaded
from crdtkv.config.access import AccessConfig
from crdtkv.config.buckets import values_of
from crdtkv.config.loader import load
from crdtkv.config.model import BucketConfig
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest, NoNodeReachable, StorageError
from crdtkv.ids import identity_of
from crdtkv.local.processes import crdtkv_command
from crdtkv.ring.catalog import FILLING, SERVING, Definition, Holding, options_of
from crdtkv.ring.token import storage_key_of
from crdtkv.security.gate import Gate
from crdtkv.security.principal import CLIENT, OPERATOR, Principal
from crdtkv.server import backup_uploads
from crdtkv.server.backup_uploads import STAGED_MAX, UNUSED_FOR_S, Uploads
from crdtkv.server.backups import STORE, Backups
from crdtkv.storage import rows
from crdtkv.storage.identity import Owner
from crdtkv.storage.rocks import RocksStore
from crdtkv.wire.client_messages import BackupRequest, ErrorReply, StatusReply
from tests.unit.node.bulk_data import written

_FIRST = load(Path(__file__).parents[3] / "datacenters.yaml").first_topology("eu")
TOPOLOGY = replace(_FIRST, nodes=tuple(replace(node, incarnation="1" * 16) for node in _FIRST.nodes))
ROW = b"~row"
BUCKETS = {"default": BucketConfig(ttl_s=60), "orders": BucketConfig(datacenters=["us"])}


class Node:
    def __init__(self, data: Path, value: bytes) -> None:
        self.data = data
        self.store = RocksStore(data / "db")
        self.store.put(rows.TOPOLOGY, TOPOLOGY.to_json())
        self.write(value)
        self.restart()
        self.reads_left = 1000

    def write(self, value: bytes) -> None:
        self.store.put(ROW, value * 5000)
        self.store.commit()

    def restart(self) -> None:
        self.backups = Backups(self.data, self.store, Owner("main", "eu", self.data.name))

    async def ask(self, action: str, name: str) -> bytes | None:
        self.reads_left -= action == "read"
        if self.reads_left < 0:
            return None
        reply = await self.backups.answer(BackupRequest(1, action, name))
        if not isinstance(reply, StatusReply):
            raise StorageError(str(reply.fields))
        return reply.document


class Cluster:
    def __init__(self, directory: Path) -> None:
        self.nodes = [Node(directory / f"eu-{number}", b"a") for number in (1, 2, 3)]
        self.root = directory / "repository"
        self.repository = repository_at(str(self.root), may_be_new=True)

    async def upload(self, name: str, **options: bool) -> Uploaded:
        sources = [NodeSource(node.data.name, node.ask, 0, 1000) for node in self.nodes]
        return await Upload(self.repository, name, ["eu"], sources, BUCKETS).run(**options)

    def values(self, name: str, **options: Any) -> dict[str, bytes]:
        found = {}
        with laid_out(self.repository.destination, self.repository.manifest(name), **options) as copies:
            with closing(backup_in([copies], name)) as backup:
                nodes = backup.nodes
            for node in nodes:
                with closing(RocksStore(node.directory / STORE, is_read_only=True)) as store:
                    found[node.node] = (store.get(ROW) or b"")[:1]
        return found


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[Cluster]:
    cluster = Cluster(tmp_path)
    yield cluster
    for node in cluster.nodes:
        node.store.close()


def tables_of(made: Uploaded, node: int) -> dict[str, str]:
    """Return the checksums of the files with data. The last table is the checkpoint's own: it removes the identity."""
    files = [file for file in made.manifest.nodes[node].files if file.name.endswith((".sst", ".blob"))]
    return {file.name: file.sha256 for file in files[:-1]}


@pytest.mark.long
async def test_a_second_backup_adds_only_new_files_even_if_a_new_disk_repeats_their_names(cluster: Cluster) -> None:
    first = await cluster.upload("first")
    replaced = cluster.nodes[0]
    replaced.store.close()
    shutil.rmtree(replaced.data / "db")  # the remembered checksums stay
    cluster.nodes[0] = Node(replaced.data, b"b")
    cluster.nodes[1].write(b"c")
    second = await cluster.upload("second")
    assert tables_of(first, 0).keys() == tables_of(second, 0).keys()
    assert any(name.endswith(".blob") for name in tables_of(first, 0))
    assert tables_of(first, 2).items() <= tables_of(second, 2).items()
    assert second.files == len(second.manifest.sizes.keys() - first.manifest.sizes.keys())
    assert cluster.values("first") == {"eu-1": b"a", "eu-2": b"a", "eu-3": b"a"}
    cluster.repository.forget("first")
    assert cluster.repository.sweep().files
    assert cluster.values("second") == {"eu-1": b"b", "eu-2": b"c", "eu-3": b"a"}
    assert not [*cluster.root.parent.glob("eu-*/uploads/*/db")]


async def test_a_backup_needs_enough_replicas_and_resumes(cluster: Cluster, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backup_uploads, "HASHING_S", 0)  # one checksum for each request
    cluster.nodes[0].reads_left = cluster.nodes[1].reads_left = 0
    with pytest.raises(NoNodeReachable, match="eu-1: no answer; eu-2: no answer"):
        await cluster.upload("one")
    assert cluster.repository.names() == []
    assert cluster.repository.sweep().files == 0
    stored = set(os.listdir(cluster.root / "files"))
    assert not (await cluster.upload("rest", may_be_incomplete=True)).manifest.is_complete
    assert cluster.nodes[2].backups.last_success_s is None
    cluster.nodes[1].reads_left = 1000
    made = await cluster.upload("one")
    assert (made.manifest.is_complete, made.manifest.missing_nodes) == (True, ["eu-1"])
    assert set(tables_of(made, 1).values()) <= stored
    assert made.files <= len(made.manifest.sizes.keys() - stored)
    assert cluster.repository.unfinished() == []
    cluster.nodes[2].restart()
    assert cluster.nodes[2].backups.last_success_s == made.manifest.made_at_s
    with pytest.raises(InvalidRequest, match="already has a backup"):
        await cluster.upload("one")


@pytest.mark.parametrize(("cluster_version", "format_version"), [(3, 1), (4, 2)])
async def test_a_manifest_has_the_buckets_and_disks(
    cluster: Cluster, cluster_version: int, format_version: int
) -> None:
    topology = replace(TOPOLOGY, cluster_version=cluster_version, buckets=(Definition("gone", generation=1),))
    for node in cluster.nodes:
        node.store.put(rows.TOPOLOGY, topology.to_json())
        node.store.commit()
    await cluster.upload("one")
    manifest = cluster.repository.manifest("one")
    assert (manifest.format, manifest.omitted_buckets, manifest.dropped_buckets) == (
        format_version,
        ["orders"],
        ["gone"],
    )
    assert {name: bucket.options for name, bucket in manifest.buckets.items()} == BUCKETS
    assert {node.incarnation for node in manifest.nodes} == {"1" * 16}


async def test_a_backup_lacks_the_buckets_that_only_a_silent_data_center_serves(cluster: Cluster) -> None:
    holdings = Holding("eu", 1, FILLING), Holding("us", 1, SERVING)
    moving = Definition("moving", 0, options_of(values_of(BucketConfig(datacenters=["eu"])), 2), holdings, True)
    for node in cluster.nodes:
        node.store.put(rows.TOPOLOGY, replace(TOPOLOGY, cluster_version=4, buckets=(moving,)).to_json())
        node.store.commit()
    sources = [*(NodeSource(node.data.name, node.ask, 0, 1000) for node in cluster.nodes), silent_source("us-1")]
    made = await Upload(cluster.repository, "one", ["eu", "us"], sources, BUCKETS).run(may_be_incomplete=True)
    assert (made.manifest.is_complete, made.manifest.omitted_buckets) == (False, ["moving", "orders"])


@pytest.mark.long
async def test_many_files_are_read_under_a_low_limit_of_open_files(cluster: Cluster) -> None:
    for node in cluster.nodes:
        node.store._db.set_options({"blob_file_size": "1024"})
        for number in range(150):
            identity = identity_of("default", "register", str(number))
            entry = written("register", "put", cbor.encode(os.urandom(5000)))
            node.store.put(rows.data_row(storage_key_of(identity)), entry.to_bytes())
        node.store.commit()
    assert (await cluster.upload("one")).files > 3 * 150
    limited = [
        "sh",
        "-c",
        'ulimit -n 400 && exec "$@"',
        "sh",
        *crdtkv_command("backup", "verify", cluster.root, "--json"),
    ]
    verified = await asyncio.to_thread(subprocess.run, limited, capture_output=True, text=True, check=False)
    assert verified.returncode == 0, verified.stderr
    assert json.loads(verified.stdout)["keys"] == [{"bucket": "default", "type": "register", "keys": 150}]


async def test_a_damaged_file_is_found_and_a_full_backup_replaces_it(cluster: Cluster) -> None:
    made = await cluster.upload("one")
    name, checksum = next(one for one in tables_of(made, 0).items() if one[0].endswith(".sst"))
    file = cluster.root / "files" / checksum
    file.write_bytes(bytes(file.stat().st_size))
    with pytest.raises(StorageError, match=rf"\({name} of eu-1\) is damaged"):
        cluster.values("one")
    assert list(cluster.values("one", skip=lambda _: None)) == ["eu-2", "eu-3"]
    await cluster.upload("two", is_full=True)
    assert len(cluster.values("one")) == 3
    file.unlink()
    with pytest.raises(StorageError, match="is missing"):
        cluster.values("two")


async def test_a_file_that_changes_after_its_checksum_is_not_stored(cluster: Cluster) -> None:
    node, ask = cluster.nodes[0], cluster.nodes[0].ask

    async def garbling(action: str, name: str) -> bytes | None:
        answer = await ask(action, name)
        return answer[::-1] if answer and ".sst/" in name else answer

    node.ask = garbling
    made = await cluster.upload("one")
    assert "does not match its checksum" in made.failures["eu-1"]
    assert list(cluster.values("one")) == ["eu-2", "eu-3"]


@pytest.mark.parametrize(
    ("action", "name"),
    [
        ("stage", "../x"), ("stage", ""), ("release", ".."), ("release", ""), ("succeeded", "nan"),
        ("read", "x/../../db/CURRENT/0"), ("read", "../CURRENT/0"), ("read", "x/CURRENT/-1"), ("read", "x/CURRENT/0"),
    ],
)  # fmt: skip
async def test_a_node_refuses_names_outside_its_checkpoints(tmp_path: Path, action: str, name: str) -> None:
    with closing(RocksStore(tmp_path / "db")) as store:
        (tmp_path / "uploads").mkdir()
        reply = await Backups(tmp_path, store, Owner("main", "eu", "eu-1")).answer(BackupRequest(1, action, name))
    assert isinstance(reply, ErrorReply)
    assert (sorted(os.listdir(tmp_path)), os.listdir(tmp_path / "uploads")) == (["db", "uploads"], [])


@pytest.mark.parametrize("is_heard", [True, False])
async def test_a_node_dates_a_backup_after_it_has_waited_for_a_witness(tmp_path, is_heard, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: 7200)
    monkeypatch.setattr("crdtkv.server.backups.STARTING_S", 0.2)
    polls = []

    def awaits_time():
        polls.append(None)
        return len(polls) < 3 or not is_heard

    def correction_ms():
        return -3_600_000 if is_heard and len(polls) >= 3 else 0

    with closing(RocksStore(tmp_path / "db")) as store:
        backups = Backups(tmp_path, store, Owner("main", "eu", "eu-1"), correction_ms, awaits_time=awaits_time)
        await backups.answer(BackupRequest(1, "create", "night"))
    assert [one["made_at_s"] for one in backups.all()] == [3600 if is_heard else 7200]


def test_checkpoints_of_killed_commands_are_few_and_go_away(tmp_path: Path) -> None:
    def checkpoint(copy: Path) -> dict[str, Any]:
        copy.mkdir()
        return {"node": "eu-1"}

    uploads = Uploads(tmp_path, checkpoint, time.time)
    for number in range(STAGED_MAX + 2):
        assert json.loads(uploads.carry_out("stage", f"run{number}")) == {"node": "eu-1", "files": []}
        os.utime(tmp_path / "uploads" / f"run{number}", (0, number))
    assert sorted(place.name for place in tmp_path.glob("uploads/run*")) == ["run2", "run3", "run4", "run5"]
    uploads.carry_out("stage", "run2")
    uploads.remove_unused(time.time() + UNUSED_FOR_S / 2)
    assert [place.name for place in tmp_path.glob("uploads/run*")] == ["run2"]


async def test_a_checkpoint_stays_while_its_command_waits_for_the_checksums_of_another_node(cluster):
    node, links = cluster.nodes[0], ["the command"]
    await node.backups.answer(BackupRequest(1, "stage", "run"), lambda: bool(links))
    for hours, is_connected, stays in ((5, True, True), (5.5, False, True), (7, False, False)):
        links = links if is_connected else []
        await node.backups.remove_unused(time.time() + hours * UNUSED_FOR_S)
        assert (node.data / "uploads" / "run").exists() == stays


@pytest.mark.parametrize("action", backup_uploads.ACTIONS)
def test_only_operators_reach_checkpoints(action: str) -> None:
    grant = {"bucket": "*", "allow": ["read", "write", "admin"]}
    gate = Gate(AccessConfig.model_validate({"roles": {"all": [grant]}, "users": {"web": ["all"]}}))
    for role, passes in ((CLIENT, False), (OPERATOR, True)):
        user = Principal(cluster="main", role=role, name="web", datacenter="")
        assert bool(gate.passed(user, [BackupRequest(1, action, "x")], 0).requests) == passes


async def test_checksums_show_their_progress_and_a_list_of_backups_holds_no_files(cluster, monkeypatch):
    monkeypatch.setattr(backup_uploads, "HASHING_S", 0)
    sources, steps, repository = [NodeSource("eu-1", cluster.nodes[0].ask, 0, 1000)], [], cluster.repository
    upload = Upload(repository, "one", ["eu"], sources, BUCKETS, checksums=lambda done, of: steps.append(done / of))
    made = (await upload.run(may_be_incomplete=True)).manifest
    assert steps == sorted(steps)
    assert 0 < steps[1] < steps[-1] == 1
    [outline] = repository.finished()
    assert (outline.sizes, outline.size, repository.filled_in(outline)) == ({}, sum(made.sizes.values()), made)
    repository.forget("one")
    await cluster.upload("one")
    with pytest.raises(StorageError, match="was replaced"):
        repository.filled_in(outline)


@pytest.mark.parametrize(("is_damaged", "met_ms", "from_ms"), [(False, 1, 5000), (True, 1, 900), (False, 0, 900)])
async def test_a_backup_of_one_data_center_is_replayed_from_the_last_replication(cluster, is_damaged, met_ms, from_ms):
    times = dict.fromkeys(("began_ms", "first_ms", "last_ms"), 1000)
    ledger = Ledger(cluster="main", datacenter="eu", run="a", memberships={"eu": 0, "us": 0})
    ledger.series = [Series(number=1, run="a", replicated_ms={"eu": 900, "us": 900}, **times)]
    ledger.sources = {"us-1": Source(datacenter="us", until_ms=0, heard_ms=0, replicated_ms=5000, met_ms=met_ms)}
    ledger.identify(Identity.of([TOPOLOGY]), 0)
    ArchiveWriter(Archive(cluster.repository.destination, "main.eu")).append(ledger, [])
    if is_damaged:
        (cluster.root / "archives/main.eu.json.gz").write_bytes(b"x")
    await cluster.upload("one")
    assert cluster.repository.manifest("one").as_base(ledger).from_ms == from_ms


@pytest.mark.parametrize(
    ("name", "placed", "is_earlier", "is_base"),
    [
        ("new", ["us"], True, False),
        ("default", ["us"], True, False),  # dropped, and created again
        ("new", ["us"], False, True),
        ("new", None, True, True),
    ],
)
async def test_a_backup_that_had_not_heard_of_a_bucket_elsewhere_is_no_base(cluster, name, placed, is_earlier, is_base):
    manifest = (await cluster.upload("one")).manifest
    manifest = manifest.model_copy(update={"buckets": {"default": manifest.buckets["default"]}})
    at_ms = manifest.period_ms[0] + (-1 if is_earlier else 1)
    state = BucketState(at_ms, 1, values_of(BucketConfig(datacenters=placed)), True, True)
    ledger = Ledger(cluster="main", identity=Identity.of([TOPOLOGY]), buckets={name: [state]})
    assert (manifest.as_base(ledger) is not None) == is_base


@pytest.mark.parametrize("has_clients", [False, True])
def test_checksums_pause_only_beside_clients(tmp_path, monkeypatch, has_clients):
    content, pauses = os.urandom(5 * backup_uploads.CHUNK_BYTES // 2), []

    def checkpoint(place):
        place.mkdir()
        (place / "1.blob").write_bytes(content)
        return {}

    monkeypatch.setattr(time, "sleep", pauses.append)
    [file] = json.loads(Uploads(tmp_path, checkpoint, time.time, lambda: has_clients).carry_out("stage", "a"))["files"]
    assert file["sha256"] == hashlib.sha256(content).hexdigest()
    assert [0 < pause_s <= backup_uploads.PAUSE_MAX_S for pause_s in pauses] == [True] * 3 * has_clients
