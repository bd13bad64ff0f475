"""`RangeCall`: one page of a key range, merged from enough nodes to form a quorum of every shard.

Neighboring keys are in different partitions, so a range involves all shards of a bucket. Each chosen node is asked
once, and answers from its key index for all shards that it serves. As in a scan, a page is complete only up to the end
of the shortest answer, and includes tombstones.
"""

from collections.abc import Callable, Collection
from functools import partial
from typing import ClassVar, Final, NamedTuple

from crdtkv.errors import CrdtkvError, Overloaded, ReadTimeout, Unavailable
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.cluster_view import ClusterView, Replicas
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.quorum_calls.busy import overload_of
from crdtkv.node.quorum_calls.replica_selector import ReplicaSelector
from crdtkv.node.quorum_calls.scanning import Page, ScanThen, page_bytes, page_in
from crdtkv.node.replica.disk_gate import DiskGate
from crdtkv.node.replica.key_index import entries_of, identities_between, is_indexed
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.quorum.read_call import join
from crdtkv.quorum.tally import Outcome, tally_of
from crdtkv.ring.token import identity_in, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.store import SCAN_BYTES, Store
from crdtkv.wire.key_range import KeyRange, prefix_end
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import PartitionRows, ReadRange

#: The end of a page that could not be read because an index is incomplete.
UNINDEXED: Final = b""


class RangePage(NamedTuple):
    """A request for at most `limit` keys of a range, whose bucket has the placement of `first_shard`."""

    keys: KeyRange
    limit: int
    first_shard: int
    level: ConsistencyLevel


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


