"""Finds the newest of the backups that were made as checkpoints on the nodes' disks.

Dates alone would mislead: a clock may have been wrong, and a node that was down may have added its copy of one backup
after it took part in the next. So a backup is ruled out if more nodes made another one after it than before it.
"""

from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from statistics import median_high, median_low
from typing import Protocol


class Copy(Protocol):
    """One node's part of a backup."""

    name: str
    node: str
    made_at_s: float
    #: The dates of the node's earlier copies, by name; None before release 0.6.0.
    follows: dict[str, float] | None


def latest_of(copies: Sequence[Copy], warn: Callable[[str], None]) -> str:
    """Return the name of the newest backup, and `warn` of any that may be newer. Dates decide if the order does not."""
    backups: dict[str, list[Copy]] = defaultdict(list)
    for copy in copies:
        backups[copy.name].append(copy)
    votes = _votes_of(copies)
    ruled_out = {earlier for (earlier, later), count in votes.items() if count > votes[later, earlier]}
    candidates = sorted(backups.keys() - ruled_out or backups)
    latest = max(candidates, key=lambda name: _date_of(backups[name]))
    begun_s = min(copy.made_at_s for copy in backups[latest])
    for other in sorted(backups.keys() - {latest}):
        advice = f"so it may have newer data: to read it, pass --name {other}"
        if votes[latest, other]:
            warn(f"some nodes made {other} after {latest}, {advice}")
        elif other in candidates and any(copy.made_at_s > begun_s for copy in backups[other]):
            warn(f"a copy of {other} has a later date than one of {latest}, {advice}")
    return latest


def _votes_of(copies: Sequence[Copy]) -> Counter[tuple[str, str]]:
    """Count the nodes that made two backups in an order, by the names of the earlier and the later one."""
    dates = {(copy.name, copy.node): copy.made_at_s for copy in copies}
    votes: Counter[tuple[str, str]] = Counter()
    for copy in copies:
        for name, followed_s in (copy.follows or {}).items():
            made_at_s = dates.get((name, copy.node))
            if made_at_s == followed_s:
                votes[name, copy.name] += 1
            elif made_at_s is not None and made_at_s > followed_s:
                # The name was reused since. This outweighs the nodes that still have a copy from its first use.
                votes[copy.name, name] += len(copies)
    return votes


def _date_of(copies: list[Copy]) -> float:
    """Return the median of the copies' dates.

    Of two middle dates, take the earlier, because a node may have added its copy late. For copies of older releases,
    take the later, as those releases did, because a slow clock may have dated one.
    """
    median = median_high if copies[0].follows is None else median_low
    return median(copy.made_at_s for copy in copies)
