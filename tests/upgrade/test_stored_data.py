"""Whatever a release stored is intact after an upgrade, and its clients keep working."""

import json

import pytest

from crdtkv.version import CLUSTER_VERSION, VERSION

from .mixed_cluster import NODES, MixedCluster
from .releases import COMMITS, CURRENT


def keys_in(export):
    return sorted((record.get("type", "register"), record["key"]) for record in map(json.loads, export.splitlines()))


@pytest.mark.parametrize("version", COMMITS)
async def test_data_and_clients_of_a_release_survive_an_offline_upgrade(cluster, releases, version):
    old = releases[version]
    await cluster.start(old, *NODES)
    await cluster.program(old, "every_type", "write:replicated")
    await cluster.cli(old, "export", "old.jsonl")
    exported = keys_in((cluster.directory / "old.jsonl").read_text())
    if version == "0.1.0":
        refusal = await cluster.cli(CURRENT, "scan", exit_code=3)
        assert f"the client runs crdtkv {VERSION} (wire version 3), its peer crdtkv 0.1.0" in refusal
    else:
        await cluster.program(old, "every_type", "touch:replicated")
        backups = json.loads(await cluster.cli(old, "backup", "create", "old", "--dc", "eu", "--json"))
        assert (
            keys_in(await cluster.cli(CURRENT, "backup", "export", *(one["directory"] for one in backups))) == exported
        )
    await cluster.converged()

    # Two nodes stop cleanly. The others crash with hints, outbox rows and stream messages still undelivered.
    for name in ("eu-3", "us-1"):
        await cluster.nodes[name].stop()
    await cluster.program(old, "every_type", "write:pending")
    await cluster.kill("eu-1", "eu-2")

    await cluster.start(CURRENT, *NODES)
    await cluster.converged()
    await cluster.program(CURRENT, "every_type", "check,remote:replicated", "check,remote,resume:pending")
    assert f"now at version {CLUSTER_VERSION}" in await cluster.cli(CURRENT, "upgrade")
    await cluster.program(old, "every_type", "write:upgraded")
    await cluster.converged()
    await cluster.program(old, "every_type", "check,remote:upgraded", "check,resume:replicated")
    await cluster.cli(CURRENT, "import", "old.jsonl", "--bucket", "copy")
    assert keys_in(await cluster.cli(CURRENT, "export", "--bucket", "copy")) == exported


async def test_a_backup_is_not_restored_into_a_cluster_at_an_earlier_version(cluster, releases, tmp_path):
    (tmp_path / "source").mkdir()
    async with MixedCluster(tmp_path / "source") as source:
        await source.start(CURRENT, *NODES)
        await source.cli(CURRENT, "put", "key", "value")
        await source.cli(CURRENT, "backup", "create", "--dc", "eu", "--to", str(tmp_path / "backups"))
    await cluster.start(releases["0.2.0"], *NODES)
    refusal = await cluster.cli(CURRENT, "backup", "restore", str(tmp_path / "backups"), exit_code=2)
    assert f"the backup needs cluster version {CLUSTER_VERSION}, but eu is at an earlier one" in refusal
    assert keys_in(await cluster.cli(CURRENT, "export")) == []
