"""The archive of an earlier release is recovered, and continues after an upgrade."""

import json
import shutil
import time
from datetime import UTC, datetime
from pathlib import Path

import pytest

from crdtkv.wire.archive_marks import RESOLUTION_MS
from tests.integration.waiting import eventually

from .mixed_cluster import NODES, MixedCluster
from .releases import COMMITS, CURRENT


def records_in(export):
    """Return the records by type and key. Only the export of a backup says that a record never expires."""
    records = [json.loads(line, object_hook=without_no_expiry) for line in export.splitlines()]
    return {(record.get("type", "register"), record["key"]): record for record in records}


def without_no_expiry(fields):
    return {name: value for name, value in fields.items() if (name, value) != ("expires_at_s", None)}


async def archived(cluster, release, place, prefix):
    """Write and archive keys of every type; return a time that has them, and all records at that time."""
    await cluster.program(release, "every_type", f"write:{prefix}")
    at_s = time.time() + RESOLUTION_MS / 1000
    await cluster.converged()
    records = records_in(await cluster.cli(release, "export"))

    async def spans():
        await cluster.cli(release, "backup", "follow", place, "--once")
        (first,) = json.loads(await cluster.cli(release, "backup", "list", place, "--json"))
        return first["recoverable"]

    await eventually(spans, lambda found: found and found[-1]["until_s"] > at_s)
    return datetime.fromtimestamp(at_s, UTC).isoformat(), records


@pytest.mark.parametrize("version", [*COMMITS][4:])
async def test_an_archive_is_restored_and_continues_from_the_same_backup(cluster, releases, version, tmp_path):
    old, place = releases[version], str(tmp_path / "backups")
    await cluster.start(old, *NODES)
    await cluster.program(old, "every_type", "write:saved")
    await cluster.cli(old, "backup", "follow", place, "--once")
    early, at_early = await archived(cluster, old, place, "early")
    late, at_late = await archived(cluster, old, place, "late")

    (tmp_path / "rebuilt").mkdir()
    async with MixedCluster(tmp_path / "rebuilt") as rebuilt:
        await rebuilt.start(CURRENT, *NODES)
        for at, records in ((early, at_early), ("latest", at_late)):
            await rebuilt.cli(CURRENT, "backup", "verify", place, "--at", at)
            assert records_in(await rebuilt.cli(CURRENT, "backup", "export", place, "--at", at)) == records
            await rebuilt.cli(CURRENT, "backup", "restore", place, "--at", at)
            assert records_in(await rebuilt.cli(CURRENT, "export")) == records
        await rebuilt.program(CURRENT, "every_type", "check,remote:saved", "check,remote:early", "check,remote:late")

    for name in NODES:
        await cluster.start(CURRENT, name)
    await cluster.cli(CURRENT, "upgrade")
    _, upgraded = await archived(cluster, CURRENT, place, "upgraded")
    for at, records in ((late, at_late), ("latest", upgraded)):
        assert records_in(await cluster.cli(CURRENT, "backup", "export", place, "--at", at)) == records


async def test_keys_that_0_5_0_has_collected_with_their_values_are_recovered_without_them(tmp_path):
    """That release wrote `two_lives`, which must never be regenerated.

    Keys of every type that can expire got the value 100 and ten minutes to live, before or after the backup. They were
    collected, and then got the value 1 and fifty years. `served.jsonl` is an export of the cluster at the end.
    """
    shutil.copytree(Path(__file__).with_name("two_lives"), tmp_path, dirs_exist_ok=True)
    served = records_in((tmp_path / "served.jsonl").read_text())
    export = ("-m", "crdtkv.cli", "backup", "export", "backups", "--bucket", "sessions", "--at", "latest")
    assert len(served) == 39
    assert records_in(await CURRENT.run(*export, cwd=tmp_path)) == served
