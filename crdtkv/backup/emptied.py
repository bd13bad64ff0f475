"""Finds the buckets that were backed up after a loss and before its repair, so that `latest` would lack their data.

A schedule or an archiver may back up a cluster that has begun on empty disks, or has accepted the loss of a shard. The
backups show only that enough disks were exchanged for that. So this is a reason to ask, and lapses after two days.

Nodes that go back to snapshots together with all their witnesses keep their disks' names. Only an archiver sees that.
It also sees whether a data center was lost with a backlog, which a fill from the others does not repair.
"""

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from crdtkv.backup.manifest import Manifest
from crdtkv.backup.timelines import GONE_AFTER_MS, Timeline
from crdtkv.config.model import BucketConfig


class Emptied(NamedTuple):
    """Some buckets, and the last backup from `before` their loss."""

    before: Manifest
    buckets: list[str]


def emptied_in(line: Timeline, timelines: Sequence[Timeline]) -> Iterator[Emptied]:
    """Yield the recent losses in a timeline and at its beginning that no restore is known to have followed."""
    newest = line.newest()
    if newest.restored_buckets is None:
        return
    earlier = [one for one in timelines if one.cluster == line.cluster and one.first_ms < line.first_ms]
    inherited = [max(earlier, key=lambda one: one.last_ms).newest(line.first_ms)] if earlier else []
    backups = [one for one in (*inherited, *line.backups) if one.is_complete]
    for number, before in enumerate(backups, 1):
        after = next((one for one in backups[number:] if one.identity.disks.keys() & before.identity.disks), None)
        if after is None or line.last_ms - after.order[0] > GONE_AFTER_MS:
            continue
        repaired = {*newest.restored_buckets, *newest.dropped_buckets}
        if not newest.identity.has_other_life_than(before.identity):
            repaired.difference_update(before.restored_buckets or ())
        forks = [one for one in line.forks if before.period_ms[0] < one.end_ms <= after.period_ms[0]]
        # An archiver that is down, or waits for a backup, has yet to record the fork.
        ahead = [name for name, at_ms in line.backlogs_ms.items() if at_ms <= after.period_ms[0]]
        lost = []
        for name, one in before.buckets.items():
            is_new = _has_new_disks(one.options, before, after)
            is_emptied = bool(is_new) and all(is_new.values())
            has_backlog = len(one.options.datacenters or ()) != 1 and any(map(is_new.get, ahead))
            if has_backlog or any(fork.has_backlog_of(one.options) for fork in forks):
                lost += [] if name in newest.dropped_buckets else [name]
            elif name not in repaired and (is_emptied or any(fork.concerns(one.options) for fork in forks)):
                lost.append(name)
        if lost:
            yield Emptied(before, lost)


def _has_new_disks(bucket: BucketConfig, before: Manifest, after: Manifest) -> dict[str, bool]:
    """Return whether each data center of a bucket has exchanged all its disks, or as many as a key has replicas."""
    factors, found = {node.datacenter: node.replication_factor for node in after.nodes}, {}
    for name in filter(bucket.placement.includes, before.identity.disks.keys() & after.identity.disks):
        old, new = {*before.identity.disks[name]}, {*after.identity.disks[name]}
        exchanged = min(len(old - new), len(new - old))
        found[name] = old.isdisjoint(new) or exchanged >= (bucket.replication_factor or factors[name])
    return found
