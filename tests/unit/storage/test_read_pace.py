"""When a store counts its disk as slow."""

from crdtkv.storage.read_pace import AMONG_READS, FAST_TRIALS, PAGE_ROWS_MIN, QUIET_S, WAITS, ReadPace

FAST_S, SLOW_S, NOW_S = 0.000_005, 0.001, 1.0


def after(durations, sleeps=True):
    """Return the pace after reads, as a store reports them."""
    pace = ReadPace()
    for took_s in durations:
        if pace.suspects or took_s == SLOW_S:
            pace.read(took_s, sleeps and bool(pace.suspects), NOW_S)
    return pace


def test_frequent_waits_make_the_disk_slow_for_a_while():
    assert after([SLOW_S, FAST_S] * (WAITS + 1)).slow_until_s == NOW_S + QUIET_S


def test_rare_waits_do_not():
    assert not after(([SLOW_S] * 2 + [FAST_S] * AMONG_READS) * 10).slow_until_s


def test_long_reads_that_do_not_sleep_do_not():
    assert not after([SLOW_S] * 100, sleeps=False).slow_until_s


def test_only_an_unbroken_series_of_fast_trials_makes_it_fast_again():
    pace = after([SLOW_S] * 10)
    for took_s in [FAST_S] * (FAST_TRIALS - 1) + [SLOW_S] + [FAST_S] * FAST_TRIALS:
        assert pace.slow_until_s
        assert pace.tried(took_s, True, NOW_S) == (took_s == SLOW_S)
    assert (pace.slow_until_s, pace.trial_at_s) == (0, NOW_S + 0.5)


def test_pages_follow_the_speed_of_scans():
    pace = ReadPace()
    pace.scanned(500, 500 * FAST_S)
    assert pace.page_rows(500) == 500
    pace.scanned(500, 5000 * SLOW_S)
    assert pace.page_rows(500) == PAGE_ROWS_MIN
    for _ in range(10):
        pace.scanned(2, 2 * FAST_S)
    assert pace.page_rows(500) == 500
