"""Finds the newest of the backups that were made as checkpoints on the nodes' disks.

Dates alone would mislead: a clock may have been wrong, and a node that was down may have added its copy of one backup
after it took part in the next. So a backup is ruled out if more nodes made another one after it than before it.
"""

from collections import Counter, defaultdict
from collections.abc import Sequence
from statistics import median_high, median_low
from typing import Protocol


class Copy(Protocol):
    """One node's part of a backup."""

    name: str
    node: str
    made_at_s: float
    #: The dates of the node's earlier copies, by name; None before release 0.6.0.
    follows: dict[str, float] | None


def latest_of(copies: Sequence[Copy]) -> str:
    """Return the name of the newest backup. Dates decide among those that are not ruled out."""
    dates = {(copy.name, copy.node): copy.made_at_s for copy in copies}
    backups: dict[str, list[Copy]] = defaultdict(list)
    votes: Counter[tuple[str, str]] = Counter()
    for copy in copies:
        backups[copy.name].append(copy)
        for earlier, made_at_s in (copy.follows or {}).items():
            if dates.get((earlier, copy.node)) == made_at_s:
                votes[earlier, copy.name] += 1
    ruled_out = {earlier for (earlier, later), count in votes.items() if count > votes[later, earlier]}
    return max(sorted(backups), key=lambda name: (name not in ruled_out, _date_of(backups[name])))


def _date_of(copies: list[Copy]) -> float:
    """Return the median date. Of two, the later may be a late copy's, and the earlier that of an uncorrected clock."""
    median = median_high if copies[0].follows is None else median_low
    return median(copy.made_at_s for copy in copies)
