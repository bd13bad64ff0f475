"""A queue of upkeep counts what is due, whatever happens to its rows."""

from random import Random

import pytest

from crdtkv.node.replica.due_rows import SURVEY_ROWS, DueRows, Item, KeyedRows
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore


def queue_of(count):
    queue = DueRows(MemoryStore(), rows.CHANGED)
    for number in range(count):
        queue.put(Item(number, b"key", b""))
    return queue


@pytest.mark.parametrize("seed", range(5))
def test_count_and_oldest_row_are_exact_while_rows_move_and_the_clock_goes_back(seed):
    random, queue, times, now_ms = Random(seed), KeyedRows(MemoryStore(), rows.WAITS), {}, 1000
    for _ in range(400):
        key = b"%d" % random.randrange(30)
        if random.random() < 0.7:
            times[key] = now_ms + random.randrange(-20, 20)
            queue.replace(queue.of(key), Item(times[key], key, b""))
        else:
            times.pop(key, None)
            queue.discard(key)
        random.choice([queue.take_new, queue.take_waiting])(3)
        now_ms += -9 if random.random() < 0.03 else 1
        queue.survey(now_ms)
        due = [at_ms for at_ms in times.values() if at_ms <= now_ms]
        assert queue.due == len(due)
        assert not due or queue.oldest_ms == min(due)
    assert len(queue.store.scan(*rows.EXPIRY_RANGE, 100)) == 2 * len(times)


def test_a_survey_counts_a_page_at_a_time():
    queue = queue_of(SURVEY_ROWS + 5)
    queue.survey(10_000)
    assert (queue.due, queue.is_counted) == (SURVEY_ROWS, False)
    queue.survey(10_000)
    assert (queue.due, queue.is_counted) == (SURVEY_ROWS + 5, True)


def test_rows_that_a_purge_has_deleted_leave_the_count():
    queue = queue_of(10)
    queue.survey(10)
    queue.take_new(5)
    for at_ms in (2, 7):
        queue.store.delete(rows.due_row(rows.CHANGED, at_ms, b"key"))
    assert (len(queue.take_new(100)), len(queue.take_waiting(100)), queue.due) == (4, 8, 8)
