"""What a start concludes from the run marker and the topology bucket, on real directories."""

import asyncio
import shutil

import pytest

from crdtkv.server.run_marker import RUNTIME_DIR, RunMarker
from crdtkv.storage import identity, rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.positions import position_of
from crdtkv.storage.start_check import Marked, StartCheck
from tests.contract.open_copy import copy_of_open
from tests.contract.test_node_disk import commit, started


@pytest.mark.parametrize(
    ("end", "has_marker", "has_bucket", "verdict"),
    [
        ("kill", True, False, "proven"),
        ("kill", False, True, "unproven"),
        ("clean", True, False, "proven"),
        ("clean", False, True, "proven"),
        ("clean", False, False, "unproven"),
        ("snapshot", True, False, "outdated"),
        ("snapshot", False, True, "outdated"),
        ("snapshot", False, False, "unproven"),
        ("failed volume", True, True, "unproven"),
    ],
)
def test_a_start_keeps_its_actor_only_with_proof(tmp_path, monkeypatch, end, has_marker, has_bucket, verdict):
    monkeypatch.setenv(RUNTIME_DIR, str(tmp_path / "run"))
    data = tmp_path / "data"
    disk = started(data)
    incarnation = disk.who.incarnation
    disk.outlive(0)
    commit(disk, 1)
    copy_of_open(data, tmp_path / "earlier")
    commit(disk, 2, is_synced=end != "failed volume")
    recorded = position_of(incarnation, 7, 1 if end == "failed volume" else 2)
    asyncio.run(disk.close(is_sound=end in ("clean", "snapshot")))
    if end in ("snapshot", "failed volume"):
        shutil.rmtree(data)
        (tmp_path / "earlier").rename(data)
    if not has_marker:
        shutil.rmtree(tmp_path / "run")
    asyncio.run(started(data).close(is_sound=True))  # a start that fails early must not erase the evidence
    disk = started(data)
    if has_bucket:
        disk.outlive(1)
    disk.check_continuity(recorded if has_bucket else b"")
    found = "unproven" if disk.store.get(rows.POWER_LOSS) else "proven"
    asyncio.run(disk.close(is_sound=True))
    assert (found if disk.who.incarnation == incarnation else "outdated") == verdict


@pytest.mark.parametrize("is_sole", [False, True])
def test_the_bucket_proves_no_start_of_a_sole_node(tmp_path, monkeypatch, is_sole):
    for boot in range(2):
        monkeypatch.setenv(RUNTIME_DIR, str(tmp_path / f"run-{boot}"))
        disk = started(tmp_path / "data")
        disk.outlive(boot)
        disk.check_continuity(b"", is_sole)
        commit(disk, 1)
        is_unproven = disk.store.get(rows.POWER_LOSS) is not None
        asyncio.run(disk.close(is_sound=True))
    assert is_unproven == is_sole


@pytest.mark.parametrize("flaw", ["", "another boot", "writable by others", "inside the data directory"])
def test_a_marker_that_may_be_wrong_is_ignored(tmp_path, monkeypatch, flaw):
    data, position = tmp_path / "data", position_of(1, 2, 3)
    monkeypatch.setenv(RUNTIME_DIR, str(data if flaw == "inside the data directory" else tmp_path))
    RunMarker(data, "eu-1", "monday").note(position, is_durable=False)
    if flaw == "writable by others":
        next(tmp_path.glob("crdtkv-*")).chmod(0o777)
    found = RunMarker(data, "eu-1", "friday" if flaw == "another boot" else "monday").found
    assert (found.committed == position) == (not flaw)


@pytest.mark.parametrize(("mounted", "is_shared"), [(".", True), ("data", False), ("/", False)])
def test_a_marker_notices_that_it_is_on_the_data_volume(tmp_path, monkeypatch, mounted, is_shared):
    monkeypatch.setenv(RUNTIME_DIR, str(tmp_path / "run"))
    monkeypatch.setattr("os.path.ismount", lambda place: place in (tmp_path / mounted, place.parent))
    assert RunMarker(tmp_path / "data", "eu-1", "monday").shares_volume == is_shared


def test_the_marker_proves_nothing_about_a_run_of_an_older_release(tmp_path):
    store, record, owner = MemoryStore(), identity.IdentityFile(tmp_path), identity.Owner("shop", "eu", "eu-1")
    position = position_of(1, 2, 3)
    store.put(rows.POSITION, position)
    identity.establish(record, store, owner, 1, "monday")
    StartCheck(record, owner, Marked(position, position)).establish(store, 2, "monday")
    assert store.get(rows.POWER_LOSS) == rows.IS_NEW
