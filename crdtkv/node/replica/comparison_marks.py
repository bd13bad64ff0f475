"""`ComparisonMarks`: the other data centers with which this node must compare what it stores.

A mark is set when entries are known not to reach another data center by the stream, or to be missing here: outbox rows
were dropped, another replica lost its outbox, a data center is new, or disks of this one are lost. It is stored in the
same commit as the change that makes it necessary, and cleared when a session of anti-entropy between the data centers
(`geo_replication.anti_entropy`), begun after the mark was last set, is done.

There are two kinds. `GIVE`: the other data center may lack entries of this node; it is enough to compare each partition
with a majority of its replicas there. `EXCHANGE`: this one may lack entries, too; every node there must be compared
with, because any of them may hold the only copy. Meanwhile the node serves no reads, unless it is known to lack only
some buckets of which it is the sole replica: then it refuses just those.
"""

from collections.abc import Iterable, Sequence

from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.standing import Condition
from crdtkv.storage import rows
from crdtkv.storage.store import Store

GIVE = b"give"
EXCHANGE = b"exchange"
_MAX_MARKS = 10_000


class ComparisonMarks:
    """The marks of one node, by data center; `peers` are the other data centers, sorted."""

    def __init__(self, store: Store, peers: Sequence[str]) -> None:
        self._store = store
        self.peers: tuple[str, ...] = ()
        start, stop = rows.COMPARE_RANGE
        self._kinds = {rows.compared_in(row): kind for row, kind in store.scan(start, stop, _MAX_MARKS)}
        self._times_set = dict.fromkeys(self._kinds, 1)
        #: The data centers that may hold what no majority of any data center has given to this one.
        self._not_given_by = {datacenter for datacenter, kind in self._kinds.items() if kind == EXCHANGE}
        #: The buckets that the present fill is for; none if it is for all.
        self._only = (store.get(rows.UNFILLED_BUCKETS) or b"").split()
        self._fills_begun: dict[str, int] = {}
        #: Whether the store had no entries when the node started.
        self.started_empty = not store.scan(*rows.DATA_RANGE, 1)
        self._follow(peers, has_entries=not self.started_empty)

    def follow(self, peers: Sequence[str]) -> None:
        """Use other data centers from now on, in the store's current batch.

        Those that are new are marked; marks of others are cleared.
        """
        # This very batch may write the first entry.
        self._follow(peers, has_entries=True)

    def _follow(self, peers: Sequence[str], has_entries: bool) -> None:
        self.peers = tuple(peers)
        for datacenter in [name for name in self._kinds if name not in self.peers]:
            self.clear(datacenter)
        names = "\n".join(sorted(self.peers)).encode()
        known = self._store.get(rows.GEO_PEERS)
        if (known or b"") == names:
            return
        before = known.decode().split("\n") if known is not None else []
        for datacenter in self.peers:
            if has_entries and datacenter not in before:
                self.set(datacenter, GIVE)
        self._store.put(rows.GEO_PEERS, names)

    def __len__(self) -> int:
        return len(self._kinds)

    def kind(self, datacenter: str) -> bytes | None:
        """Return the kind of a data center's mark, None if it has none."""
        return self._kinds.get(datacenter)

    def lacks_entries(self, sharing: Iterable[Sequence[str]]) -> bool:
        """Return whether this data center may lack entries that a majority of the replicas in each other holder has.

        `sharing` names, for each placement that is held here, the other data centers that hold it.
        """
        if not self._not_given_by:
            return False
        return any(holders and self._not_given_by.issuperset(holders) for holders in sharing)

    def tell(self, cluster: ClusterView) -> None:
        """Let the view of the cluster know whether this data center is being filled."""
        cluster.note(Condition.LACKS_ENTRIES, not self._only and self.lacks_entries(cluster.sharing))
        shards = cluster.shards
        if self._only or shards.unfilled:
            lacking = [name for name in self._only if self.lacks_entries([cluster.holders(shards.first_of(name))])]
            shards.unfilled = frozenset(lacking)

    def awaits_fill_by(self, datacenter: str) -> bool:
        """Return whether another data center may still hold what this one lacks, at a majority of its replicas."""
        return datacenter in self._not_given_by

    def filled_by(self, datacenter: str) -> None:
        """Note that this data center holds all that a majority of the replicas in another one held."""
        self._not_given_by.discard(datacenter)

    def fills_begun(self, datacenter: str) -> int:
        """Return how often it was found that this data center may lack entries; a session before that is outdated."""
        return self._fills_begun.get(datacenter, 0)

    def times_set(self, datacenter: str) -> int:
        """Return how often a mark was set; a session may clear it only if that has not changed since it began."""
        return self._times_set.get(datacenter, 0)

    def set(self, datacenter: str, kind: bytes) -> None:
        """Set a mark, in the store's current batch; `EXCHANGE` includes `GIVE`."""
        self._times_set[datacenter] = self.times_set(datacenter) + 1
        if kind == EXCHANGE:
            self._confine([])
            self._not_given_by.add(datacenter)
            self._fills_begun[datacenter] = self.fills_begun(datacenter) + 1
        if self._kinds.get(datacenter) not in (EXCHANGE, kind):
            self._kinds[datacenter] = kind
            self._store.put(rows.compare_row(datacenter), kind)

    def set_all(self, kind: bytes) -> None:
        """Set the marks of all other data centers."""
        for datacenter in self.peers:
            self.set(datacenter, kind)

    def fill(self, cluster: ClusterView, only: Sequence[bytes] = ()) -> None:
        """Fetch what all other data centers hold; this node lacks entries of any bucket, or `only` of some."""
        lacked = sorted({*only, *self._only}) if only and Condition.LACKS_ENTRIES not in cluster.conditions else []
        self.set_all(EXCHANGE)
        self._confine(lacked if cluster.features.lives else [])
        self.tell(cluster)

    def _confine(self, buckets: list[bytes]) -> None:
        if buckets != self._only:
            self._only = buckets
            self._store.put(rows.UNFILLED_BUCKETS, b" ".join(buckets))

    def clear(self, datacenter: str) -> None:
        """Clear a mark, in the store's current batch."""
        self.filled_by(datacenter)
        if self._kinds.pop(datacenter, None) is not None:
            self._store.delete(rows.compare_row(datacenter))
        if EXCHANGE not in self._kinds.values():
            self._confine([])
