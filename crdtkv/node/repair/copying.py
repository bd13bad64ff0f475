"""`Copying`: fills a new or emptied replica with pages of entries, before it compares anything.

A comparison with a node that has nothing only finds out, at great cost, that everything differs. So such a node first
reads each shard from one other replica, page by page (`shard_pages`). An entry of a key that it lacks is stored as it
is; any other is merged, so concurrent writes are safe. A `Route` says which replicas there are: those of this data
center (`LocalRoute`), or those of others (`geo_replication.filling`).

Copying is only a shortcut. It marks nothing as compared: the anti-entropy session that follows finds whatever it has
missed, so it may give up a shard at any time. It does so at a page of which most keys are here already. Pages are small
until one brings new keys, which makes it cheap to pass over shards that are complete, as after a restart. The positions
in the unfinished ones are stored with their pages.

While pages arrive, other nodes cannot compare the shards that are left. They would bring the same entries at several
times the cost, and make a shard look complete.
"""

from collections.abc import Callable, Collection
from functools import partial
from typing import Any, Final, Protocol

from crdtkv.crdt.entry import Entry
from crdtkv.crdt.plain_values import PlainValues
from crdtkv.encoding import cbor
from crdtkv.errors import InsufficientStorage, ProtocolError
from crdtkv.node.kernel.calls import AGAIN_S, TRANSIENT_REFUSALS
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.kernel.pace import Job
from crdtkv.node.repair.exchange import ListeningCall
from crdtkv.node.replica.entry_pages import Arrival, EntryPages
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import identity_in
from crdtkv.storage.store import Store
from crdtkv.wire.bulk_messages import PAGE_ROWS, ReadShard
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import PartitionRows

FIRST_PAGE_ROWS: Final = 32
#: The most pages in flight, each of another shard: sources read the next ones while this node stores one.
PAGES_IN_FLIGHT: Final = 3
#: Merging an entry costs as much as storing this many new ones.
MERGED: Final = 3
#: A copy whose next page is this late has stalled, and keeps no other node from comparing.
STALLED_S: Final = 1.0


class Route(Protocol):
    """Where pages come from, and how they are stored."""

    def sources(self, shard: int) -> list[str]:
        """Return the nodes that should have all of a shard, and can be asked now."""
        ...

    def ask(self, source: str, request: ReadShard) -> None:
        """Send a request."""
        ...

    def store(self, shard: int, page: list[Arrival], then: Callable[[], None]) -> int:
        """Store a page here, and return how many of its keys were absent; call `then` when the next may be requested.

        Raises:
            ProtocolError, InsufficientStorage: not all was stored; `then` is not called.
        """
        ...


class LocalRoute(Route):
    """Pages of the `peers` in this data center."""

    def __init__(self, kernel: Kernel, replica: Replica, pages: EntryPages, job: Job) -> None:
        self._job = job
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._pages = pages
        self._plain = PlainValues(Entry.from_replica)
        self.peers: Collection[str] = ()

    def sources(self, shard: int) -> list[str]:
        """Return the intact replicas that are alive."""
        cluster = self._cluster
        return [
            name
            for name in cluster.replica_set(shard).before
            if name in self.peers and name in cluster.alive and name not in cluster.ring.learners
        ]

    def ask(self, source: str, request: ReadShard) -> None:
        """Send a request over the link."""
        self._step.effects.send(source, request)

    def store(self, shard: int, page: list[Arrival], then: Callable[[], None]) -> int:
        """See `Route.store`."""
        new = self.merge(shard, page)
        self._step.stats.count("entries_copied", new)
        then()
        return new

    def merge(self, shard: int, page: list[Arrival]) -> int:
        """Merge a page of another replica; return how many of its keys were absent.

        Raises:
            ProtocolError, InsufficientStorage: not all was stored.
        """
        rest = self._pages.store_new(shard, page, self._plain)
        new = len(page) - len(rest)
        for key, encoded in rest:
            new += not self._replica.entries.held(key.storage_key).size
            self._replica.receive(key, encoded)
        self._job.charge(len(page) + (MERGED - 1) * len(rest), sum([len(encoded) for _, encoded in page]))
        return new


class CopyCall(ListeningCall):
    """One request for a page. `ended` is called once: with the page, or with the code of a refusal ("": silence)."""

    def __init__(
        self, kernel: Kernel, shard: int, source: str, ended: Callable[["CopyCall", PartitionRows | str], None]
    ) -> None:
        super().__init__(kernel)
        self.shard = shard
        self.source = source
        self.began_s = kernel.step.now.monotonic_s
        self._ended = ended

    def answered(self, replica: str, message: Message) -> None:
        """End with the page."""
        if replica == self.source and isinstance(message, PartitionRows):
            self._end(message)

    def refused(self, replica: str, code: str) -> None:
        """End with the refusal."""
        if replica == self.source:
            self._end(code)

    def lost(self, replica: str) -> None:
        """End if the source is lost."""
        self.refused(replica, "")

    def fail(self) -> None:
        """End: the source is silent."""
        self._end("")

    def _end(self, result: PartitionRows | str) -> None:
        self.end()
        self._ended(self, result)


