"""`Newcomers`: keeps out the drops that a data center made before it belonged to the cluster.

A drop wins against everything (`ring.catalog`), so one that was made in a trial run of a data center would delete the
bucket of that name everywhere. `crdtkv datacenter add` checks for that. A data center that merely appears in the
configuration of a disk that has run before is *unchecked* instead, until it shows a catalog without such a drop. Until
then, its drops of buckets that may have entries here are refused.
"""

from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.replica.placements import placements_in
from crdtkv.ring.catalog import Catalog
from crdtkv.storage import rows
from crdtkv.storage.store import Store


class Newcomers:
    """The unchecked data centers of one node. Construct it before the store notes the present ones."""

    def __init__(self, cluster: ClusterView, store: Store) -> None:
        self._cluster = cluster
        self._store = store
        self._unchecked = self._names_in(rows.UNCHECKED_PEERS)
        #: By data center: the buckets whose drops were refused in its last catalog.
        self._refused: dict[str, list[str]] = {}
        if store.get(rows.DECLARED_BUCKETS) is not None or store.scan_keys(*rows.DATA_RANGE, 1):
            new = frozenset(cluster.peers) - self._names_in(rows.GEO_PEERS)
            self._note(frozenset([name for name in self._unchecked | new if self._is_only_configured(name)]))

    @property
    def unchecked(self) -> list[str]:
        """The data centers whose catalog this node has yet to accept, sorted."""
        return sorted([name for name in self._unchecked if self._is_only_configured(name)])

    def refused_drops(self, bucket: str) -> list[str]:
        """Return the data centers whose drop of a bucket is refused."""
        return [name for name in self.unchecked if bucket in self._refused.get(name, [])]

    def accepted(self, datacenter: str, heard: Catalog) -> Catalog:
        """Return the definitions of another data center that may be merged; check it, in the store's current batch."""
        if datacenter not in self.unchecked:
            return heard
        stored, generations = placements_in(self._store), self._cluster.generations
        ahead = [one.name for one in heard if one.generation > generations.get(one.name.encode(), 0)]
        refused = self._refused[datacenter] = [name for name in ahead if name in stored]
        if not refused:
            self._note(self._unchecked - {datacenter})
        return tuple([one for one in heard if one.name not in refused])

    def _is_only_configured(self, datacenter: str) -> bool:
        added = [peer.name for peer in self._cluster.ring.topology.added]
        return datacenter in self._cluster.peers and datacenter not in added

    def _names_in(self, row: bytes) -> frozenset[str]:
        return frozenset((self._store.get(row) or b"").decode().split())

    def _note(self, unchecked: frozenset[str]) -> None:
        if unchecked != self._unchecked:
            self._unchecked = unchecked
            self._store.put(rows.UNCHECKED_PEERS, "\n".join(sorted(unchecked)).encode())
