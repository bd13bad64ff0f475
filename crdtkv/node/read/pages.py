"""The pages of scans and key ranges: what a replica reads for one, and how the answers are merged (`paging`)."""

from typing import Final, NamedTuple

from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.node.kernel.cluster_view import ClusterView, Replicas
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.quorum_calls.reading import Failed
from crdtkv.node.read.paging import Page, PageCall, Rows, ScanThen, Sources
from crdtkv.node.replica.disk_gate import DiskGate
from crdtkv.node.replica.key_index import KeyIndex, entries_of, identities_between, is_indexed, matching
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.quorum.read_call import join
from crdtkv.ring.token import TOKEN_BYTES, identity_in, storage_key_of, token_in
from crdtkv.storage import rows
from crdtkv.storage.patching import WAITED_FOR, waited_for_rows
from crdtkv.storage.short_pages import scan_page
from crdtkv.storage.store import SCAN_BYTES, Store
from crdtkv.wire.compat.requests import UNINDEXED
from crdtkv.wire.key_range import KeyRange, prefix_end
from crdtkv.wire.node_messages import ReadPartition, ReadRange

#: A page reads at most this many index rows for each row of its limit, which counts as at least `_SMALL_PAGE_ROWS`.
INDEX_ROWS_PER_ROW = 32
_SMALL_PAGE_ROWS = 64


class PageRequest(NamedTuple):
    """At most `limit` rows of a partition after storage key `after`; of these, the keys with one of the prefixes.

    These keys are of one bucket, so of one shard.
    """

    partition: int
    prefixes: tuple[bytes, ...]
    after: bytes
    limit: int


def read_page(
    store: Store, partitions: int, partition: int, prefixes: tuple[bytes, ...], after: bytes, limit: int
) -> Page:
    """Return rows of a partition after `after` as `(storage key, entry)`, and the position up to which they go.

    The index is in key order and a page in ring order, so the index helps only if all matches in the partition can be
    sorted. If they are too many for that, or a large share of the partition, the data rows are filtered instead.
    """
    index, few = rows.partition_index(partition), max(limit, _SMALL_PAGE_ROWS)
    identities = matching(store, index, prefixes, few)
    if identities is None:
        scanned = waited_for_rows(store, limit)
        page, end = _filtered_page(store, partitions, partition, prefixes, after, scanned)
        if end is None or 4 * len(page) >= scanned or 4 * sum([len(entry) for _, entry in page]) >= SCAN_BYTES:
            return page, end
        identities = matching(store, index, prefixes, few * INDEX_ROWS_PER_ROW)
        if identities is None:
            return page, end
    storage_keys = sorted([key for key in map(storage_key_of, identities) if key > after])
    return entries_of(lambda key: store.get(rows.data_row(key)), storage_keys, limit)


def _filtered_page(
    store: Store, partitions: int, partition: int, prefixes: tuple[bytes, ...], after: bytes, limit: int
) -> Page:
    """Return a page by reading the data rows of the partition.

    The position is None at the end of the partition. It shows no key that was not asked for: if the page ends at a key
    with none of the prefixes, it is the token of that key, and the next page begins with it. `limit` bounds the rows
    that are scanned, so that a prefix of few keys does not block the node.
    """
    start, stop = rows.partition_range(partition, partitions)
    if after:
        start = max(start, rows.data_row(after) + b"\0")
    scanned_max = max(limit, 2)  # one of them may be scanned again
    found, is_end = scan_page(store, start, stop, scanned_max, WAITED_FOR)
    # A token is a usable position only if it is past the first row, and one large entry can fill a whole scan.
    while not is_end and _ends_at_first_token_with_other_key(found, prefixes):
        more = store.scan(found[-1][0] + b"\0", stop, 1)
        found, is_end = found + more, not more
    page = [
        (rows.storage_key_in(row), entry)
        for row, entry in found
        if identity_in(rows.storage_key_in(row)).startswith(prefixes)
    ]
    if len(page) > limit:
        return page[:limit], page[limit - 1][0]
    if is_end:
        return page, None
    last = rows.storage_key_in(found[-1][0])
    return page, last if identity_in(last).startswith(prefixes) else last[:TOKEN_BYTES]


def _ends_at_first_token_with_other_key(found: list[tuple[bytes, bytes]], prefixes: tuple[bytes, ...]) -> bool:
    first, last = rows.storage_key_in(found[0][0]), rows.storage_key_in(found[-1][0])
    return token_in(first) == token_in(last) and not identity_in(last).startswith(prefixes)


class ScanCall(PageCall):
    """One page of one partition, in ring order."""

    def start(self, page: PageRequest, shard: int, required: int, deadline_s: float) -> None:
        """Read the page from `required` replicas of its shard."""
        self._page = page
        self._shard = shard
        self.begin(page.prefixes[0], required, deadline_s)

    def replica_sets(self) -> list[Replicas]:
        """Return the replicas of the shard."""
        return [self._cluster.homes(self._shard)]

    def candidates(self) -> list[str]:
        """Return the replicas that are alive and count."""
        return self._sources.selector.ordered(self._cluster.counted(self._shard, is_sloppy=False), self._required)

    def request(self, number: int) -> ReadPartition:
        """Return the request for the rows of a replica."""
        page = self._page
        return ReadPartition(number, page.partition, [*page.prefixes], page.after, page.limit)

    def read_own(self) -> Page:
        """Return the rows of this node."""
        return read_page(self._sources.store, self._cluster.ring.partitions, *self._page)

    def merged(self, pages: list[Page]) -> tuple[Rows, bytes | None]:
        """Merge in the order of storage keys."""
        ends = [end for _, end in pages if end is not None]
        end = min(ends) if ends else None
        versions: dict[bytes, list[bytes]] = {}
        for page, _ in pages:
            for storage_key, entry in page:
                if end is None or storage_key <= end:
                    versions.setdefault(storage_key, []).append(entry)
        merged = [
            (identity_in(storage_key), join(list(dict.fromkeys(entries))))
            for storage_key, entries in sorted(versions.items())
        ]
        return merged, end


