"""`Retention`: which backups to keep.

Backups of clusters that run side by side, or of different data centers, do not replace each other, and an incomplete
backup replaces none. Whatever its age, a backup stays while it is the last copy of something: of a bucket that has
moved to other data centers, or of a data center that was down for the later backups, or has lost all its disks since.
"""

from collections.abc import Iterable
from typing import NamedTuple

from crdtkv.backup.manifest import Manifest
from crdtkv.backup.timelines import Timeline


class Retention(NamedTuple):
    """Keep the `newest` complete backups, at least one, and all that are younger than `days`."""

    newest: int = 1
    days: float = 0.0

    def keeps(self, newer: int, age_s: float) -> bool:
        """Return whether a backup stays for its age, or because there are so few `newer` ones."""
        return newer < max(1, self.newest) or (self.days > 0 and age_s < self.days * 86_400)

    def expired(self, timelines: Iterable[Timeline], now_s: float) -> tuple[list[str], dict[str, str]]:
        """Return the other backups, the newest first: those to delete, and the last copies with what they preserve."""
        series: dict[tuple[str, ...], list[tuple[Manifest, Timeline]]] = {}
        expired, last_copies = [], {}
        backups = [(one, line) for line in timelines for one in line.backups]
        for one, line in sorted(backups, key=lambda pair: pair[0].order, reverse=True):
            later = series.setdefault((one.cluster, *sorted(one.datacenters)), [])
            newer = [backup for backup, other in later if other.takes_over(line)]
            # Of two backups that are dated out of order, the earlier one was wrong only if its time is still to come.
            made_at_s = one.order[0] / 1000 if one.order[0] <= 1000 * now_s else one.made_at_s
            if not self.keeps(len(newer), now_s - made_at_s):
                if what := _only_in(one, newer):
                    last_copies[one.name] = what
                else:
                    expired.append(one.name)
            if one.is_complete:
                later.append((one, line))
        return expired, last_copies


def _only_in(old: Manifest, newer: list[Manifest]) -> str:
    """Describe what a backup has that no newer one replaces; "" if there is nothing."""
    heirs = [one for one in newer if _continues(one, old)]
    if not heirs:
        return "a data center of which no later backup has a disk"
    if not old.buckets:
        omitted = set.intersection(*(set(one.omitted_buckets) for one in heirs))
        return f"bucket {', '.join(sorted(omitted))}, possibly" if omitted else ""
    left = _included(old)
    for one in heirs:
        if one.buckets:
            left -= {*_included(one), *one.dropped_buckets}
    return f"bucket {', '.join(sorted(left))}" if left else ""


def _included(manifest: Manifest) -> set[str]:
    return {name for name, bucket in manifest.buckets.items() if bucket.is_included}


def _continues(new: Manifest, old: Manifest) -> bool:
    """Return whether two backups have a disk in common in each data center of the older one, as far as it tells."""
    disks = {(node.datacenter, disk) for node in new.nodes for disk in (node.incarnation, "")}
    shared = {node.datacenter for node in old.nodes if (node.datacenter, node.incarnation) in disks}
    return shared == {node.datacenter for node in old.nodes}
