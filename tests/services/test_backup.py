"""`crdtkv backup`: what it holds of a cluster under load, and what comes back into the same cluster and into others."""

import asyncio
import json
import shutil
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import closing
from functools import partial
from pathlib import Path
from random import randbytes

import pytest
import pytest_asyncio

import crdtkv
from crdtkv import Client
from crdtkv.backup import restoring
from crdtkv.backup.backup_files import backup_in
from crdtkv.backup.catalog import Catalog
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.crdt.entry import Entry
from crdtkv.errors import ConfigError, InvalidRequest
from crdtkv.features import features_of
from crdtkv.ids import identity_of
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.server.backups import ABOUT, STORE
from crdtkv.storage import identity
from crdtkv.storage.rocks import RocksStore
from crdtkv.transfer.record_writer import write_record
from crdtkv.transfer.tally import Tally
from crdtkv.version import CLUSTER_VERSION
from tests.integration import program
from tests.integration.conftest import DATACENTERS
from tests.integration.program import Outcome
from tests.integration.test_cli_moving import content, fill
from tests.integration.waiting import eventually, put_all
from tests.unit.node.bulk_data import plain

pytestmark = pytest.mark.asyncio(loop_scope="session")
NEEDS_OWN_CLUSTER = True
Run = Callable[..., Awaitable[Outcome]]


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def run(cluster: LocalCluster) -> Run:
    """Run `crdtkv backup` beside the cluster's datacenters.yaml."""
    return partial(program.run, "backup", cwd=cluster.directory)


def alone() -> ClusterConfig:
    """Return a cluster of one node, with a name that no node of the other cluster has."""
    config = load(DATACENTERS)
    node = config.datacenters["us"].nodes[0].model_copy(update={"name": "alone"})
    only = config.datacenters["us"].model_copy(update={"nodes": [node], "replication_factor": 1})
    buckets = {**config.buckets, "brief": config.buckets["carts"].model_copy(update={"ttl_s": 3600})}
    buckets["locks"] = buckets["locks"].model_copy(update={"conditional_datacenter": "us"})
    return on_free_ports(config.model_copy(update={"datacenters": {"us": only}, "buckets": buckets}))


@pytest_asyncio.fixture
async def other(tmp_path: Path) -> AsyncIterator[LocalCluster]:
    async with LocalCluster(alone(), tmp_path / "other") as cluster:
        yield cluster


async def test_a_cluster_of_another_size_gets_everything_back(
    cluster: LocalCluster, other: LocalCluster, eu: Client, run: Run, tmp_path: Path
) -> None:
    await fill(eu)
    await eu.bcounter("trip:sold out").increment(3)
    await eu.bcounter("trip:sold out").decrement(3)
    before = await content(eu)
    made = await run("create", "everything", "--dc", "eu", "--json")
    assert made.code == 0, made.err
    places = [Path(one["directory"]) for one in made.json]
    assert [place.name for place in places] == ["eu-1", "eu-2", "eu-3"]
    for place in places[1:]:  # two of three replicas have all that a quorum acknowledged
        shutil.copytree(place, tmp_path / "copies" / place.name)
    assert (await run("verify", tmp_path / "copies")).code == 0
    for written in (len(before) - 1, 0):  # the sold-out bcounter reads 0 without a write
        restored = await program.run("backup", "restore", tmp_path / "copies", "--json", cwd=other.directory)
        assert restored.code == 0, restored.err
        assert (restored.json["restored"], restored.json["failed"]) == (len(before), 0)
        assert (restored.json["written"], restored.json["unchanged"]) == (written, len(before) - written)
        async with crdtkv.connect(other.config) as kv:
            found = await content(kv)
            assert {**found, ("bcounter", "trip:sold out"): before["bcounter", "trip:sold out"]} == before
            assert await kv.get("trip:deleted") is None
    async with crdtkv.connect(other.config) as kv:
        assert await kv.bcounter("trip:bounded").decrement(5) == 0  # by the rights of the node that there is


