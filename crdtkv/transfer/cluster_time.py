"""The time by which an import, a restore or an undelete judges expiries: that of the nodes.

By a fast clock of its own, it would skip live keys and shorten the lives of the others. The difference is kept for the
whole process, which runs one command: sources convert TTLs to Unix times in other threads, and must use the same clock.
"""

import contextlib
import os
import time
from collections.abc import Iterator
from typing import Any, Final

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.client.bucket import Bucket
from crdtkv.client.internal import scope_of
from crdtkv.crdt.entry import Entry
from crdtkv.quorum.level import ONE

#: A smaller difference is ignored, so that a correct clock is used as it is.
NEGLIGIBLE_S: Final = 1.0
_ahead_s = [0.0]


def now_s() -> float:
    """Return the Unix time of the cluster; outside `following`, that of this machine."""
    return time.time() + _ahead_s[-1]


def visible(entry: Entry) -> Entry:
    """Return an entry without its expired parts."""
    return entry.at(from_wall_ms(int(1000 * now_s())))


@contextlib.contextmanager
def following(ahead_s: float) -> Iterator[None]:
    """Follow a cluster whose time is so far ahead of this machine's."""
    _ahead_s.append(ahead_s)
    try:
        yield
    finally:
        _ahead_s.pop()


def difference_s(reading_ms: int, asked_s: float) -> float:
    """Return how far a node is ahead, given the time that it has just reported (0: none) and when it was asked."""
    reading_s, answered_s = reading_ms / 1000, time.time()
    if not reading_ms or asked_s - NEGLIGIBLE_S <= reading_s <= answered_s + NEGLIGIBLE_S:
        return 0.0
    return reading_s - answered_s


async def measure_s(bucket: Bucket[Any]) -> float:
    """Return how far the nodes are ahead. Below cluster version 3 they report no time.

    Raises:
        Forbidden: the user may not read the whole bucket.
        CrdtkvError: no node has answered. Each call asks about another key, whose replicas may be up.
    """
    asked_s = time.time()
    found = await scope_of(bucket).ref("register", os.urandom(8)).query("expiry", (), ONE, None)
    return difference_s(found[0], asked_s)
