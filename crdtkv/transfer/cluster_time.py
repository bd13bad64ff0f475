"""The time by which a command judges expiries: that of the nodes.

By a fast clock of its own, it would skip live keys and shorten the lives of the others. One clock serves the whole
process, which runs one command: sources convert TTLs to Unix times in other threads, and must use the same clock.
"""

import contextlib
from collections.abc import Iterator

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.client.cluster_clock import ClusterClock
from crdtkv.crdt.entry import Entry

_clocks = [ClusterClock()]


def now_s() -> float:
    """Return the Unix time of the cluster; unless that `is_known`, the time of this machine."""
    return _clocks[-1].now_s()


def is_known() -> bool:
    """Return whether the command follows nodes that have told their time."""
    return _clocks[-1].is_known


def visible(entry: Entry) -> Entry:
    """Return an entry without its expired parts."""
    return entry.at(from_wall_ms(int(1000 * now_s())))


@contextlib.contextmanager
def following(clock: ClusterClock) -> Iterator[None]:
    """Follow the clock of a client, open or closed, as `client.internal.clock_of` returns it."""
    _clocks.append(clock)
    try:
        yield
    finally:
        _clocks.remove(clock)
