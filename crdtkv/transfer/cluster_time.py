"""The time by which an import, a restore or an undelete judges expiries: that of the nodes.

By a fast clock of its own, it would skip live keys and shorten the lives of the others. The difference is kept for the
whole process, which runs one command: sources convert TTLs to Unix times in other threads, and must use the same clock.
"""

import contextlib
import time
from collections.abc import Iterator
from typing import Any, Final

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.client.bucket import Bucket
from crdtkv.client.internal import scope_of
from crdtkv.crdt.entry import Entry
from crdtkv.errors import CrdtkvError
from crdtkv.quorum.level import ONE

#: A smaller difference may be only the delay of the node's reply.
NEGLIGIBLE_S: Final = 1.0
_ahead_s = [0.0]


def now_s() -> float:
    """Return the Unix time of the cluster; outside `following`, that of this machine."""
    return time.time() + _ahead_s[-1]


def visible(entry: Entry) -> Entry:
    """Return an entry without its expired parts."""
    return entry.at(from_wall_ms(int(1000 * now_s())))


@contextlib.contextmanager
def following(reading_ms: int) -> Iterator[None]:
    """Follow the time that a node has just reported; 0 if it is unknown."""
    ahead_s = reading_ms / 1000 - time.time()
    _ahead_s.append(ahead_s if reading_ms and abs(ahead_s) > NEGLIGIBLE_S else 0.0)
    try:
        yield
    finally:
        _ahead_s.pop()


async def reading_ms(bucket: Bucket[Any]) -> int:
    """Ask a node for its time, with no more than the `read` grant. Below cluster version 3, it is unknown."""
    try:
        found = await scope_of(bucket).ref("register", b"any").query("expiry", (), ONE, None)
    except CrdtkvError:
        return 0  # the command waits for the cluster, or reports the error for each key
    return int(found[0])
