"""`Retention`: which backups to keep.

Backups of different clusters, or of different data centers, do not replace each other, and an incomplete backup
replaces none.
"""

from collections import Counter
from collections.abc import Iterable
from typing import NamedTuple

from crdtkv.backup.manifest import Manifest


class Retention(NamedTuple):
    """Keep the `newest` complete backups, at least one, and all that are younger than `days`."""

    newest: int = 1
    days: float = 0.0

    def expired(self, manifests: Iterable[Manifest], now_s: float) -> list[str]:
        """Return the names of the other backups, the newest first."""
        newer: Counter[tuple[str, ...]] = Counter()
        found = []
        for one in sorted(manifests, key=lambda one: (one.made_at_s, one.name), reverse=True):
            series = (one.cluster, *sorted(one.datacenters))
            is_young = self.days > 0 and now_s - one.made_at_s < self.days * 86_400
            if newer[series] >= max(1, self.newest) and not is_young:
                found.append(one.name)
            newer[series] += one.is_complete
        return found
