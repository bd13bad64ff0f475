"""In format 2, no object is rewritten, and the loss of one costs only the times that need its changes."""

import gzip
import shutil

import pytest

from crdtkv.archive.accounting import Change, end_history_at
from crdtkv.archive.ledger import BucketState, Gap, Ledger, Rollback, Series
from crdtkv.backup import recovery, segments
from crdtkv.backup.archive_objects import Archive, archives_at
from crdtkv.backup.archive_pruning import prune
from crdtkv.backup.archive_writer import ArchiveWriter
from crdtkv.backup.destination import Directory
from crdtkv.backup.recovery import Reading, checked_at, recoverable_at
from crdtkv.backup.repository import Repository
from crdtkv.backup.selection import Purpose, Selection
from crdtkv.errors import StorageError
from tests.unit.archive.test_stored import backup, ms, segments_at

BACKUPS = [backup(1.05), backup(3.55)]
TIMES = [ms(hour + tenths / 10) for hour in range(1, 6) for tenths in (2, 4, 8)]


class History:
    """Five hours. Each has three changes, and an idle round after each."""

    def __init__(self, directory, first_format=2):
        self.archive = Archive(Directory(directory), "shop")
        self.writer, self.ledger = ArchiveWriter(self.archive), Ledger(cluster="shop", run="a", buckets={"b": []})
        for hour in range(1, 6):
            self.ledger.format = first_format if hour < 3 else 2
            self.begin(hour)
            self.ledger.buckets["b"].append(BucketState(ms(hour), 0, {"ttl_s": hour, "datacenters": None}, True, True))
            self.ledger.delays.append(Gap(ms(hour), ms(hour) + 1, "late"))
            self.ledger.rollbacks.append(Rollback(ms(hour), ms(hour) + 1, "eu", {"eu": 3}))
            for at_ms in TIMES[3 * hour - 3 : 3 * hour]:
                self.round(at_ms, b"x")
                self.round(at_ms + ms(0.1))

    def begin(self, hour):
        ledger, times = self.ledger, dict.fromkeys(("began_ms", "first_ms", "last_ms"), ms(hour))
        ledger.series.append(Series(number=hour, run=ledger.run, replicated_ms={}, format=ledger.format, **times))

    def round(self, at_ms, *payloads):
        self.ledger.until_ms = self.ledger.polled_ms = self.ledger.series[-1].last_ms = at_ms
        self.writer.append(self.ledger, [Change(at_ms, one) for one in payloads])


def replayed(source, at_ms):
    return [one.at_ms for one in source.archive.changes(source.ledger, source.from_ms, at_ms, lambda *_: None)]


def served(directory):
    """Return the times that are offered, having checked their changes."""
    offered = set()
    for source in checked_at(Directory(directory), BACKUPS):
        for at_ms in [at_ms for at_ms in TIMES for first, last in source.spans if first <= at_ms <= last]:
            assert replayed(source, at_ms) == [one for one in TIMES if source.base.began_ms < one <= at_ms]
            offered.add(at_ms)
    return sorted(offered)