class RangePage(NamedTuple):
    """A request for at most `limit` keys of a range, whose bucket has the placement of `first_shard`."""

    keys: KeyRange
    limit: int
    first_shard: int


def read_range(cluster: ClusterView, store: Store, entries: StoredEntries, keys: KeyRange, limit: int) -> Page:
    """Return this node's first rows of a range, and the storage key at which they end (None: the end of the range)."""
    if not is_indexed(store):
        return [], UNINDEXED
    found: list[bytes] = []
    for prefix in keys.prefixes:
        start, stop = max(keys.start, prefix), min(keys.stop, prefix_end(prefix))
        found += identities_between(store, rows.KEY_INDEX, start, stop, limit + 1, keys.reverse)
    if len(keys.prefixes) > 1:
        found = sorted(set(found), reverse=keys.reverse)
    first = [storage_key_of(identity) for identity in found[:limit]]
    # Entries left over from an earlier ring get no more writes, so they may have been deleted since.
    served = [key for key in first if cluster.serves(cluster.shards.shard_of(key))]
    page, end = entries_of(entries.encoded, served, limit)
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
    """One page of a key range, in key order.

    Neighboring keys are in different partitions, so a range involves all shards of a bucket. Each chosen node is asked
    once, and answers from its key index for all shards that it serves.
    """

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
        return read_range(self._cluster, self._sources.store, self._sources.entries, self._page.keys, self._share)

    def merged(self, pages: list[Page]) -> tuple[Rows, bytes | None]:
        """Merge in the order of the range."""
        keys, limit = self._page.keys, self._page.limit
        first, end = pages[0]
        if len(first) <= limit and all(page == pages[0] for page in pages[1:]):  # the replicas agree
            return [(identity_in(storage_key), entry) for storage_key, entry in first], end
        last = keys.first_of([identity_in(end) for _, end in pages if end is not None])
        covered = keys if last is None else keys.through(last)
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
        return merged, None if last is None else storage_key_of(last)


#: The most index rows that a replica passes for one request.
SKIPPED_ROWS: Final = 8_192
#: How long a call waits for the last replica. The range is then read without skipping.
SKIP_WAIT_S: Final = 0.1


def skip_range(store: Store, index: KeyIndex, keys: KeyRange, now: HybridTimestamp) -> Page:
    """Return no rows, and this node's first storage key of a range that may not have ended (None: there is none)."""
    if not is_indexed(store):
        return [], UNINDEXED
    first = index.first_not_ended(keys, now, SKIPPED_ROWS)
    return [], None if first is None else storage_key_of(first)


class SkipCall(RangeCall):
    """Finds where a key range continues after deleted and expired keys, from the key indexes alone.

    A page of a quorum cannot leave such keys out: a tombstone must win against the older value of another replica, and
    be repaired before it is shown. But if a key has ended on *every* replica, there is no older value to win against.
    So each replica names its first key that may not have ended, and the earliest of these is the answer.

    One request to all replicas in flight; keys are judged at the coordinator's time `now`.
    """

    now: HybridTimestamp = 0

    def request(self, number: int) -> ReadRange:
        """Return the request for the first key of a node."""
        return super().request(number)._replace(skips_at=self.now)

    def read_own(self) -> Page:
        """Return the first key of this node."""
        return skip_range(self._sources.store, self._sources.entries.index, self._page.keys, self.now)

    def merged(self, pages: list[Page]) -> tuple[Rows, bytes | None]:
        """Return the earliest of the first keys."""
        first = self._page.keys.first_of([identity_in(end) for _, end in pages if end is not None])
        return [], None if first is None else storage_key_of(first)


class Pages:
    """The pages that one node coordinates. All deadlines are monotonic."""

    def __init__(
        self, kernel: Kernel, store: Store, entries: StoredEntries, gate: DiskGate, quorum_calls: QuorumCalls
    ) -> None:
        self._kernel = kernel
        self._sources = Sources(store, entries, gate, quorum_calls.selector, quorum_calls.read)
        self._gate = gate
        self._replica_sets = ReplicaSets(kernel.cluster)

    def scan(
        self, page: PageRequest, shard: int, required: int, deadline_s: float, then: ScanThen, failed: Failed
    ) -> int:
        """Read one page of a shard from `required` replicas; return the bytes that the call holds meanwhile."""
        call = ScanCall(self._kernel, self._sources, then, failed)
        call.start(page, shard, required, deadline_s)
        return call.size or self._gate.page_bytes(page.limit)

    def read_range(self, page: RangePage, required: int, deadline_s: float, then: ScanThen, failed: Failed) -> int:
        """Read one page of a key range from a quorum of every shard; return the bytes that the call holds meanwhile."""
        call = RangeCall(self._kernel, self._sources, then, failed)
        call.start(page, self._replica_sets, required, deadline_s)
        return call.size or self._gate.page_bytes(page.limit)

    def skip_range(self, page: RangePage, now: HybridTimestamp, then: ScanThen) -> None:
        """Find the first key of a range that has not ended on every replica; `UNINDEXED` if one does not answer."""
        kernel = self._kernel
        call = SkipCall(kernel, self._sources, then, lambda _: then([], UNINDEXED))
        call.now = now
        deadline_s = kernel.step.now.monotonic_s + SKIP_WAIT_S
        call.start(page, self._replica_sets, kernel.cluster.factor(page.first_shard), deadline_s)
