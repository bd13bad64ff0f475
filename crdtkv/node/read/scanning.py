"""`ScanCall`: one page of one partition, in ring order (`paging`)."""

from typing import NamedTuple

from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.read.paging import Page, PageCall, Rows
from crdtkv.node.replica.key_index import entries_of, matching
from crdtkv.quorum.read_call import join
from crdtkv.ring.token import TOKEN_BYTES, identity_in, storage_key_of, token_in
from crdtkv.storage import rows
from crdtkv.storage.patching import WAITED_FOR, waited_for_rows
from crdtkv.storage.short_pages import scan_page
from crdtkv.storage.store import SCAN_BYTES, Store
from crdtkv.wire.node_messages import ReadPartition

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
    return entries_of(store, sorted([key for key in map(storage_key_of, identities) if key > after]), limit)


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
    """One page of a partition in flight."""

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
        return _merged(pages)


def _merged(pages: list[Page]) -> tuple[Rows, bytes | None]:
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
