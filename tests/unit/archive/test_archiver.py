"""What an archiver does with the stored archive: beside another archiver, and after a wrong clock."""

from contextlib import nullcontext
from pathlib import Path

import pytest

from crdtkv.archive.ledger import Ledger
from crdtkv.backup.archive_objects import Archive
from crdtkv.backup.archive_writer import ArchiveWriter
from crdtkv.backup.destination import Directory
from crdtkv.backup.repository import Repository
from crdtkv.config.loader import load
from crdtkv.errors import Forbidden, InvalidRequest
from crdtkv.operations import archiving
from tests.unit.archive.test_stored import backup, ms

CONFIG = load(Path(__file__).parents[3] / "datacenters.yaml")


def archiver_at(directory):
    return archiving.Archiver(CONFIG, Repository(Directory(directory)), None, None, print)


@pytest.mark.asyncio
async def test_a_second_archiver_stands_by_until_the_first_is_silent_and_then_fences_it(tmp_path, monkeypatch):
    now_ms = ms(1)
    monkeypatch.setattr(archiving.Archiver, "_now_ms", lambda _: now_ms)
    first, second = archiver_at(tmp_path), archiver_at(tmp_path)
    first._take_over("1")
    with pytest.raises(InvalidRequest, match="another archiver is running"):
        await second._stand_by(0)
    now_ms += archiving.STANDBY_MS
    await second._stand_by(0)
    second._take_over("2")
    with pytest.raises(InvalidRequest, match="taken over"):
        first._store([], now_ms)


@pytest.mark.parametrize("form", [1, 2])
def test_backups_and_a_floor_from_a_clock_that_was_ahead_are_set_aside(tmp_path, form):
    archive, archiver = Archive(Directory(tmp_path), "shop"), archiver_at(tmp_path)
    ArchiveWriter(archive).append(Ledger(format=form, cluster="shop", polled_ms=ms(5)), [])
    archive.set_floor(archive.ledger(), ms(8))
    archiver._take_over("1")
    archiver._manifests = [backup(1), backup(9)]
    archiver._reject_future()
    assert ([base.name for base in archiver._bases], archive.floor_ms(archiver._ledger)) == (["at1"], ms(5))


@pytest.mark.asyncio
@pytest.mark.parametrize("command", ["run", "stop"])
async def test_a_refused_command_leaves_the_destination_as_it_was(tmp_path, monkeypatch, command):
    async def refuse(*_):
        raise Forbidden("admin", "")

    def stored():
        return {path: path.read_bytes() for path in tmp_path.glob("*/*")}

    if command == "stop":
        archiver_at(tmp_path)._take_over("1")
    before = stored()
    monkeypatch.setattr(archiving, "connected", lambda *_: nullcontext({}))
    monkeypatch.setattr(archiving.Archiver, "_ask", refuse)
    with pytest.raises(Forbidden):
        await getattr(archiver_at(tmp_path), command)()
    assert stored() == before