class Copying:
    """The shards that one node has still to copy by one route; their positions are stored in `row`.

    `due_at` is when the rate limit allows the next page. `silent` collects the sources that have not answered.
    """

    def __init__(
        self, kernel: Kernel, store: Store, keys: KeyCheck, route: Route, row: bytes, mib_per_s: float, page_rows: int
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._keys = keys
        self._route = route
        self._row = row
        self._bytes_per_s = mib_per_s * 1024 * 1024
        self._page_rows = max(2, min(PAGE_ROWS, page_rows))
        #: By shard, in the order in which they are copied: the sources that have failed.
        self._left: dict[int, list[str]] = {}
        stored = store.get(row)
        #: By unfinished shard: the storage key up to which it was copied.
        self._after: dict[int, bytes] = dict(cbor.decode(stored)) if stored is not None else {}
        self._in_flight: set[int] = set()
        self._refusals = 0
        #: Whether most keys of the last page were new here.
        self._was_new = False
        self.due_at = 0.0
        self.silent: set[str] = set()

    def __len__(self) -> int:
        """Return the number of shards that are left."""
        return len(self._left)

    @property
    def is_waiting(self) -> bool:
        """Whether a page is in flight."""
        return bool(self._in_flight)

    @property
    def has_work(self) -> bool:
        """Whether a page is in flight, or one could be requested."""
        return self.is_waiting or any(self._source_of(shard, failed) for shard, failed in self._left.items())

    @property
    def coming(self) -> Collection[int]:
        """The shards that are left, unless the copy has stalled."""
        is_under_way = self.is_waiting or self._step.now.monotonic_s < self.due_at + STALLED_S
        return self._left if is_under_way else ()

    def begin(self, shards: list[int]) -> None:
        """Copy these shards, if all nodes support it; unfinished ones first."""
        if self._cluster.features.bulk_pages:
            # From the last one down: an exchange that another node has begun goes up.
            in_order = [shard for shard in shards if shard in self._after] + sorted(shards, reverse=True)
            self._left = {shard: [] for shard in in_order}
            self.keep(self._left)

    def keep(self, shards: Collection[int]) -> None:
        """Give up all other shards."""
        wanted = set(shards)
        self._left = {shard: failed for shard, failed in self._left.items() if shard in wanted}
        for shard in [shard for shard in self._after if shard not in wanted]:
            self._note_position(shard, None)

    def request_pages(self, most: int = PAGE_ROWS) -> None:
        """Request the next pages, of `most` rows at most."""
        for shard, failed in self._left.items():
            if len(self._in_flight) >= PAGES_IN_FLIGHT:
                return
            source = None if shard in self._in_flight else self._source_of(shard, failed)
            if source is None:
                continue
            self._in_flight.add(shard)
            after = self._after.get(shard, b"")
            call = CopyCall(self._kernel, shard, source, self._ended)
            call.listen()
            limit = self._page_rows if after or self._was_new else min(self._page_rows, FIRST_PAGE_ROWS)
            self._route.ask(source, ReadShard(call.number, shard, after, min(limit, most)))

    def _source_of(self, shard: int, failed: list[str]) -> str | None:
        """Return a replica that should have all of a shard; another one after each refusal."""
        sources = [name for name in self._route.sources(shard) if name not in failed]
        return sources[(shard + self._refusals) % len(sources)] if sources else None

    def _ended(self, call: CopyCall, result: PartitionRows | str) -> None:
        """Store a page, or note that its source has failed.

        Raises:
            CrdtkvError: the page is malformed; its source is not asked for this shard again.
        """
        shard, now_s = call.shard, self._step.now.monotonic_s
        self._in_flight.discard(shard)
        failed = self._left.get(shard)
        if failed is None or not self._cluster.is_home(shard):
            self._left.pop(shard, None)
            return
        if isinstance(result, str) and result in TRANSIENT_REFUSALS:
            self._refusals += 1
            self.due_at = max(self.due_at, now_s + AGAIN_S)
            return
        failed.append(call.source)
        if isinstance(result, str):
            if not result:
                self.silent.add(call.source)
            return
        try:
            size_bytes = self._take(shard, result)
        except InsufficientStorage:
            size_bytes = 0  # the page is requested again when there is room
        failed.pop()
        self.due_at = max(self.due_at, call.began_s) + size_bytes / self._bytes_per_s

    def _take(self, shard: int, page: PartitionRows) -> int:
        """Store the entries of a page, and go on after it if most of them were new; return its size in bytes."""
        if page.end is not None and page.end <= self._after.get(shard, b""):
            raise ProtocolError("a page ends after the key at which it begins")
        # The configuration of the source may place a bucket elsewhere.
        arrivals = [arrival for arrival in arrivals_in(page.rows, self._keys) if arrival[0].shard == shard]
        self._in_flight.add(shard)
        try:
            new = self._route.store(shard, arrivals, partial(self._in_flight.discard, shard))
        except Exception:
            self._in_flight.discard(shard)
            raise
        if page.rows:
            self._was_new = 2 * new >= len(page.rows)
        is_done = page.end is None or 2 * new < len(page.rows)
        if is_done:
            del self._left[shard]
        self._note_position(shard, None if is_done else page.end)
        return sum([len(key.storage_key) + len(encoded) for key, encoded in arrivals])

    def _note_position(self, shard: int, after: bytes | None) -> None:
        """Store how far a shard is copied, in the store's current batch; None if it is not continued."""
        if after is not None:
            self._after[shard] = after
        elif self._after.pop(shard, None) is None:
            return
        if self._after:
            self._store.put(self._row, cbor.encode([[*pair] for pair in self._after.items()]))
        else:
            self._store.delete(self._row)


def arrivals_in(items: list[Any], keys: KeyCheck) -> list[Arrival]:
    """Check the rows of a page.

    Raises:
        CrdtkvError: one of them is not `[storage key, entry]`.
    """
    page: list[Arrival] = []
    for item in items:
        if type(item) is not list or len(item) != 2 or type(item[0]) is not bytes or type(item[1]) is not bytes:
            raise ProtocolError("a row is [storage key, entry]")
        page.append((keys.from_peer(identity_in(item[0])), item[1]))
    return page
