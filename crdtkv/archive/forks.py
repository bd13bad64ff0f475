"""Finds the rollbacks after which the history of a bucket went on from older data.

The archive then has two branches. A replay through both would merge writes that know nothing of each other: a deleted
value would return, and the rights of a bounded counter would be spent twice.
"""

from collections import Counter
from collections.abc import Collection, Iterator
from typing import NamedTuple

from crdtkv.archive.ledger import Ledger
from crdtkv.config.model import BucketConfig
from crdtkv.wire.archive_marks import RESOLUTION_MS


class Fork(NamedTuple):
    """Most nodes of all data centers but the `survivors` went back at once. The first branch ends at `end_ms`."""

    end_ms: int
    survivors: list[str]
    #: Those that went back with writes that they had yet to replicate.
    ahead: list[str]

    def concerns(self, bucket: BucketConfig) -> bool:
        """Return whether the survivors may lack writes of a bucket."""
        return self.has_backlog_of(bucket) or not any(map(bucket.placement.includes, self.survivors))

    def has_backlog_of(self, bucket: BucketConfig) -> bool:
        """Return whether a survivor stores a bucket, but may have been behind."""
        return all(any(map(bucket.placement.includes, names)) for names in (self.ahead, self.survivors))


def forks_in(ledger: Ledger) -> Iterator[Fork]:
    """Yield the forks of an archive in order."""
    for at_ms, sizes in sorted({one.from_ms: one.sizes for one in ledger.rollbacks}.items()):
        silent = [one for one in ledger.rollbacks if one.from_ms <= at_ms < one.until_ms]
        nodes, until_ms = Counter(one.datacenter for one in silent), min([one.until_ms for one in silent], default=0)
        survivors = [name for name, size in sizes.items() if 2 * nodes[name] <= size]
        if len(survivors) < len(sizes) and not any(at_ms < one.from_ms < until_ms for one in ledger.rollbacks):
            end_ms = min(at_ms + RESOLUTION_MS, until_ms)  # with the writes since the last reports
            yield Fork(end_ms, survivors, sorted({one.datacenter for one in silent if one.had_backlog} - {*survivors}))


def branch_of(ledger: Ledger, began_ms: int, selected: Collection[str]) -> Ledger:
    """Return an archive up to the first fork of some buckets (all) after a time."""
    for fork in forks_in(ledger):
        end_ms = fork.end_ms
        states = [one for name, one in ledger.buckets_at(0, end_ms - 1).items() if name in selected or not selected]
        buckets = [BucketConfig(**one.options) for one in states if one.options is not None]
        if began_ms < end_ms and any(map(fork.concerns, buckets)):
            series = [one.model_copy(update={"last_ms": min(one.last_ms, end_ms)}) for one in ledger.series]
            return ledger.model_copy(update={"series": series})
    return ledger