class RangeCall(Call):
    """One page in flight."""

    counts_replicas: ClassVar[bool] = True

    def __init__(
        self,
        kernel: Kernel,
        store: Store,
        gate: DiskGate,
        selector: ReplicaSelector,
        sets: ReplicaSets,
        page: RangePage,
        then: ScanThen,
        failed: Callable[[CrdtkvError], None],
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._store = store
        self._gate = gate
        self._selector = selector
        self._sets = sets
        self._page = page
        self._then = then
        self._failed = failed
        #: The error at the end, if a replica was too busy.
        self._overload: Overloaded | None = None
        #: The size of the pages that it holds.
        self.size = 0

    def start(self, deadline_s: float) -> None:
        """Ask the first nodes; fail at once if too few replicas of any shard are alive."""
        cluster = self._cluster
        self._deadline_s = deadline_s
        self._epoch = cluster.epoch
        self._homes = self._sets.of(self._page.first_shard)
        factor = cluster.factor(self._page.first_shard)
        try:
            self._required = self._page.level.read_quorum(factor)
        except CrdtkvError as error:
            self._failed(error)
            return
        #: The nodes that have not failed, in the order of preference.
        self._usable = self._selector.ordered(sorted({cluster.node, *cluster.alive} - cluster.uncounted), factor)
        #: The page of each node that was asked; None until it has answered.
        self._pages: dict[str, Page | None] = {}
        self._lacks_index = False
        # In a large ring each node holds a small share of the page. Twice that share leaves room for chance.
        self._share = min(self._page.limit, 2 * self._page.limit * factor // len(cluster.ring.topology.nodes) + 8)
        if not self._is_possible():
            self._failed(Unavailable(self._required, self._fewest_among(self._usable)))
            return
        self._number = self._calls.add(self)
        self._calls.set_timer(self._number, deadline_s, "deadline")
        self._ask()

    def answered(self, replica: str, message: Message) -> None:
        """Add the page of a node."""
        if isinstance(message, PartitionRows) and replica in self._pages and not self._restarted():
            self._take(replica, page_in(message))

    def lost(self, replica: str) -> None:
        """Ask other nodes for the shards of a lost one; fail if too few are left."""
        if self._restarted() or replica not in self._usable or self._pages.get(replica) is not None:
            return
        self._usable = [name for name in self._usable if name != replica]
        self._pages.pop(replica, None)
        if self._is_possible():
            self._ask()
        elif self._lacks_index:
            self._calls.end(self._number)
            self._then([], UNINDEXED)
        else:
            self.timer("deadline")

    def refused(self, replica: str, code: str) -> None:
        """Treat a replica that refuses as lost; if it was too busy, the client should retry."""
        self._overload = overload_of(code) or self._overload
        self.lost(replica)

    def timer(self, purpose: str) -> None:
        """Fail at the deadline."""
        self._calls.end(self._number)
        answered = [name for name, page in self._pages.items() if page is not None]
        timeout = ReadTimeout(self._fewest_among(answered), self._required)
        self._failed(self._overload or timeout)

    def _restarted(self) -> bool:
        """Start over if the ring has changed, because an answer does not say which shards it covers."""
        if self._epoch == self._cluster.epoch:
            return False
        self._calls.end(self._number)
        self.start(self._deadline_s)
        return True

    def _is_quorum(self, homes: Replicas, nodes: Collection[str]) -> bool:
        among = [name for name in homes.counted if name in nodes]
        return tally_of(among, self._required, homes.joint(self._required)).outcome is not Outcome.IMPOSSIBLE

    def _is_possible(self) -> bool:
        return all(self._is_quorum(homes, self._usable) for homes in self._homes)

    def _fewest_among(self, nodes: list[str]) -> int:
        return min([len(set(homes.counted).intersection(nodes)) for homes in self._homes])

    def _ask(self) -> None:
        """Ask more nodes, until those asked form a quorum of every shard."""
        me, keys = self._cluster.node, self._page.keys
        request = ReadRange(self._number, [*keys.prefixes], keys.start, keys.stop, keys.reverse, self._share)
        was_asked = me in self._pages
        for homes in self._homes:
            for name in self._usable:
                if name in homes.counted and name not in self._pages and not self._is_quorum(homes, self._pages):
                    self._pages[name] = None
                    if name != me:
                        self._step.effects.send(name, request)
        if was_asked or me not in self._pages:
            self._finish_if_complete()
        else:
            own = partial(self._answer_own, self._number)
            self._gate.serve_own(request, partial(own, True), partial(own, False))

    def _answer_own(self, number: int, may_read: bool) -> None:
        """Add this node's page, unless the call has ended or started over while it waited for the disk."""
        cluster = self._cluster
        if self._calls.get(number) is not self or self._restarted():
            return
        if may_read and cluster.counts:
            self._take(cluster.node, read_range(cluster, self._store, self._page.keys, self._share))
        else:
            self.refused(cluster.node, "" if may_read else Overloaded.code)

    def _take(self, replica: str, page: Page) -> None:
        self.size += page_bytes(page)
        if page[1] == UNINDEXED:
            self._lacks_index = True
            self.lost(replica)
        else:
            self._pages[replica] = page
            self._finish_if_complete()

    def _finish_if_complete(self) -> None:
        pages = [page for page in self._pages.values() if page is not None]
        if len(pages) == len(self._pages):
            self._calls.end(self._number)
            self._then(*_merged(pages, self._page.keys, self._page.limit))


def _merged(pages: list[Page], keys: KeyRange, limit: int) -> tuple[list[tuple[bytes, bytes | None]], bytes | None]:
    first, end = pages[0]
    if len(first) <= limit and all(page == pages[0] for page in pages[1:]):  # replicas of the same shards that agree
        return [(identity_in(storage_key), entry) for storage_key, entry in first], end
    ends = sorted([identity_in(end) for _, end in pages if end is not None], reverse=keys.reverse)
    covered = keys.through(ends[0]) if ends else keys
    versions: dict[bytes, list[bytes]] = {}
    for page, _ in pages:
        for storage_key, entry in page:
            versions.setdefault(identity_in(storage_key), []).append(entry)
    merged: list[tuple[bytes, bytes | None]] = []
    size = 0
    for identity in sorted(filter(covered.includes, versions), reverse=keys.reverse):
        joined = join([*dict.fromkeys(versions[identity])])
        size += len(identity) + len(joined or b"")
        if len(merged) == limit or (merged and size > SCAN_BYTES):
            return merged, storage_key_of(merged[-1][0])
        merged.append((identity, joined))
    return merged, storage_key_of(ends[0]) if ends else None
