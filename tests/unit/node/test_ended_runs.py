"""Remembered runs of ended keys change no answer, and spare a queue its finished jobs."""

from random import Random

import pytest

from crdtkv.node.replica import ended_runs
from crdtkv.node.replica.ended_runs import EndedRuns
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.rocks import RocksStore

LIVE, DELETED, NOW = b"", b"0", b"5"


class Index:
    def __init__(self, store):
        self.store, self.rows, self.passed = store, {}, 0
        self.runs = EndedRuns(self)

    def first_above(self, *arguments):
        reached = self.store.first_above(*arguments)
        self.passed += reached[1]
        return reached

    def put(self, row, end):
        self.rows[row] = end
        self.store.put(row, end)
        self.runs.written(row)

    def first(self, start, stop, now=NOW, limit=1000, reverse=False):
        """Ask again for as long as the row has ended, as a client does."""
        self.store.commit()
        while (row := self.runs.first_not_ended(start, stop, now, limit, reverse)) and LIVE < self.rows[row] <= now:
            start, stop = (start, row + b"\0") if reverse else (row, stop)
        return row


@pytest.mark.interpreted
@pytest.mark.parametrize("kind", ["memory", "rocks"])
def test_the_answers_are_those_of_a_search_through_all_rows(kind, tmp_path, monkeypatch):
    monkeypatch.setattr(ended_runs, "RUNS_MAX", 4)
    random, index = Random(1), Index(MemoryStore() if kind == "memory" else RocksStore(tmp_path))
    names = sorted(b"%02d%s" % (number, tail) for number in range(20) for tail in (b"", b"\0"))
    for _ in range(4000):
        if random.random() < 0.1:
            index.rows.pop(row := random.choice(names), None)
            index.store.delete(row)
        index.put(random.choice(names), random.choice([LIVE, b"4", b"6", *[DELETED] * 12]))
        start, stop = sorted(random.choices([b"", *names, b"z"], k=2))
        now, step = random.choice([b"3", b"5", b"7"]), random.choice((1, -1))
        shown = [row for row, end in sorted(index.rows.items()) if start <= row < stop and not LIVE < end <= now]
        assert index.first(start, stop, now, random.choice((1, 3, 99)), step < 0) == next(iter(shown[::step]), None)
    index.store.close()


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("prefixes", [[b"job:1"], [b"job:0", b"job:1"]])
def test_a_queue_reads_its_finished_jobs_once(prefixes, reverse):
    index, numbers = Index(MemoryStore()), iter(range(10**6))
    for _ in range(3000):
        index.put(b"job:1:%09d" % next(numbers), DELETED)
    assert index.first(b"job:", b"job;", reverse=reverse) is None
    for prefix in prefixes * 2:
        jobs = [b"%s:%09d" % (prefix, next(numbers)) for _ in range(ended_runs.RUNS_MAX + 1)]
        for job in jobs:
            index.put(job, LIVE)
        for job in jobs[:: -1 if reverse else 1]:
            assert index.first(b"job:", b"job;", reverse=reverse) == job
            index.put(job, DELETED)
            index.first(job + b"x", job + b"y")
    assert index.passed <= len(index.rows)


def test_an_overlong_bound_is_not_kept():
    index = Index(MemoryStore())
    index.put(b"b", DELETED)
    assert [index.first(b"a" * 10_000, b"c") for _ in range(2)] == [None, None]
    assert index.passed == 2
