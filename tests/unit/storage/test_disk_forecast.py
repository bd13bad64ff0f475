"""A disk that keeps filling is foreseen; one that only breathes, or grew once, is not."""

import pytest

from crdtkv.server.disk_forecast import FILE_NAME, HOUR_S, DiskForecast

GB = 10**9


def forecasts(forecast, headroom_gb, hours, first=0):
    """Sample three times an hour; return the hours that were foreseen to be left, by hour."""
    found = {}
    for third in range(3 * first, 3 * hours):
        headroom = headroom_gb(third / 3)
        forecast.sample(None if headroom is None else int(headroom * GB), third * HOUR_S // 3)
        if forecast.full_in_s is not None:
            found[third / 3] = forecast.full_in_s / HOUR_S
    return found


def compactions(hour):
    return 20 * (round(3 * hour) % 3 != 1)


@pytest.mark.parametrize(("full_at", "told_from"), [(24, 12), (120, 48), (264, 100), (400, 232)])
def test_steady_growth_is_foreseen_without_a_gap_through_compactions(tmp_path, full_at, told_from):
    found = forecasts(DiskForecast(tmp_path), lambda hour: 100 - 100 * hour / full_at - compactions(hour), full_at)
    for third in range(3 * told_from, 3 * full_at):
        assert found[third / 3] == pytest.approx(full_at - third / 3, abs=1)


QUIET = {
    "slow growth under compactions": lambda hour: 25 - hour / 24 - compactions(hour),
    "a daily sawtooth": lambda hour: 100 - hour % 24,
    "busy days that expire at night": lambda hour: 50 + 2 * abs(hour % 24 - 12),
    "a weekly sawtooth": lambda hour: 100 - 30 * (hour % 168) / 168,
    "an import into a fresh node": lambda hour: 100 - 40 * min(hour, 2),
    "a later import": lambda hour: 100 - hour / 100 - 40 * min(max(hour - 99.5, 0), 1.5),
    "a long copy of shards": lambda hour: None if 100 < hour < 120 else 100 - hour / 100 - 80 * (hour > 100),
}


@pytest.mark.parametrize("name", QUIET)
def test_no_alarm_comes_from(tmp_path, name):
    assert forecasts(DiskForecast(tmp_path), QUIET[name], 200) == {}


def test_the_forecast_survives_a_restart_and_ends_when_space_is_freed(tmp_path):
    before = DiskForecast(tmp_path)
    forecasts(before, lambda hour: 100 - hour, 60)
    before.save()
    after = DiskForecast(tmp_path)
    assert forecasts(after, lambda _: 40, 1)[0] == 40
    assert forecasts(after, lambda _: 70, 2, first=1) == {}


def test_a_damaged_or_unwritable_file_is_only_logged(tmp_path, caplog):
    (tmp_path / FILE_NAME).write_bytes(b"40\n30\n20\n10\n\xff")
    assert forecasts(DiskForecast(tmp_path), lambda _: 0, 1) == {}
    DiskForecast(tmp_path / FILE_NAME).save()
    assert "cannot be read" in caplog.text
    assert "cannot be written" in caplog.text
