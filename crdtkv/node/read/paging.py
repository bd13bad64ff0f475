"""`PageCall`: one page of a scan or of a key range, merged from enough nodes to form a quorum of each of its shards.

Every node sends its next rows. A page is complete only up to the end of the shortest answer, so rows beyond that are
left for the next page. A page includes tombstones: the client drops them. The calls in `pages` say what is asked,
and in which order rows are merged.

A page gives the guarantees of a get. A replica that refuses for a moment is asked again. A key on which the replicas of
a quorum differ is read again as a get, which repairs them: otherwise a later read could miss what the page has shown.

A page starts over when the coordinator's epoch changes. If it fails before its deadline, after such a change or while
another node purges a dropped bucket, the client gets `StaleReplica` and retries.
"""

from abc import abstractmethod
from collections.abc import Callable, Collection
from functools import partial
from typing import ClassVar, Final, NamedTuple

from crdtkv.errors import CrdtkvError, Overloaded, ReadTimeout, Unavailable
from crdtkv.ids import parse_identity
from crdtkv.node.kernel.calls import AGAIN_S, TRANSIENT_REFUSALS, Call
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.responsible import Responsible
from crdtkv.node.quorum_calls.asking import overload_of
from crdtkv.node.quorum_calls.reading import Failed, Then
from crdtkv.node.quorum_calls.replica_selector import ReplicaSelector
from crdtkv.node.replica.disk_gate import DiskGate
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.quorum.tally import Outcome, tally_of
from crdtkv.ring.token import storage_key_of
from crdtkv.storage.store import Store
from crdtkv.wire.compat.requests import UNINDEXED
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import PartitionRows, ReadPartition, ReadRange

#: A page ends early at this many keys on which its replicas differ.
REPAIRS_MAX: Final = 64

#: The rows `(storage key, entry)` of one node, and the position up to which they go; None for the end.
Page = tuple[list[tuple[bytes, bytes]], bytes | None]
#: Merged rows `(identity, entry)`.
Rows = list[tuple[bytes, bytes | None]]
#: Called with the rows and the next cursor, None after the last page.
ScanThen = Callable[[Rows, bytes | None], None]


class Sources(NamedTuple):
    """What pages are read from; `get` is `QuorumCalls.read`."""

    store: Store
    entries: StoredEntries
    gate: DiskGate
    selector: ReplicaSelector
    get: Callable[[PlacedKey, tuple[Responsible, ...], int, float, Then, Failed], None]


