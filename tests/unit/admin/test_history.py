"""The samples behind the dashboard's charts."""

import asyncio
import json

import pytest

from crdtkv.admin import history as history_module
from crdtkv.admin import recorder
from crdtkv.admin.history import History
from crdtkv.admin.history_file import FILE_NAME, HistoryFile
from crdtkv.admin.node_status import NodeStatus
from crdtkv.admin.rates import load_of, requests_between

from .snapshots import snapshot, status, survey_document


def samples(history, after_s=0):
    return json.loads(history.document(1000 * after_s))["samples"]


def between(before, now):
    return requests_between(NodeStatus(**before), NodeStatus(**now))


def test_rates_and_latencies_are_those_between_two_statuses():
    before = status(10, get=100, put=50)
    now = status(12, get=300, put=90, failed_put=4, slow_put=6, forward=1000)
    assert load_of(between(before, now)) == pytest.approx((100, 25, 2, 0.756, 79.167), abs=0.001)


@pytest.mark.parametrize(
    "counter",
    [
        "requests_forbidden",
        "requests_throttled",
        "requests_refused",
        "client_requests_over_budget",
        "connections_refused",
    ],
)
def test_requests_refused_on_arrival_are_errors_without_a_latency(counter):
    before, now = status(10, get=100) | {"counters": {counter: 5}}, status(12, get=300) | {"counters": {counter: 45}}
    assert load_of(between(before, now)) == pytest.approx((100, 0, 20, 0.75, 0.995))


def test_a_node_that_has_restarted_counts_from_its_start():
    assert load_of(between(status(100, get=1000), status(2, get=10))).reads == 5


def test_without_requests_there_is_no_latency():
    assert load_of(between(status(1, get=5), status(2, get=5))) == (0, 0, 0, None, None)


def test_latency_buckets_of_another_version_are_ignored():
    other = {**status(2), "requests": [["get", "ONE", "ok", [1, 2]]]}
    assert between(status(1, get=5), other) == []


def test_a_node_that_dies_keeps_its_past_and_returns_without_a_spike():
    history = History()
    for at_s in (10, 20, 30, 40, 50):
        history.add(
            snapshot(at_s, eu_1=status(at_s, get=at_s), eu_2=status(at_s, get=2 * at_s) if at_s != 30 else None)
        )
    assert [one["nodes"].get("eu-2", {}).get("reads") for one in samples(history)] == [None, 2, None, None, 2]
    assert [one["cluster"].get("reads") for one in samples(history)] == [None, 3, 1, 1, 3]


def test_a_link_has_the_backlog_of_all_its_sources_and_the_age_of_the_oldest():
    history = History()
    one, other = ({"lag": {"us": {"rows": rows, "age_s": age_s}}} for rows, age_s in ((2, 5), (3, 1)))
    history.add(snapshot(1, eu_1=one, eu_2=other, us_1=None))
    assert samples(history)[0]["links"] == {"eu>us": {"rows": 5, "age_s": 5}}


def test_an_hour_is_kept():
    history = History()
    for at_s in range(20, 7201, 20):
        history.add(snapshot(at_s, eu_1=status(at_s)))
    assert [one["at_ms"] // 1000 for one in samples(history)] == [*range(3600, 7201, 20)]
    assert [one["at_ms"] // 1000 for one in samples(history, after_s=7180)] == [7200]


def test_samples_stay_in_order_when_the_clock_is_set_back():
    history = History()
    for uptime_s, at_s in enumerate((10, 20, 30, 15)):
        history.add(snapshot(at_s, eu_1=status(uptime_s)))
    assert [one["at_ms"] for one in samples(history)] == [10_000, 15_000]


def test_a_large_cluster_is_sampled_less_often():
    history = History()
    history.add(snapshot(1, **{f"eu_{number}": None for number in range(40)}))
    assert history.step_s == 40


def test_only_a_clock_outside_the_time_of_the_survey_has_an_offset():
    found = snapshot(
        11, eu_1={"wall_ms": 10_000}, eu_2={"wall_ms": 10_900}, us_1={"wall_ms": 14_000}, us_2={"wall_ms": 8_000}
    )
    assert found.clock_offsets_ms == {"eu-1": 0, "eu-2": 0, "us-1": 3000, "us-2": -2000}


async def test_recording_continues_after_surveys_that_fail(monkeypatch, tmp_path):
    monkeypatch.setattr(recorder, "FIRST_S", 0)
    one = recorder.Recorder(None)
    one.history.step_s = 0
    monkeypatch.setattr(history_module, "STEP_S", 3600)
    answers, asked_last = [TimeoutError(), RuntimeError()], asyncio.Event()

    async def survey(_):
        if answers:
            raise answers.pop()
        asked_last.set()
        return survey_document(eu_1=status(1))

    one.survey = survey
    running = asyncio.create_task(one.run(tmp_path))
    await asyncio.wait_for(asked_last.wait(), 60)
    running.cancel()
    assert len(samples(one.history)) == 1


async def test_a_restarted_recorder_continues_the_last_hour(monkeypatch, tmp_path):
    monkeypatch.setattr(recorder, "FIRST_S", 0)
    monkeypatch.setattr(History, "step_s", property(lambda _: 0, lambda *_: None), raising=False)

    async def record(*times_s):
        left, is_done = [*times_s], asyncio.Event()

        async def survey(_):
            if not left:
                is_done.set()
                await asyncio.Future()
            now_ms = 1000 * left.pop(0)
            monkeypatch.setattr(recorder, "_now_ms", lambda: now_ms)
            return survey_document()

        monkeypatch.setattr(recorder, "_now_ms", lambda: 1000 * times_s[0])
        one = recorder.Recorder(survey)
        running = asyncio.create_task(one.run(tmp_path))
        await asyncio.wait_for(is_done.wait(), 60)
        running.cancel()
        return [sample["at_ms"] // 1000 for sample in samples(one.history)]

    assert await record(10, 20, 30) == [10, 20, 30]
    with (tmp_path / FILE_NAME).open("ab") as file:
        file.write(b'\xff\n[]\n{"at_ms":35000}\n{"at_ms":40000,"clus')
    assert await record(3615) == [20, 30, 3615]
    assert await record(3620) == [20, 30, 3615, 3620]


def test_the_file_stays_bounded(tmp_path):
    file = HistoryFile(tmp_path)
    for number in range(20):
        kept = [str(one) for one in range(number, number + 3)]
        file.save(kept)
        assert file.read()[-3:] == kept
        assert len(file.read()) <= 6


def test_a_file_that_cannot_be_written_is_logged_once_and_caught_up(tmp_path, caplog):
    file = HistoryFile(tmp_path / "missing")
    file.save(["1"])
    file.save(["1", "2"])
    assert caplog.text.count("cannot be written") == 1
    (tmp_path / "missing").mkdir()
    file.save(["1", "2", "3"])
    assert file.read() == ["1", "2", "3"]
