"""Backups of earlier releases stay usable, and those releases never prune what they cannot judge."""

import json

import pytest

from .mixed_cluster import NODES, MixedCluster
from .releases import COMMITS, CURRENT


@pytest.mark.parametrize("version", [*COMMITS][2:])
async def test_a_destination_is_shared_until_the_upgrade_and_restores_its_buckets(cluster, releases, version, tmp_path):
    old, place = releases[version], str(tmp_path / "backups")
    (tmp_path / "source").mkdir()
    async with MixedCluster(tmp_path / "source") as source:
        await source.start(old, *NODES)
        await source.cli(old, "bucket", "create", "patients", "--datacenters", "eu", "--ttl", "86400")
        await source.cli(old, "put", "ada", "diagnosis", "--bucket", "patients")
        await source.cli(old, "backup", "create", "old", "--to", place)
        await source.cli(CURRENT, "backup", "create", "rolling", "--to", place)
        await source.cli(old, "backup", "verify", place, "--name", "rolling")

    await cluster.start(CURRENT, *NODES)
    await cluster.cli(CURRENT, "backup", "verify", place, "--name", "old")
    await cluster.cli(CURRENT, "backup", "restore", place, "--name", "old")
    bucket = json.loads(await cluster.cli(CURRENT, "bucket", "show", "patients", "--json"))
    assert (bucket["datacenters"], bucket["ttl_s"]) == (["eu"], 86_400)
    assert "diagnosis" in await cluster.cli(CURRENT, "get", "ada", "--bucket", "patients")

    await cluster.cli(CURRENT, "backup", "create", "new", "--to", place)
    if version == "0.3.0":
        assert "later version" in await cluster.cli(old, "backup", "prune", place, "--keep", "1", exit_code=2)
    else:
        await cluster.cli(old, "backup", "prune", place, "--keep", "3")
        await cluster.cli(CURRENT, "backup", "verify", place, "--name", "new")
    listed = json.loads(await cluster.cli(CURRENT, "backup", "list", "--from", place, "--json"))
    assert [one["name"] for one in listed] == ["old", "rolling", "new"]


async def test_a_backup_of_0_2_0_is_restored_into_nodes_of_that_release(cluster, releases, tmp_path):
    old = releases["0.2.0"]
    (tmp_path / "source").mkdir()
    async with MixedCluster(tmp_path / "source") as source:
        await source.start(old, *NODES)
        for key in ("kept", "deleted"):
            await source.cli(old, "put", key, "value")
        copies = json.loads(await source.cli(old, "backup", "create", "old", "--dc", "eu", "--json"))
    await cluster.start(old, *NODES)
    await cluster.cli(old, "delete", "deleted")
    restored = json.loads(
        await cluster.cli(CURRENT, "backup", "restore", *(one["directory"] for one in copies), "--json")
    )
    assert (restored["written"], restored["superseded"], restored["failed"]) == (1, 1, 0)
    words = "undelete", *(one["directory"] for one in copies), "--bucket", "default", "--yes", "--json"
    undone = json.loads(await cluster.cli(CURRENT, "backup", *words))
    assert (undone["written"], undone["unchanged"], undone["uncertain"]) == (1, 1, 0)
