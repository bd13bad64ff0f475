"""The stored archive: which backup serves a time, what pruning leaves, and damage."""

import os
import time
import tracemalloc

import pytest

from crdtkv.archive.accounting import Change
from crdtkv.archive.ledger import Gap, Ledger, Series
from crdtkv.backup import archive_pruning, segments
from crdtkv.backup.archive_objects import Archive
from crdtkv.backup.archive_writer import ArchiveWriter
from crdtkv.backup.destination import Directory
from crdtkv.backup.manifest import Manifest, NodeCopy
from crdtkv.backup.pruning import Pruning, delete
from crdtkv.backup.recovery import choose, recoverable_at
from crdtkv.backup.repository import Repository
from crdtkv.backup.retention import Retention
from crdtkv.cli.cluster.backup_times import time_ms_of
from crdtkv.errors import ConfigError, InvalidRequest, StorageError


def ms(hours):
    return int(hours * 3_600_000)


def backup(hours, datacenters=("eu",), disk=""):
    times = {"made_at_s": hours * 3600, "period_ms": (ms(hours), ms(hours) + 500)}
    node = NodeCopy(node="eu-1", datacenter="eu", epoch=1, version="", files=[], incarnation=disk, **times)
    where = {"cluster": "shop", "datacenters": datacenters, "complete_datacenters": datacenters}
    return Manifest(name=f"at{int(hours)}", is_complete=True, missing_nodes=[], nodes=[node], **where)


DAMAGES = [lambda _: b"", lambda data: data[:-3], lambda data: data[:14] + b"?" + data[15:]]
BACKUPS = [backup(1.5, ("eu", "us")), backup(3.5), backup(7.5)]


@pytest.fixture(params=[1, 2])
def archive(tmp_path, request):
    """Nine hours with a change in each, and a loss in the sixth."""
    archive = Archive(Directory(tmp_path), "shop")
    ledger = Ledger(cluster="shop", run="0", losses=[Gap(ms(6), ms(7), "eu-1 was removed")])
    ledger.format = request.param
    for hour in range(1, 10):
        ledger.until_ms = ms(hour + 0.75)
        times = {"began_ms": ms(hour), "first_ms": ms(hour), "last_ms": ms(hour + 1)}
        ledger.series.append(Series(number=hour, run="0", replicated_ms={}, format=ledger.format, **times))
        ArchiveWriter(archive).append(ledger, [Change(ms(hour + 0.75), b"%d" % hour)])
    return archive


def segments_at(directory):
    return sorted(path for path in directory.glob("changes/**/*") if path.is_file())


def replay(directory, hours, warn=None):
    source, at_ms = choose(recoverable_at(Directory(directory), BACKUPS), hours and ms(hours), [], warn)
    return source.base.name, b"".join(
        one.payload for one in source.archive.changes(source.ledger, source.from_ms, at_ms, lambda *_: None, warn)
    )


@pytest.mark.usefixtures("archive")
@pytest.mark.parametrize(("hours", "found"), [(3.5, ("at1", b"12")), (5.5, ("at3", b"34")), (None, ("at7", b"789"))])
def test_a_time_is_replayed_from_the_last_backup_that_had_ended(tmp_path, hours, found):
    assert replay(tmp_path, hours) == found


@pytest.mark.usefixtures("archive")
def test_a_time_in_a_gap_is_refused_with_its_neighbors_unless_writes_may_be_missing(tmp_path):
    with pytest.raises(ConfigError, match=r"eu-1 was removed.*earlier.*T06:00:00.000Z.*later.*T07:30:00.500Z"):
        replay(tmp_path, 7.2)
    warnings = []
    assert replay(tmp_path, 7.2, warnings.append) == ("at3", b"3456")
    assert "may be missing: eu-1 was removed" in warnings[0]
    for hours in (1, 11):
        with pytest.raises(ConfigError, match="cannot be recovered"):
            replay(tmp_path, hours, warnings.append)


def prune(directory, backups, retention, own_s=36_000):
    repository = Repository(Directory(directory))
    for one in backups:
        repository.publish("run", one)
    pruning = Pruning(repository, retention, own_s)
    return delete(repository, pruning.expired, pruning)


@pytest.mark.usefixtures("archive")
@pytest.mark.parametrize("own_s", [36_000, 1e9])
def test_a_period_keeps_the_older_backup_that_its_beginning_needs_whatever_the_local_clock(tmp_path, own_s):
    prune(tmp_path, [backup(1.5), backup(3.5), backup(7.5)], Retention(days=5 / 24), own_s)
    assert Repository(Directory(tmp_path)).names() == ["at3", "at7"]
    assert replay(tmp_path, 5) == ("at3", b"34")


@pytest.mark.usefixtures("archive")
def test_a_backup_that_slow_clocks_have_dated_stays_the_newest_and_serves_no_time(tmp_path):
    backups = [backup(1.5), backup(3.5), backup(2.5).model_copy(update={"after_ms": ms(3.5) + 1})]
    assert [one.base.name for one in recoverable_at(Directory(tmp_path), backups)] == ["at1", "at3"]
    prune(tmp_path, backups, Retention())
    assert Repository(Directory(tmp_path)).names() == ["at2"]


def test_the_last_changes_of_a_former_cluster_go_with_its_backups(archive, tmp_path):
    archive_pruning.prune(archive, [])
    for path in tmp_path.glob("archives/*.gz"):
        os.utime(path, (0, 0))
    assert (archive_pruning.prune(archive, []).files, segments_at(tmp_path)) == (1, [])


