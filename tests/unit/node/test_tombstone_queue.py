"""The lanes of the tombstone queue, compared with a dictionary."""

from random import Random

import pytest

from crdtkv.ids import identity_of
from crdtkv.node.replica.tombstone_queue import TombstoneQueue
from crdtkv.node.replica.tombstones import DROPPED_MAX, Noted, Tombstones
from crdtkv.ring.token import storage_key_of
from crdtkv.storage.memory import MemoryStore

HOUR_MS = 3_600_000


def key(name, bucket="b"):
    return storage_key_of(identity_of(bucket, "register", str(name)))


@pytest.mark.parametrize("seed", range(5))
def test_a_lane_counts_and_yields_what_is_due_whichever_way_keys_and_the_time_change(seed):
    random, queue, times = Random(seed), TombstoneQueue(MemoryStore(), 1), {}
    queue.add(key(0, "bb"), 0)
    lane = queue.open("b", 0)
    for _ in range(200):
        before_ms = random.randrange(HOUR_MS)
        is_counted = not lane.may_have_rows(before_ms)
        while not is_counted:
            is_counted = lane.survey(before_ms, 3)
        due = sorted((one for one in times if times[one] < before_ms), key=times.get)
        assert lane.due == len(due)
        assert not due or lane.oldest_ms == times[due[0]]
        assert [one for _ in range(len(due) // 4 + 1) for one in lane.take(before_ms, 4)] == due
        for one in map(key, random.sample(range(12), 3)):
            if one in times:
                queue.remove(one, times.pop(one))
            else:
                queue.add(one, times.setdefault(one, random.randrange(HOUR_MS)))


def test_only_the_last_dropped_tombstones_are_remembered():
    tombstones = Tombstones(MemoryStore())
    digests = [number.to_bytes(16, "big") for number in range(2 * DROPPED_MAX + 1)]
    for digest in digests:
        tombstones.drop(b"key", Noted(0, digest, 0, 0, 0, is_queued=False), 0.0)
    assert [tombstones.was_dropped(digests[at], 0.0) for at in (DROPPED_MAX - 1, DROPPED_MAX, -1)] == [
        False,
        True,
        True,
    ]
