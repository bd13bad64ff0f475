"""Paged reads: `PartitionScan` reads one partition in ring order, and `RangeScan` a key range in key order.

Each page is added to the effects when it is complete. In a session, the scan reads a key separately if the session has
seen something of it that the page should have and lacks; the row is the join of both. If the bucket was dropped and
created again in between, the page is read again.
"""

from functools import lru_cache
from typing import Any, NamedTuple

from crdtkv.client.core.calls import Call, Owner, RoutedCall
from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.client.core.node_link import GRACE_S, NodeLink
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.parts import ClientParts
from crdtkv.client.core.sessions import SessionRead, context_of
from crdtkv.crdt.visibility import unless_tombstone
from crdtkv.errors import CrdtkvError, InvalidRequest, ReadTimeout
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.quorum.read_call import join
from crdtkv.ring.token import identity_in, partition_at, storage_key_of
from crdtkv.wire.client_messages import RangeRequest, ScanReply, ScanRequest
from crdtkv.wire.compat.requests import UNINDEXED
from crdtkv.wire.key_range import MAX_PAGE_ROWS, KeyRange


class Page(NamedTuple):
    """The rows (identity, entry) with storage keys behind `after` up to `end`; None for the end of the partition.

    `asked_at` is the time of the request in monotonic seconds, `view` the data center that answered.
    """

    after: bytes
    end: bytes | None
    rows: list[tuple[bytes, bytes]]
    asked_at: float
    view: DatacenterView


class PagedScan(Call):
    """The pages after the storage key `after`, of at most `page_rows` rows each; the result is None.

    With `enough`, the scan ends with the page after which it has at least that many rows that are not tombstones;
    until then, each page is twice as large as the one before. `timeout_s` is per page.
    """

    _part: Call
    _reply: ScanReply
    _found: dict[bytes, bytes | None]
    _missing: list[bytes]
    _view: DatacenterView
    _generation: int | None

    def __init__(
        self,
        page_rows: int,
        level: ConsistencyLevel,
        timeout_s: float,
        observations: Observations,
        after: bytes = b"",
        enough: int | None = None,
    ) -> None:
        super().__init__()
        self.page_rows = page_rows
        self.level = level
        self.timeout_s = timeout_s
        self._observations = observations
        self._after = after
        self._enough = enough
        self._live_rows = 0
        self._asked_at = 0.0

    def begin(self, parts: ClientParts) -> None:
        """Request the first page."""
        self.parts = parts
        self._ask()

    def cancel(self) -> None:
        """End the call and its request in flight."""
        if not self.is_over:
            super().cancel()
            self._part.cancel()

    def part_ended(self, part: Call, result: Any, error: CrdtkvError | None) -> None:
        """Handle a page, or a key that was read separately; then read the next missing key."""
        if self.is_over:
            return
        if error is not None:
            self.end(error=error)
            return
        if isinstance(part, _PageCall):
            if result.next_after == UNINDEXED:
                self.end()
                return
            self._reply = result
            assert part.view is not None
            self._view, self._generation = part.view, part.generation
            self._found = dict(result.rows)
            self._missing = [
                identity
                for identity in self._known_in_page(result.next_after)
                if not self._observations.is_shown(identity, context_of(self._found.get(identity)), part.generation)
            ]
        elif isinstance(part, SessionRead):
            if self._generation is not None and (part.generation or 0) > self._generation:
                self._ask()
                return
            # Another data center may have answered, which lacks what the page has.
            known = (self._found.get(part.identity), result)
            self._found[part.identity] = join([entry for entry in known if entry is not None])
        if self._missing:
            read = SessionRead(self._missing.pop(), self.level, self.timeout_s, self._observations, self)
            self._part = read
            read.begin(self.parts)
        else:
            self._page_is_complete()

    def _ask(self) -> None:
        self._asked_at = self.parts.step.now
        self._part = call = self._page_call()
        self._observations.enter_cluster(self.parts.routing)
        call.seen_generation = self._observations.generation_of(call.prefix)
        call.begin(self.parts)

    def _page_call(self) -> "_PageCall":
        """Return the request for the next page."""
        raise NotImplementedError

    def _sort(self, rows: list[tuple[bytes, bytes]]) -> None:
        """Put the rows of a page in order."""
        raise NotImplementedError

    def _known_in_page(self, end: bytes | None) -> list[bytes]:
        """Return the keys of the session that a page up to `end` must have."""
        raise NotImplementedError

    def _page_is_complete(self) -> None:
        """Add the page to the effects; request the next one, or end."""
        end = self._reply.next_after
        if self._observations.seen is not None:
            try:
                for identity, entry in self._found.items():
                    if entry is not None:
                        self._observations.check_room(identity)
                        self._observations.read(identity, context_of(entry), self._generation)
            except InvalidRequest as error:
                self.end(error=error)
                return
        rows = [(identity, entry) for identity, entry in self._found.items() if entry is not None]
        self._sort(rows)
        page = Page(self._after, end, rows, self._asked_at, self._view)
        self.parts.step.effects.pages += ((self, page),)
        if end is None or self._is_enough(rows):
            self.end()
        else:
            self._after = end
            if self._enough:  # a small limit must not crawl through tombstones
                self.page_rows = min(MAX_PAGE_ROWS, 2 * self.page_rows)
            self._ask()

    def _is_enough(self, rows: list[tuple[bytes, bytes]]) -> bool:
        """Count the rows of a page that are not tombstones; return whether the scan has `enough`."""
        if not self._enough:
            return self._enough == 0
        self._live_rows += sum(unless_tombstone(encoded) is not None for _, encoded in rows)
        return self._live_rows >= self._enough