class PageCall(Call):
    """One page in flight."""

    counts_replicas: ClassVar[bool] = True

    def __init__(self, kernel: Kernel, sources: Sources, then: ScanThen, failed: Failed) -> None:
        super().__init__(kernel)
        self._sources = sources
        self._then = then
        self._failed = failed
        #: The error at the end, if a replica was too busy.
        self._overload: Overloaded | None = None
        #: The size of the pages that it holds.
        self.size = 0

    @abstractmethod
    def replica_sets(self) -> list[Replicas]:
        """Return the replicas of the page's shards."""

    @abstractmethod
    def candidates(self) -> list[str]:
        """Return the nodes that may be asked, in the order of preference."""

    @abstractmethod
    def request(self, number: int) -> ReadPartition | ReadRange:
        """Return the request for the rows of a node."""

    @abstractmethod
    def read_own(self) -> Page:
        """Return the rows of this node."""

    @abstractmethod
    def merged(self, pages: list[Page]) -> tuple[Rows, bytes | None]:
        """Return the rows that all answers cover, and the position up to which they go."""

    def begin(self, prefix: bytes, required: int, deadline_s: float) -> None:
        """Ask `required` replicas of each shard, in the bucket of a prefix; fail at once if too few are alive."""
        self._bucket = prefix.partition(b"\0")[0]
        self._first_shard = self._cluster.shards.first_of(self._bucket)
        self._required = required
        self._deadline_s = deadline_s
        self._factor = self._cluster.factor(self._first_shard)
        self._start_asking()

    def _start_asking(self) -> None:
        self._epoch = self._cluster.epoch
        self._homes = self.replica_sets()
        #: The nodes that have not failed.
        self._usable = self.candidates()
        #: The rows of each node that was asked; None until it has answered.
        self._pages: dict[str, Page | None] = {}
        #: The nodes that have refused, until they are asked again.
        self._again: list[str] = []
        self._lacks_index = False
        #: By replicas: the stale ones, if one answer is enough.
        alone = self._homes if self._required == 1 and self._cluster.postponed is None else []
        self._stale = {homes.counted: self._cluster.stale_among(homes.counted) for homes in alone}
        if not self._is_possible():
            self._failed(Unavailable(self._required, self._fewest_among(self._usable)))
            return
        self.enter(self._deadline_s)
        self._request = self.request(self.number)
        self._ask()

    def answered(self, replica: str, message: Message) -> None:
        """Add the rows of a node."""
        if isinstance(message, PartitionRows) and not self._restarted() and self._is_open(replica):
            self._take(replica, page_in(message))

    def lost(self, replica: str) -> None:
        """Ask other nodes for the shards of a lost one; fail if too few are left."""
        if self._restarted() or replica not in self._usable or self._pages.get(replica) is not None:
            return
        self._usable = [name for name in self._usable if name != replica]
        self._pages.pop(replica, None)
        if self._is_possible():
            if not self._try_to_conclude():  # the answer of a stale replica may count now
                self._ask()
        elif self._lacks_index:
            self.end()
            self._then([], UNINDEXED)
        else:
            self._too_late()

    def refused(self, replica: str, code: str) -> None:
        """Ask again after a transient refusal; treat another one as a loss. The client retries after overload."""
        overload = overload_of(code)
        if overload is not None or code not in TRANSIENT_REFUSALS:
            self._overload = overload or self._overload
            self.lost(replica)
        elif not self._restarted() and self._is_open(replica):
            if not self._again:
                self.set_timer(self._step.now.monotonic_s + AGAIN_S, "again")
            self._again.append(replica)
            self._ask()

    def timer(self, purpose: str) -> None:
        """Ask again after a refusal, or fail at the deadline."""
        if purpose != "again":
            self._too_late()
        elif not self._restarted():
            again, self._again = self._again, []
            for replica in again:
                if self._is_open(replica):
                    self._step.effects.send(replica, self._request)

    def _restarted(self) -> bool:
        """Start over if the ring has changed, because an answer does not say which shards it covers."""
        cluster, first = self._cluster, self._first_shard
        if self._epoch == cluster.epoch:
            return False
        self.end()
        is_in_place = cluster.shards.first_of(self._bucket) == first and cluster.takes_requests(first)
        if is_in_place and cluster.factor(first) == self._factor:
            self._start_asking()
        else:
            self._failed(Overloaded("the bucket has changed while a page was read: retry"))
        return True

    def _is_open(self, replica: str) -> bool:
        return replica in self._pages and self._pages[replica] is None

    def _is_quorum(self, homes: Replicas, nodes: Collection[str]) -> bool:
        among = [name for name in homes.counted if name in nodes]
        return tally_of(among, self._required, homes.joint(self._required)).outcome is not Outcome.IMPOSSIBLE

    def _passed_over(self, homes: Replicas) -> set[str]:
        """Return the replicas that must not answer a page alone, because a current one can."""
        stale = self._stale.get(homes.counted)
        return stale if stale and self._is_quorum(homes, set(self._usable) - stale) else set()

    def _is_possible(self) -> bool:
        return all(self._is_quorum(homes, self._usable) for homes in self._homes)

    def _fewest_among(self, nodes: Collection[str]) -> int:
        return min([len(set(homes.counted).intersection(nodes)) for homes in self._homes])

    def _answers(self) -> dict[str, Page]:
        return {name: page for name, page in self._pages.items() if page is not None}

    def _ask(self) -> None:
        """Ask more nodes, until those that were asked and have not refused form a quorum of every shard."""
        me, hoped = self._cluster.node, {name for name in self._pages if name not in self._again}
        was_asked = me in self._pages
        for homes in self._homes:
            stale = self._passed_over(homes)
            for name in self._usable:
                is_spare = name in homes.counted and name not in stale and name not in self._pages
                if is_spare and not self._is_quorum(homes, hoped - stale):
                    self._pages[name] = None
                    hoped.add(name)
                    if name != me:
                        self._step.effects.send(name, self._request)
        if not was_asked and me in self._pages:
            own = partial(self._answer_own, self.number)
            self._sources.gate.serve_own(self._request, partial(own, True), partial(own, False))

    def _answer_own(self, number: int, may_read: bool) -> None:
        """Add this node's rows, unless the call has ended or started over while it waited for the disk."""
        cluster = self._cluster
        if self._calls.get(number) is not self or self._restarted():
            return
        if may_read and cluster.counts:
            self._take(cluster.node, self.read_own())
        else:
            self.refused(cluster.node, "" if may_read else Overloaded.code)

    def _take(self, replica: str, page: Page) -> None:
        self.size += sum([len(storage_key) + len(entry) for storage_key, entry in page[0]])
        if page[1] == UNINDEXED:
            self._lacks_index = True
            self.lost(replica)
            return
        self._pages[replica] = page
        self._try_to_conclude()

    def _try_to_conclude(self) -> bool:
        """End the call if the answers suffice; return whether they do."""
        answers = self._answers()
        if not all(self._is_quorum(homes, set(answers) - self._passed_over(homes)) for homes in self._homes):
            return False
        self.end()
        self._conclude(answers)
        return True

    def _conclude(self, answers: dict[str, Page]) -> None:
        rows, end = self.merged([*answers.values()])
        differing = self._differing(answers, rows)
        if len(differing) == REPAIRS_MAX:
            last = differing[-1]
            rows, end = rows[: [row[0] for row in rows].index(last.identity) + 1], last.storage_key
        if not differing:
            self._then(rows, end)
            return
        repairs = _Repairs(rows, end, len(differing), self._then, self._failed)
        for key in differing:
            responsibles = self._cluster.responsibles(key.shard, is_sloppy=False)
            self._sources.get(
                key, responsibles, self._required, self._deadline_s, partial(repairs.read, key.identity), repairs.fail
            )

    def _differing(self, answers: dict[str, Page], rows: Rows) -> list[PlacedKey]:
        """Return the first keys of which too few replicas have shown the merged entry."""
        pages = [*answers.values()]
        if self._required == 1 or all(page == pages[0] for page in pages[1:]):
            return []
        cluster, held = self._cluster, {name: dict(page[0]) for name, page in answers.items()}
        found: list[PlacedKey] = []
        for identity, entry in rows:
            storage_key = storage_key_of(identity)
            shard = cluster.shards.shard_of(storage_key)
            holders = [name for name, entries in held.items() if entries.get(storage_key) == entry]
            if not self._is_quorum(cluster.homes(shard), holders):
                found.append(PlacedKey(identity, storage_key, shard, parse_identity(identity).type_tag))
                if len(found) == REPAIRS_MAX:
                    break
        return found

    def _too_late(self) -> None:
        self.end()
        self._failed(self._overload or ReadTimeout(self._fewest_among(self._answers()), self._required))


class _Repairs:
    """A page that waits for the gets of some of its keys; their results replace the rows."""

    def __init__(self, rows: Rows, end: bytes | None, count: int, then: ScanThen, failed: Failed) -> None:
        self._entries = dict(rows)
        self._end = end
        self._left = count
        self._then = then
        self._failed = failed
        self._has_failed = False

    def read(self, identity: bytes, entry: bytes | None, _: bool) -> None:
        """Take the result of a get; it is None if only another replica has the key."""
        self._entries[identity] = entry
        self._left -= 1
        if not self._left:
            self._then([row for row in self._entries.items() if row[1] is not None], self._end)

    def fail(self, error: CrdtkvError) -> None:
        """Fail with the first error."""
        if not self._has_failed:
            self._has_failed = True
            self._failed(error)


def page_in(message: PartitionRows) -> Page:
    """Return the page in a replica's answer, without malformed rows."""
    return [(row[0], row[1]) for row in message.rows if _is_row(row)], message.end  # type: ignore[index]


def _is_row(row: object) -> bool:
    match row:
        case [bytes(), bytes()]:
            return True
    return False
