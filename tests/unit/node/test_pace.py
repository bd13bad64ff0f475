"""The turns of background jobs, on a thread on which a row takes as long as a test says."""

import pytest

from crdtkv.node.kernel.events import Now
from crdtkv.node.kernel.pace import PAUSE_MAX_S, ROWS_PER_S_MIN, SHARE, SLICE_S, WAIT_MAX_S, Job, Pace

ROW_S = 50e-6


def work(count=1, has_clients=True, slowdown=1.0, backlog=0, round_trip_s=0.0, seconds=10):
    """Return the rows a second of each job in the second half, the share of the thread, and the longest step."""
    pace = Pace(Now(0.0, 0))
    pace.has_clients = has_clients
    jobs = {Job(pace, ROW_S): 0 for _ in range(count)}
    now_s = step_s = longest_s = 0.0
    while now_s < seconds:
        pace.begin_step(Now(now_s, 0, step_s))
        step_s = 0.0
        for job in filter(Job.takes_turn, jobs):
            job.charge(rows := job.rows(1000))
            if backlog:
                job.spread(rows, backlog, 100)
            jobs[job] += rows * (now_s > seconds / 2)
            step_s += slowdown * rows * ROW_S
        longest_s = max(longest_s, step_s)
        now_s = max(now_s + step_s + round_trip_s * bool(step_s), min(job.due_at_s for job in jobs))
    rates = [2 * rows / seconds for rows in jobs.values()]
    return rates, sum(rates) * ROW_S * slowdown, longest_s


@pytest.mark.parametrize("count", [1, 5])
@pytest.mark.parametrize("slowdown", [1, 3])
def test_beside_clients_all_jobs_together_take_one_share_in_equal_slices(count, slowdown):
    rates, share, longest_s = work(count, slowdown=slowdown)
    assert share == pytest.approx(SHARE, rel=0.02)
    assert min(rates) == pytest.approx(max(rates), rel=0.05)
    assert longest_s == pytest.approx(slowdown * SLICE_S, rel=0.05)


@pytest.mark.parametrize("count", [1, 5])
def test_without_clients_they_take_the_whole_thread(count):
    rates, share, _ = work(count, has_clients=False)
    assert share > 0.98
    assert min(rates) == pytest.approx(max(rates), rel=0.1)


def test_a_job_that_stops_asking_holds_up_no_other():
    pace = Pace(Now(0.0, 0))
    first, second, third = (Job(pace, ROW_S) for _ in range(3))
    first.charge(1000)
    assert not second.takes_turn()
    turns = []
    for now_s in (1, 2):
        pace.begin_step(Now(now_s, 0))
        turns.append(third.takes_turn())
    assert turns == [False, True]


@pytest.mark.parametrize(
    ("backlog", "round_trip_s"), [(10, 0.0), (100_000, 0.0), (1_500_000, 0.0), (300_000, 0.1)], ids=str
)
def test_a_backlog_sets_the_rate_even_beyond_the_share_or_on_a_slow_disk(backlog, round_trip_s):
    [rate], _, _ = work(backlog=backlog, round_trip_s=round_trip_s, seconds=400)
    assert rate == pytest.approx(max(ROWS_PER_S_MIN, backlog / 100), rel=0.05)


@pytest.mark.parametrize("has_clients", [True, False])
def test_a_steady_flow_of_work_without_turns_stops_no_job(has_clients):
    pace = Pace(Now(0.0, 0))
    pace.has_clients = has_clients
    inflow, turns = Job(pace, ROW_S), {Job(pace, ROW_S): 0 for _ in range(2)}
    for step in range(3000):  # a minute of pages that take 20 ms each
        pace.begin_step(Now(0.02 * step, 0, 0.02))
        inflow.charge(400)
        for job in filter(Job.takes_turn, turns):
            turns[job] += 1
    assert min(turns.values()) >= 60 / (WAIT_MAX_S + 0.04) / len(turns)
    assert pace.free_at_s <= 60 + PAUSE_MAX_S
