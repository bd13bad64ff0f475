"""`ScanCall`: one page of one partition, merged from as many replicas as the level requires.

Every replica sends its next rows after the cursor. A page is complete only up to the end of the shortest answer, so
rows beyond that are left for the next page. A page includes tombstones: the client drops them.
"""

from collections.abc import Callable
from functools import partial
from typing import ClassVar, NamedTuple

from crdtkv.errors import CrdtkvError, Overloaded, ReadTimeout, Unavailable
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.quorum_calls.busy import overload_of
from crdtkv.node.quorum_calls.replica_selector import ReplicaSelector
from crdtkv.node.replica.disk_gate import DiskGate
from crdtkv.node.replica.key_index import entries_of, matching
from crdtkv.quorum.read_call import join
from crdtkv.quorum.tally import Outcome, tally_of
from crdtkv.ring.token import TOKEN_BYTES, identity_in, storage_key_of, token_in
from crdtkv.storage import rows
from crdtkv.storage.patching import WAITED_FOR, waited_for_rows
from crdtkv.storage.short_pages import scan_page
from crdtkv.storage.store import SCAN_BYTES, Store
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import PartitionRows, ReadPartition

MAX_PAGE_ROWS = 1_000
#: A page reads at most this many index rows for each row of its limit, which counts as at least `_SMALL_PAGE_ROWS`.
INDEX_ROWS_PER_ROW = 32
_SMALL_PAGE_ROWS = 64

Page = tuple[list[tuple[bytes, bytes]], bytes | None]
#: Called with `[(identity, entry)…]` and the next cursor, None after the last page.
ScanThen = Callable[[list[tuple[bytes, bytes | None]], bytes | None], None]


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


class ScanCall(Call):
    """One page in flight."""

    counts_replicas: ClassVar[bool] = True

    def __init__(
        self,
        kernel: Kernel,
        store: Store,
        gate: DiskGate,
        selector: ReplicaSelector,
        then: ScanThen,
        failed: Callable[[CrdtkvError], None],
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._store = store
        self._gate = gate
        self._selector = selector
        self._then = then
        self._failed = failed
        #: The error at the end, if a replica was too busy.
        self._overload: Overloaded | None = None
        #: The size of the pages that it holds.
        self.size = 0
        self._pages: list[Page] = []
        self._number = 0

    def start(self, page: PageRequest, shard: int, required: int, deadline_s: float) -> None:
        """Ask the first `required` of the replicas that are alive and count; if there are too few, fail at once."""
        cluster = self._cluster
        counted = cluster.counted(shard, is_sloppy=False)
        joint = cluster.joint(shard, required)
        if len(counted) < required or (joint is not None and not joint.is_possible(counted)):
            self._failed(Unavailable(required, len(counted)))
            return
        alive = self._selector.ordered(counted, required)
        at_first = required if joint is None else len(alive)
        self._tally = tally_of(alive[:at_first], required, joint)
        self._spares = alive[at_first:]
        self._number = self._calls.add(self)
        self._calls.set_timer(self._number, deadline_s, "deadline")
        self._page = page
        self._request = ReadPartition(self._number, page.partition, [*page.prefixes], page.after, page.limit)
        for name in alive[:at_first]:
            self._ask(name)

    def answered(self, replica: str, message: Message) -> None:
        """Add the page of a replica."""
        if not isinstance(message, PartitionRows) or not self._tally.is_open(replica):
            return
        self._take(replica, page_in(message))

    def lost(self, replica: str) -> None:
        """Ask a spare replica instead of a lost one; fail if none is left."""
        if replica in self._spares:
            self._spares.remove(replica)
        if not self._tally.is_open(replica):
            return
        self._tally.fail(replica)
        if self._spares:
            spare = self._spares.pop(0)
            self._tally.replace(spare)
            self._ask(spare)
        elif self._tally.outcome is Outcome.IMPOSSIBLE:
            self.timer("deadline")

    def refused(self, replica: str, code: str) -> None:
        """Treat a replica that refuses as lost; if it was too busy, the client should retry."""
        self._overload = overload_of(code) or self._overload
        self.lost(replica)

    def timer(self, purpose: str) -> None:
        """Fail at the deadline."""
        self._calls.end(self._number)
        timeout = ReadTimeout(self._tally.received, self._tally.required)
        self._failed(self._overload or timeout)

    def _ask(self, replica: str) -> None:
        if replica != self._cluster.node:
            self._step.effects.send(replica, self._request)
        else:
            own = partial(self._answer_own, self._cluster.epoch)
            self._gate.serve_own(self._request, partial(own, True), partial(own, False))

    def _answer_own(self, epoch: int, may_read: bool) -> None:
        """Add this node's page. After a wait for the disk it refuses what any other replica would refuse."""
        cluster = self._cluster
        if self._calls.get(self._number) is not self:
            return
        if may_read and cluster.counts and epoch == cluster.epoch:
            self._take(cluster.node, read_page(self._store, cluster.ring.partitions, *self._page))
        else:
            self.refused(cluster.node, "" if may_read else Overloaded.code)

    def _take(self, replica: str, page: Page) -> None:
        self.size += page_bytes(page)
        self._pages.append(page)
        self._tally.ok(replica)
        if self._tally.outcome is Outcome.REACHED:
            self._calls.end(self._number)
            self._then(*_merged(self._pages))


def _merged(pages: list[Page]) -> tuple[list[tuple[bytes, bytes | None]], bytes | None]:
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


def page_bytes(page: Page) -> int:
    """Return the size of the keys and entries of a page."""
    return sum([len(storage_key) + len(entry) for storage_key, entry in page[0]])


def page_in(message: PartitionRows) -> Page:
    """Return the page in a replica's answer, without malformed rows."""
    return [(row[0], row[1]) for row in message.rows if _is_row(row)], message.end  # type: ignore[index]


def _is_row(row: object) -> bool:
    match row:
        case [bytes(), bytes()]:
            return True
    return False