def flip_a_bit(path):
    content = bytearray(path.read_bytes())
    content[len(content) // 2] ^= 4
    path.write_bytes(content)


@pytest.mark.parametrize("lose", [lambda path: path.unlink(), lambda path: path.write_bytes(b"\x1f"), flip_a_bit])
def test_any_one_object_costs_at_most_the_times_from_its_changes_to_the_next_backup(tmp_path, lose):
    History(tmp_path)
    needed = dict(zip([path for path in segments_at(tmp_path) if not path.suffix], TIMES, strict=True))
    for path in [*segments_at(tmp_path), *tmp_path.glob("archives/*")]:
        content, lost_ms = path.read_bytes(), needed.get(path, ms(9))
        lose(path)
        assert served(tmp_path) == [one for one in TIMES if one < lost_ms or lost_ms < ms(3.55) < one], path
        path.write_bytes(content)


def test_a_listing_says_which_changes_it_has_not_read_unless_it_verifies_all(tmp_path, monkeypatch):
    monkeypatch.setattr(recovery, "READ_SEGMENTS", 2)
    History(tmp_path)
    flip_a_bit([path for path in segments_at(tmp_path) if not path.suffix][1])
    for reading, unread_ms, is_found in ((Reading(), TIMES[-3], False), (Reading(reads_all=True), 0, True)):
        spans = checked_at(Directory(tmp_path), BACKUPS, reading)[0].spans
        assert (reading.unread_ms, spans[-1].last_ms < TIMES[1]) == (unread_ms, is_found)


def test_the_segments_alone_rebuild_the_ledger(tmp_path):
    history = History(tmp_path)
    assert history.archive.ledger() == history.ledger
    shutil.rmtree(tmp_path / "archives")
    assert [one.ledger() for one in archives_at(Directory(tmp_path))] == [history.ledger]
    shutil.rmtree(tmp_path / "changes/2/shop/000002-a")
    assert served(tmp_path) == TIMES[:3] + TIMES[8:]


def test_an_archive_of_format_1_continues_and_its_ledger_is_not_indispensable_afterward(tmp_path):
    History(tmp_path, first_format=1)
    assert served(tmp_path) == TIMES
    for path in tmp_path.glob("archives/*@*"):
        path.unlink()
    assert served(tmp_path) == TIMES


def test_a_damaged_last_segment_is_not_passed_over(tmp_path):
    History(tmp_path).round(ms(5.95), b"x")
    segments_at(tmp_path)[-1].write_bytes(b"")
    source = recoverable_at(Directory(tmp_path), BACKUPS)[-1]
    assert source.spans[-1].last_ms < source.ledger.last_ms == ms(5.95)
    with pytest.raises(StorageError, match="damaged"):
        replayed(source, ms(5.95))


def test_a_round_that_was_not_stored_whole_does_not_count(tmp_path, monkeypatch):
    history = History(tmp_path)
    before = history.archive.ledger()
    monkeypatch.setattr(segments, "SEGMENT_BYTES", 1)
    history.round(ms(5.95), b"x", b"y")
    segments_at(tmp_path)[-1].unlink()
    assert history.archive.ledger() == before


def test_the_late_segments_of_a_displaced_run_do_not_count(tmp_path):
    history = History(tmp_path)
    successor = history.archive.ledger().model_copy(update={"run": "0"})
    ArchiveWriter(history.archive).append(successor, [])
    history.round(ms(5.95), b"x")
    assert history.archive.ledger() == successor


def test_a_later_format_is_not_taken_for_damage(tmp_path):
    archive = History(tmp_path).archive
    max(tmp_path.glob("archives/*")).write_bytes(gzip.compress(b'{"format": 3, "cluster": "shop"}'))
    with pytest.raises(StorageError, match="later version"):
        archive.ledger()


def test_an_unreadable_last_hour_fails_a_check_of_the_latest_time(tmp_path):
    History(tmp_path)
    for path in [*tmp_path.glob("changes/2/shop/000005-a/*"), max(tmp_path.glob("archives/*"))]:
        path.write_bytes(b"")
    with pytest.raises(StorageError, match="missing or damaged after"):
        Selection(Repository(Directory(tmp_path)), (), Purpose(only_checks=True), print).at(BACKUPS, None, False)


@pytest.mark.parametrize("lost", ["floor-*", "summary-000005-*"])
def test_after_a_prune_neither_the_floor_nor_the_last_summary_is_needed(tmp_path, lost):
    history, kept = History(tmp_path), backup(5.1)
    prune(history.archive, [kept])
    history.ledger.floor_ms = history.archive.floor_ms(history.ledger)
    history.ledger.forget_before(history.ledger.floor_ms)
    history.round(ms(5.95))
    next(tmp_path.glob(f"archives/shop@{lost}")).unlink()
    [source] = recoverable_at(Directory(tmp_path), [*BACKUPS, kept])
    assert source.spans == [(kept.period_ms[1], ms(5.95))]


@pytest.mark.parametrize("series", ["[12]", "[23]"])
def test_pruning_spares_the_series_that_it_cannot_read(tmp_path, series):
    archive = History(tmp_path).archive
    for path in [*tmp_path.glob(f"changes/2/shop/00000{series}-a/*"), *tmp_path.glob("archives/*")]:
        path.write_bytes(b"")
    assert prune(archive, BACKUPS).files == 0


def test_times_that_were_given_up_do_not_return_with_a_lost_object(tmp_path):
    history = History(tmp_path)
    end_history_at(history.ledger, ms(2))
    history.begin(2)
    history.ledger.series[-1].number = 6
    history.round(ms(2), b"x")
    for path in (max(tmp_path.glob("archives/*")), min(tmp_path.glob("changes/2/shop/000005-a/*"))):
        path.unlink()
    ledger = checked_at(Directory(tmp_path), BACKUPS)[0].ledger
    assert 0 < ledger.lost_until_ms <= ledger.last_ms == ms(2)
