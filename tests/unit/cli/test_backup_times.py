"""A time is read as it was meant, or refused; the local clock decides nothing in silence."""

import time

import pytest

import crdtkv.sync
from crdtkv.backup.times import shown_time
from crdtkv.cli.cluster import backups
from crdtkv.cli.cluster.backup_times import time_ms_of
from crdtkv.client.cluster_clock import ClusterClock
from crdtkv.errors import InvalidRequest
from crdtkv.transfer import cluster_time

DAY = "2026-03-08"
AMBIGUOUS = (
    " 14.45| 14,5|T14:45.30|T1445.5|-14-15|_09-05| 14:45-15| 14:00-14:30| 09:00-09:05|+01:00|+01|-05:00|T14:45+05.30"
    "|T14:45+01:75|T02:45p+01:00|T14:455Z| 14:45+01:00 UTC"
)
AT_14 = (
    "T14| 14.00|_14-00|-14:00|-1400|_140000|t14:00z| 14:00 Z|T14:00:00,0004|T14:00:00.000000001Z| 15:00:00 +0100"
    "|T15+01|T09-05:00| 09:00:00-05| 09:00-05|T10:30-03:30|T19:45+05:45| 14:00:00 +0000 UTC|+14:00:00|-09:00-05:00"
    "|T14:00,0|T14:00:00:0004|T15:00:00.000 +01"
)


@pytest.mark.parametrize(
    "text", [*(DAY + one for one in AMBIGUOUS.split("|")), "20260308101500Z", "1M ago", "1m2d ago"]
)
def test_an_ambiguous_time_is_refused(text):
    with pytest.raises(InvalidRequest, match=r"^--until "):
        time_ms_of(text, "--until")


@pytest.mark.parametrize("text", [*(DAY + one for one in AT_14.split("|")), "20260308T140000Z", "2026-W10-7T14:00"])
def test_other_spellings_are_read(text):
    assert shown_time(time_ms_of(text)) == f"{DAY}T14:00:00.000Z"


def test_the_end_of_a_day_is_the_start_of_the_next():
    assert time_ms_of(f"{DAY}T24:00") == time_ms_of("2026-03-09")
    with pytest.raises(InvalidRequest):
        time_ms_of(f"{DAY}T24:01")


@pytest.mark.parametrize("text", ["90m ago", "1H30M ago", "90M AGO", "90 Minutes ago", "1.5h ago"])
def test_a_relative_time_counts_back_from_that_of_the_nodes(text, capsys):
    clock = ClusterClock()
    clock.follow(lambda: time_ms_of(DAY) / 1000)
    with cluster_time.following(clock):
        assert shown_time(time_ms_of(text)) == "2026-03-07T22:30:00.000Z"
    assert not capsys.readouterr().err


def test_a_relative_time_without_a_cluster_names_the_clock(capsys, monkeypatch):
    monkeypatch.setattr(time, "time", lambda: 3600)
    assert time_ms_of("10m ago") == 3_000_000
    assert "this machine's clock, which shows 1970-01-01T01:00:00.000Z" in capsys.readouterr().err


@pytest.mark.parametrize("command", [backups.export, backups.verify])
def test_values_that_only_the_local_clock_has_expired_are_reported(command, tmp_path, capsys, monkeypatch):
    with crdtkv.sync.embedded(tmp_path) as kv:
        kv.put("whole", 1, ttl=3600)
        kv.put("later", 1, ttl=36_000)
        kv.set("part").add("stays")
        kv.set("part").add("goes", ttl=3600)
    command([str(tmp_path / "db")])
    assert "clock" not in capsys.readouterr().err
    fast_s = time.time() + 7200
    monkeypatch.setattr(time, "time", lambda: fast_s)
    command([str(tmp_path / "db")])
    assert "values of 2 keys are left out" in capsys.readouterr().err
