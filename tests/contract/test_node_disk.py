"""What the identity file says of the end of a node, and what the next start concludes."""

import asyncio
from pathlib import Path
from unittest.mock import Mock

import pytest

from crdtkv.config.model import StorageConfig
from crdtkv.errors import StorageError
from crdtkv.server import node_disk
from crdtkv.server.node_disk import NodeDisk
from crdtkv.storage import rows
from crdtkv.storage.identity import Owner
from crdtkv.storage.positions import position_of


def started(data: Path) -> NodeDisk:
    disk = NodeDisk(data, StorageConfig(), Owner("shop", "eu", "eu-1"))
    disk.establish()
    return disk


def commit(disk, number, is_synced=True):
    position = position_of(disk.who.incarnation, 7, number)
    disk.store.put(rows.POSITION, position)
    disk.store.commit()
    disk.marker.note(position, is_durable=False)
    if is_synced:
        disk.marker.note(position, is_durable=True)


@pytest.mark.parametrize("end", ["orderly", "last sync failed", "disk failed", "another failure"])
@pytest.mark.parametrize("is_same_boot", [True, False])
def test_which_ends_count_as_a_power_loss(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, end: str, is_same_boot: bool
) -> None:
    boot = tmp_path / "boot_id"
    boot.write_text("monday\n")
    monkeypatch.setattr(node_disk, "_BOOT_ID", boot)
    disk = started(tmp_path / "data")
    commit(disk, 1)
    if end == "orderly":
        asyncio.run(disk.close(is_sound=True))
    elif end == "last sync failed":
        with monkeypatch.context() as patched:
            store = Mock(wraps=disk.store)
            store.sync.side_effect = StorageError("the disk has failed")
            patched.setattr(disk, "store", store)
            with pytest.raises(StorageError):
                asyncio.run(disk.close(is_sound=True))
    else:
        if end == "disk failed":
            disk.mark_failed()
        asyncio.run(disk.close(is_sound=False))
    if not is_same_boot:
        boot.write_text("tuesday\n")
    disk = started(tmp_path / "data")
    is_noted = disk.store.get(rows.POWER_LOSS) is not None
    asyncio.run(disk.close(is_sound=True))
    assert is_noted == (end in ("last sync failed", "disk failed") or (end == "another failure" and not is_same_boot))


def test_without_a_name_of_the_boot_every_disorderly_end_counts(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(node_disk, "_BOOT_ID", tmp_path / "missing")
    started(tmp_path / "data").store.close()
    disk = started(tmp_path / "data")
    assert disk.store.get(rows.POWER_LOSS) is not None
    asyncio.run(disk.close(is_sound=True))
