"""When a store counts its disk as slow."""

import pytest

from crdtkv.storage.read_pace import AMONG_READS, CACHED_ROWS, FAST_TRIALS, PAGE_ROWS_MIN, ReadPace

FAST_S, SLOW_S = 0.000_005, 0.001


@pytest.fixture
def pace():
    """A pace that has seen only fast trials."""
    pace = ReadPace()
    for _ in range(FAST_TRIALS):
        assert pace.is_slow
        pace.tried(FAST_S, 1.0)
    assert not pace.is_slow
    return pace


def test_rare_slow_reads_are_ignored_and_frequent_ones_are_not(pace):
    for number in range(10 * AMONG_READS):
        pace.read(FAST_S if number % AMONG_READS else SLOW_S)
    assert not pace.is_slow
    for took_s in (SLOW_S, FAST_S) * 3:
        pace.read(took_s)
    assert pace.is_slow


def test_a_slow_trial_postpones_the_next_one_and_starts_the_count_again():
    pace = ReadPace()
    for took_s in [FAST_S] * (FAST_TRIALS - 1) + [SLOW_S, FAST_S]:
        pace.tried(took_s, 1.0)
    assert (pace.is_slow, pace.trial_at_s) == (True, 1.5)


def test_a_disk_that_is_not_needed_does_not_stay_slow():
    pace = ReadPace()
    for _ in range(CACHED_ROWS):
        pace.probed(is_cached=True)
    assert not pace.is_slow


def test_pages_follow_the_speed_of_scans(pace):
    pace.scanned(500, 500 * FAST_S)
    assert pace.page_rows(500) == 500
    pace.scanned(500, 5000 * SLOW_S)
    assert pace.page_rows(500) == PAGE_ROWS_MIN
    for _ in range(10):
        pace.scanned(2, 2 * FAST_S)
    assert pace.page_rows(500) == 500
