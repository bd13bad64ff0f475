"""`RangeCall`: one page of a key range, in key order (`paging`).

Neighboring keys are in different partitions, so a range involves all shards of a bucket. Each chosen node is asked
once, and answers from its key index for all shards that it serves.
"""

from typing import NamedTuple

from crdtkv.node.kernel.cluster_view import ClusterView, Replicas
from crdtkv.node.read.paging import Page, PageCall, Rows
from crdtkv.node.replica.key_index import entries_of, identities_between, is_indexed
from crdtkv.quorum.read_call import join
from crdtkv.ring.token import identity_in, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.store import SCAN_BYTES, Store
from crdtkv.wire.compat.requests import UNINDEXED
from crdtkv.wire.key_range import KeyRange, prefix_end
from crdtkv.wire.node_messages import ReadRange


class RangePage(NamedTuple):
    """A request for at most `limit` keys of a range, whose bucket has the placement of `first_shard`."""

    keys: KeyRange
    limit: int
    first_shard: int


def read_range(cluster: ClusterView, store: Store, keys: KeyRange, limit: int) -> Page:
    """Return this node's first rows of a range, and the storage key at which they end (None: the end of the range)."""
    if not is_indexed(store):
        return [], UNINDEXED
    found: set[bytes] = set()
    for prefix in keys.prefixes:
        start, stop = max(keys.start, prefix), min(keys.stop, prefix_end(prefix))
        found.update(identities_between(store, rows.KEY_INDEX, start, stop, limit + 1, keys.reverse))
    first = [storage_key_of(identity) for identity in sorted(found, reverse=keys.reverse)[:limit]]
    # Entries left over from an earlier ring get no more writes, so they may have been deleted since.
    page, end = entries_of(store, [key for key in first if cluster.serves(cluster.shards.shard_of(key))], limit)
    return page, first[-1] if end is None and len(found) > limit else end


class ReplicaSets:
    """The distinct replica sets of each placement, cached per ring epoch."""

    def __init__(self, cluster: ClusterView) -> None:
        self._cluster = cluster
        self._known: dict[int, tuple[int, list[Replicas]]] = {}

    def of(self, first_shard: int) -> list[Replicas]:
        """Return the replica sets of a placement."""
        cluster, known = self._cluster, self._known.get(first_shard)
        if known is None or known[0] != cluster.epoch:
            homes = [cluster.homes(first_shard + partition) for partition in range(cluster.ring.partitions)]
            known = self._known[first_shard] = cluster.epoch, [*dict.fromkeys(homes)]
        return known[1]


class RangeCall(PageCall):
    """One page of a range in flight."""

    def start(self, page: RangePage, sets: ReplicaSets, required: int, deadline_s: float) -> None:
        """Read the page from `required` replicas of every shard."""
        self._page = page
        self._sets = sets
        # In a large ring each node holds a small share of the page. Twice that share leaves room for chance.
        factor, nodes = self._cluster.factor(page.first_shard), len(self._cluster.ring.topology.nodes)
        self._share = min(page.limit, 2 * page.limit * factor // nodes + 8)
        self.begin(page.keys.prefixes[0], required, deadline_s)

    def replica_sets(self) -> list[Replicas]:
        """Return the replicas of all shards of the bucket."""
        return self._sets.of(self._page.first_shard)

    def candidates(self) -> list[str]:
        """Return the nodes that are alive and count."""
        cluster = self._cluster
        return self._sources.selector.ordered(sorted({cluster.node, *cluster.alive} - cluster.uncounted), self._factor)

    def request(self, number: int) -> ReadRange:
        """Return the request for the rows of a node."""
        keys = self._page.keys
        return ReadRange(number, [*keys.prefixes], keys.start, keys.stop, keys.reverse, self._share)

    def read_own(self) -> Page:
        """Return the rows of this node."""
        return read_range(self._cluster, self._sources.store, self._page.keys, self._share)

    def merged(self, pages: list[Page]) -> tuple[Rows, bytes | None]:
        """Merge in the order of the range."""
        return _merged(pages, self._page.keys, self._page.limit)


def _merged(pages: list[Page], keys: KeyRange, limit: int) -> tuple[Rows, bytes | None]:
    first, end = pages[0]
    if len(first) <= limit and all(page == pages[0] for page in pages[1:]):  # replicas of the same shards that agree
        return [(identity_in(storage_key), entry) for storage_key, entry in first], end
    ends = sorted([identity_in(end) for _, end in pages if end is not None], reverse=keys.reverse)
    covered = keys.through(ends[0]) if ends else keys
    versions: dict[bytes, list[bytes]] = {}
    for page, _ in pages:
        for storage_key, entry in page:
            versions.setdefault(identity_in(storage_key), []).append(entry)
    merged: Rows = []
    size = 0
    for identity in sorted(filter(covered.includes, versions), reverse=keys.reverse):
        joined = join([*dict.fromkeys(versions[identity])])
        size += len(identity) + len(joined or b"")
        if len(merged) == limit or (merged and size > SCAN_BYTES):
            return merged, storage_key_of(merged[-1][0])
        merged.append((identity, joined))
    return merged, storage_key_of(ends[0]) if ends else None
