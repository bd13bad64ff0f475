"""Finds the buckets whose horizon has passed a backup, so that a restore could bring back deleted keys.

Without its tombstone, a deleted key looks like a lost one. Such a restore is always reported. It needs consent where a
bucket has a grace period of its own, which even last night's backup may exceed. Earlier releases, which had no such
buckets, merged with a warning, and scripts rely on that.
"""

import time
from collections.abc import Iterable, Mapping
from typing import NamedTuple

from crdtkv.admin.findings import Statuses, answering
from crdtkv.crdt.entry import Entry
from crdtkv.ids import parse_identity
from crdtkv.transfer import cluster_time


class Outdated(NamedTuple):
    """The deletes of a bucket between two Unix times may be forgotten."""

    bucket: str
    made_at_s: float
    horizon_s: float

    def __str__(self) -> str:
        first, last = (time.strftime("%Y-%m-%d %H:%M:%S", time.gmtime(at_s)) for at_s in self[1:])
        return (
            f"the backup is older than the horizon of bucket {self.bucket}: "
            f"keys that were deleted between {first} and {last} UTC may come back"
        )


def horizon_in(statuses: Statuses, bucket: str) -> int:
    """Return the latest horizon of a bucket at any node, in Unix milliseconds."""
    return max([node.tombstones.horizons_ms.get(bucket, 0) for _, _, node in answering(statuses)], default=0)


def outdated_in(statuses: Statuses, buckets: Iterable[str], made_at_s: float) -> dict[str, Outdated]:
    """Return those of some buckets whose horizon is after a backup, according to any node."""
    horizons_s = {name: horizon_in(statuses, name) / 1000 for name in sorted(buckets)}
    return {name: Outdated(name, made_at_s, at_s) for name, at_s in horizons_s.items() if at_s > made_at_s}


def with_live_keys(outdated: Mapping[str, Outdated], entries: Iterable[tuple[bytes, Entry]]) -> dict[str, Outdated]:
    """Return the outdated buckets of which a backup has anything to bring back."""
    harmless = set(outdated)
    remaining = iter(entries)
    while harmless and (found := next(remaining, None)):
        if not cluster_time.visible(found[1]).is_tombstone:
            harmless.discard(parse_identity(found[0]).bucket)
    return {name: one for name, one in outdated.items() if name not in harmless}