def test_pruning_follows_the_retention_although_a_backup_of_other_data_centers_stays(archive, tmp_path):
    assert archive_pruning.prune(archive, BACKUPS).files == 0
    assert prune(tmp_path, BACKUPS, Retention(newest=2)).files == 2
    assert replay(tmp_path, 5.5) == ("at3", b"34")
    with pytest.raises(ConfigError, match="no backup of the archive precedes"):
        replay(tmp_path, 2.5, print)


def test_the_last_copy_of_a_lost_cluster_keeps_its_changes(archive, tmp_path):
    prune(tmp_path, [backup(3.5, disk="lost"), backup(7.5, disk="new")], Retention())
    assert replay(tmp_path, 5.5) == ("at3", b"34")


def test_without_backups_only_a_running_archiver_keeps_changes(archive, tmp_path):
    assert archive_pruning.prune(archive, []).files == 8
    ArchiveWriter(archive).append(archive.ledger().model_copy(update={"run": ""}), [])
    assert (archive_pruning.prune(archive, []).files, segments_at(tmp_path)) == (1, [])


@pytest.mark.usefixtures("archive")
@pytest.mark.parametrize("damage", DAMAGES)
def test_damage_is_an_error_that_names_the_object(tmp_path, damage):
    path = segments_at(tmp_path)[3]
    path.write_bytes(damage(path.read_bytes()))
    with pytest.raises(StorageError, match=path.name):
        replay(tmp_path, 5.5)


@pytest.mark.usefixtures("archive")
def test_a_missing_segment_is_an_error(tmp_path):
    segments_at(tmp_path)[3].unlink()
    with pytest.raises(StorageError, match="missing"):
        replay(tmp_path, 5.5)
    assert replay(tmp_path, 5.5, print) == ("at3", b"3")


@pytest.mark.parametrize("archive", [1], indirect=True)
@pytest.mark.parametrize("damage", DAMAGES)
def test_a_damaged_ledger_of_format_1_is_an_error(archive, tmp_path, damage):
    path = tmp_path / "archives/shop.json.gz"
    path.write_bytes(damage(path.read_bytes()))
    with pytest.raises(StorageError, match=r"shop\.json\.gz is damaged"):
        archive.ledger()


@pytest.mark.parametrize("count", [23, 24, 256])
def test_a_backlog_is_split_into_segments(archive, tmp_path, monkeypatch, count):
    monkeypatch.setattr(segments, "SEGMENT_BYTES", count)
    ArchiveWriter(archive).append(
        archive.ledger().model_copy(update={"until_ms": ms(10)}), [Change(ms(9.8), b"x")] * (9 * count + 1)
    )
    assert archive.ledger().series[-1].segments == 11
    assert replay(tmp_path, None) == ("at7", b"789" + b"x" * (9 * count + 1))


def test_oversized_segments_of_an_earlier_release_are_not_held_in_memory(archive, monkeypatch):
    for _ in range(8):
        ArchiveWriter(archive).append(archive.ledger(), [Change(ms(9.8), bytes(40_000))] * 100)
    monkeypatch.setattr(segments, "SEGMENT_BYTES", 40_000)
    ledger = archive.ledger()
    tracemalloc.start()
    try:
        size = sum(len(one.payload) for one in archive.changes(ledger, ms(9.8), ms(10), lambda *_: None))
        assert tracemalloc.get_traced_memory()[1] < size / 2 == 16_000_000
    finally:
        tracemalloc.stop()


def test_pruning_deletes_as_it_lists_and_lists_no_segment_that_stays(archive, tmp_path, monkeypatch):
    walk, listed, steps = Directory.walk, [], []

    def noted(directory, folder, *bounds):
        for found in walk(directory, folder, *bounds):
            listed.extend([found] if folder.startswith("changes") and "000009" not in folder else [])
            yield found

    monkeypatch.setattr(Directory, "walk", noted)
    monkeypatch.setattr(archive_pruning, "DELETES_QUEUED", 2)
    archive_pruning.prune(archive, BACKUPS[2:], lambda count: steps.append((count, len(listed))))
    assert (steps, len(listed)) == ([(2, 2), (4, 4), (6, 6)], 6)
    assert replay(tmp_path, None) == ("at7", b"789")


def test_pruning_removes_only_old_partial_files(archive, tmp_path):
    old, new = (tmp_path / f"changes/tmp{name}.crdtkv-partial" for name in "ab")
    old.touch()
    new.touch()
    os.utime(old, (0, 0))
    archive_pruning.prune(archive, BACKUPS)
    assert (old.exists(), new.exists()) == (False, True)


@pytest.mark.parametrize(
    "text",
    ["1970-01-01T02:00:00.000Z", "1970-01-01 02:00 UTC", "1970-01-01T03:00+01:00", "1h 30m ago", "90 minutes ago"],
)
def test_the_forms_of_a_time(text, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: 3.5 * 3600)
    assert time_ms_of(text) == ms(2)


@pytest.mark.parametrize("text", ["", "10m", "5 months ago", "1ms ago", "20260308", "0001-01-01", "999999999d ago"])
def test_anything_else_is_no_time(text):
    with pytest.raises(InvalidRequest, match="--at must be"):
        time_ms_of(text)