class PartitionScan(PagedScan):
    """The keys of one partition that have one of the prefixes."""

    def __init__(
        self,
        partition: int,
        prefixes: tuple[bytes, ...],
        page_rows: int,
        level: ConsistencyLevel,
        timeout_s: float,
        observations: Observations,
        after: bytes = b"",
        enough: int | None = None,
    ) -> None:
        super().__init__(page_rows, level, timeout_s, observations, after, enough)
        self.partition = partition
        self.prefixes = prefixes

    @property
    def _partitions(self) -> int:
        return self.parts.routing.views[0].ring.partitions

    def _page_call(self) -> "_PageCall":
        request = ScanRequest(0, self.partition, [*self.prefixes], self._after, self.page_rows, self.level.to_wire(), 0)
        routed_as = identities_by_partition(self._partitions)[self.partition]
        return _PageCall(request, self.prefixes[0], routed_as, self.level, self.timeout_s, self)

    def _sort(self, rows: list[tuple[bytes, bytes]]) -> None:
        rows.sort(key=lambda row: storage_key_of(row[0]))

    def _known_in_page(self, end: bytes | None) -> list[bytes]:
        seen = self._observations.seen
        if seen is None:
            return []
        return [
            identity
            for identity in seen.contexts
            if identity.startswith(self.prefixes)
            and partition_at(identity, self._partitions) == self.partition
            and self._after < storage_key_of(identity)
            and (end is None or storage_key_of(identity) <= end)
        ]


class RangeScan(PagedScan):
    """The keys of a range. It ends early, without a last page, if the cluster cannot answer from its indexes.

    With `skips`, it first moves past the keys that are deleted or expired on every replica. A session does not, because
    it remembers the deletions that it has seen. `expired` is as in `RangeRequest`, and not for sessions.
    """

    def __init__(
        self,
        keys: KeyRange,
        keys_only: bool,
        page_rows: int,
        level: ConsistencyLevel,
        timeout_s: float,
        observations: Observations,
        enough: int | None = None,
        skips: bool = False,
        expired: bool = False,
    ) -> None:
        super().__init__(page_rows, level, timeout_s, observations, b"", enough)
        self._skips = skips and observations.seen is None
        self.keys = keys
        self._keys_only = keys_only
        self._expired = expired

    def begin(self, parts: ClientParts) -> None:
        """Request the first page, unless a node may be too old to understand the request."""
        self.parts = parts
        self._skips = self._skips and all(view.features.range_skips for view in parts.routing.views)
        features = [view.features for view in parts.routing.views]
        if all(one.expired_ranges if self._expired else one.key_index for one in features):
            self._ask()
        else:
            self.end()

    def part_ended(self, part: Call, result: Any, error: CrdtkvError | None) -> None:
        """Skip for as long as that shortens the range; then read pages."""
        if not self._skips or self.is_over or error is not None:
            super().part_ended(part, result, error)
            return
        keys, first = self.keys, result.next_after
        self.keys = keys._replace(stop=keys.start) if first is None else keys.starting_at(identity_in(first))
        self._skips = first is not None and self.keys != keys
        self._ask()

    def _page_call(self) -> "_PageCall":
        prefixes, start, stop, reverse = self.keys.after(identity_in(self._after))
        level = self.level.to_wire()
        request = RangeRequest(0, [*prefixes], start, stop, reverse, self.page_rows, self._keys_only, level, 0)
        if self._skips:
            request = request._replace(skips=True)
        if self._expired:
            request = request._replace(expired=True)
        return _PageCall(request, prefixes[0], max(prefixes[0], start), self.level, self.timeout_s, self)

    def _sort(self, rows: list[tuple[bytes, bytes]]) -> None:
        rows.sort(reverse=self.keys.reverse)

    def _known_in_page(self, end: bytes | None) -> list[bytes]:
        seen = self._observations.seen
        covered = self.keys.after(identity_in(self._after)).through(identity_in(end or b""))
        return [] if seen is None else [identity for identity in seen.contexts if covered.includes(identity)]


class _PageCall(RoutedCall):
    """The request for one page, routed like a request for the identity `routed_as`."""

    def __init__(
        self,
        request: ScanRequest | RangeRequest,
        prefix: bytes,
        routed_as: bytes,
        level: ConsistencyLevel,
        timeout_s: float,
        owner: Owner,
    ) -> None:
        super().__init__(routed_as, level, timeout_s, owner)
        self._request = request
        self.prefix = prefix
        #: The page is not taken from an earlier generation of the bucket, which its session has left.
        self.seen_generation = 0

    def send(self, link: NodeLink) -> None:
        """Request the page; the window of the link does not apply."""
        left_s = self.deadline_s - self.parts.step.now
        assert self.view is not None
        known = self.view.generation_of(self.prefix)
        self.generation = None if known is None else max(known, self.seen_generation)
        timeout_ms = max(1, int(left_s * 1000))
        fresh = self._request._replace(id=link.next_id(), timeout_ms=timeout_ms, generation=self.generation)
        link.ask(fresh, self, left_s + GRACE_S, patience_s=0.0)

    def answered(self, reply: Any) -> None:
        """End with the page."""
        self.end(reply)

    def no_answer(self) -> CrdtkvError:
        """Return `ReadTimeout` with no answers."""
        return ReadTimeout(0, self.level.reads_wanted(self.parts.routing.views[0].factor_of(self.prefix)))


@lru_cache(maxsize=8)
def identities_by_partition(partitions: int) -> dict[int, bytes]:
    """Return one artificial identity per partition."""
    samples: dict[int, bytes] = {}
    number = 0
    while len(samples) < partitions:
        identity = b"%d" % number
        samples.setdefault(partition_at(identity, partitions), identity)
        number += 1
    return samples