@pytest.mark.parametrize("has_pages", [True, False])
async def test_keys_are_counted_alike_in_pages_and_alone(
    other: LocalCluster, has_pages: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    if not has_pages:  # as in a cluster that is not upgraded yet
        monkeypatch.setattr(features_of(CLUSTER_VERSION), "bulk_pages", False)
    damaged = Entry.lasting(plain(1).popitem()[1].to_bytes() + b"\0", "register")
    entries = [*(plain(20) | plain(3, "unknown")).items(), (identity_of("default", "register", "damaged"), damaged)]
    async with crdtkv.connect(other.config) as kv:
        for outcome in ("written", "unchanged"):
            tally = Tally()
            await restoring.Restore({"us": kv}, other.config.placements, tally, 64).run(entries)
            assert {name: count for name, count in tally.counts.items() if count} == {outcome: 20, "failed": 4}


async def test_newer_values_and_deletions_stay_and_an_export_brings_the_old_ones_back(
    cluster: LocalCluster, eu: Client, run: Run
) -> None:
    await put_all(eu, {"old:changed": 1, "old:deleted": 2, "old:same": 3})
    await eu.put("old:expired", 4, ttl=0.001)
    assert (await run("create", "old")).code == 0
    await eu.put("old:changed", "new")
    await eu.delete("old:deleted")
    restored = await run("restore", ".", "--name", "old", "--prefix", "old:", "--json")
    assert restored.code == 0
    assert [restored.json[name] for name in ("written", "unchanged", "expired", "superseded")] == [0, 1, 1, 2]
    assert await eu.get_many(["old:changed", "old:deleted", "old:same"]) == {
        "old:changed": "new", "old:deleted": None, "old:same": 3,
    }  # fmt: skip
    lines = await run("export", ".", "--name", "old", "--prefix", "old:")
    assert (await program.run("import", cwd=cluster.directory, stdin=lines.out.encode())).code == 0
    assert await eu.get_many(["old:changed", "old:deleted", "old:same"]) == {
        "old:changed": 1, "old:deleted": 2, "old:same": 3,
    }  # fmt: skip


def _copy_of(keys: list[str]) -> Callable[[], Awaitable[set[str]]]:
    async def copy() -> set[str]:
        return set(keys)

    return copy


async def test_what_was_acknowledged_before_a_backup_is_in_it(cluster: LocalCluster, eu: Client, run: Run) -> None:
    acknowledged: list[str] = []

    async def write(worker: int) -> None:
        for number in range(10_000):
            await eu.put(f"load:{worker}:{number}", number)
            acknowledged.append(f"load:{worker}:{number}")

    writing = [asyncio.create_task(write(worker)) for worker in range(16)]
    before = await eventually(_copy_of(acknowledged), lambda keys: len(keys) > 500)
    assert (await run("create", "loaded", "--dc", "eu")).code == 0
    for task in writing:
        task.cancel()
    await asyncio.gather(*writing, return_exceptions=True)
    places = [cluster.directory / node / "backups" / "loaded" / node for node in ("eu-1", "eu-3")]
    lines = await run("export", *places, "--prefix", "load:")
    assert before <= {json.loads(line)["key"] for line in lines.out.splitlines()}


async def test_requests_that_cannot_be_carried_out_are_explained(cluster: LocalCluster, run: Run) -> None:
    create = partial(run, "create", "twice", "--dc", "us")
    made = (await create("--json")).json
    assert (await create("--json")).json == made  # it was repeated: nothing is made again
    about = Path(made[0]["directory"]) / ABOUT
    about.write_text(json.dumps({**json.loads(about.read_text()), "period_ms": [1000, 1000]}))
    again = await create()
    assert again.code == 2
    assert "backup 'twice' already exists" in again.complaint
    one_of_three = await run("verify", made[2]["directory"])
    assert one_of_three.code == 1
    assert "all data centers: 256 partitions have too few replicas in the backup" in one_of_three.out
    assert (await run("create", "later", "--dc", "us")).code == 0
    assert "twice): pass --name" in (await run("verify", "us-1", "us-2")).complaint
    assert (await run("delete", "twice", "--dc", "us")).code == 0
    assert [one["name"] for one in (await run("list", "--dc", "us", "--json")).json].count("later") == 3
    assert "contains no backup" in (await run("verify", cluster.nodes["us-1"].name + "/db")).complaint
    tables = [*(cluster.directory / "us-1" / "backups" / "later" / "us-1" / STORE).glob("*.sst")]
    copy = cluster.directory / "damaged"
    shutil.copytree(tables[0].parent.parent, copy)
    content = (copy / STORE / tables[0].name).read_bytes()
    (copy / STORE / tables[0].name).write_bytes(randbytes(len(content) // 2) + content[len(content) // 2 :])
    damaged = await run("verify", copy)
    assert damaged.code == 2
    assert "damaged" in damaged.complaint


async def test_a_backup_in_the_place_of_a_store_is_no_continuation_of_the_node(
    cluster: LocalCluster, run: Run, tmp_path: Path
) -> None:
    """Dots that the node issued after the backup must not be issued again."""
    assert (await run("create", "put-back", "--dc", "us")).code == 0
    place = cluster.directory / "us-1" / "backups" / "put-back" / "us-1"
    assert (place / ABOUT).exists()
    shutil.copytree(place / STORE, tmp_path / "db")
    shutil.copy(cluster.directory / "us-1" / identity.FILE_NAME, tmp_path)
    store = RocksStore(tmp_path / "db")
    owner = identity.Owner(cluster.config.cluster, "us", "us-1")
    who = identity.establish(identity.IdentityFile(tmp_path), store, owner, 7)
    store.close()
    assert who.incarnation == 7
    assert who.is_replacement


async def test_a_bucket_that_is_elsewhere_is_missed(tmp_path: Path) -> None:
    """The copies of one data center have no bucket that only another one holds."""
    config = load(DATACENTERS)
    carts = config.buckets["carts"].model_copy(update={"datacenters": ["eu"], "replication_factor": 1})
    placed = on_free_ports(config.model_copy(update={"buckets": {**config.buckets, "carts": carts}}))
    async with LocalCluster(placed, tmp_path / "placed") as cluster, crdtkv.connect(placed, datacenter="eu") as kv:
        await put_all(kv.bucket("carts"), {f"cart:{number}": number for number in range(30)})
        run = partial(program.run, "backup", cwd=cluster.directory)
        assert (await run("create", "all")).code == 0
        us = await run("verify", *(f"us-{number}" for number in (1, 2, 3)))
        assert us.code == 1
        assert "buckets in eu (1 replicas each): 256 partitions have too few" in us.out
        assert "buckets in all data centers: the backup contains every write" in us.out
        assert (await run("verify", "eu-1", "eu-2")).code == 1
        assert (await run("verify", "eu-1", "eu-2", "eu-3")).code == 0


async def test_members_that_have_expired_do_not_come_back(cluster: LocalCluster, eu: Client, run: Run) -> None:
    await eu.set("short").add("stays")
    await eu.set("short").add("goes", ttl=1)
    assert (await run("create", "short", "--dc", "eu")).code == 0
    await eventually(eu.set("short").members, lambda members: members == {"stays"})
    lines = await run("export", ".", "--name", "short", "--prefix", "short")
    assert "stays" in lines.out
    assert "goes" not in lines.out


async def test_missing_repeated_and_misspelt_inputs_fail_with_the_cause(eu: Client, tmp_path: Path) -> None:
    await eu.put("inputs", 1, consistency="LOCAL_ALL")
    listing, _ = await Catalog([eu]).create("inputs")
    one, two, _ = (Path(copy["directory"]) for copy in listing.copies)
    for places, buckets, prefix, cause in (
        ([one], [], b"", "incomplete"),
        ([one, shutil.copytree(one, tmp_path / "again")], [], b"", "eu-1 is given twice"),
        ([one, two, tmp_path / "eu3"], [], b"", "eu3: no such directory"),
        ([one, two], ["default", "cart"], b"", "no bucket 'cart': it has cache, carts"),
        ([one, two], [], b"imputs", "starts with 'imputs'"),
    ):
        with pytest.raises(ConfigError, match=cause), closing(backup_in(places)) as backup:
            backup.select(buckets, prefix, may_be_incomplete=False)
    with closing(backup_in([one])) as backup:
        assert len(list(backup.select([], b"inputs", may_be_incomplete=True))) == 1


async def test_a_backup_that_only_some_nodes_have_can_be_deleted(eu: Client, us: Client) -> None:
    listing, _ = await Catalog([us]).create("partial")
    shutil.rmtree(listing.copies[0]["directory"])
    assert await Catalog([eu, us]).delete("partial") == []
    with pytest.raises(InvalidRequest, match="no node has a backup 'partial'"):
        await Catalog([eu, us]).delete("partial")


async def test_imported_keys_get_the_default_ttl_unless_their_expiry_is_null(other: LocalCluster) -> None:
    async with crdtkv.connect(other.config) as kv:
        brief = kv.bucket("brief")
        for uses_bucket_ttl in (False, True):
            never = {} if uses_bucket_ttl else {"expires_at_s": None}
            await write_record(brief, {"key": "k", "value": uses_bucket_ttl, **never}, 3600)
            assert ((await brief.entry("k")).expires_at_s is not None) == uses_bucket_ttl
