"""`DatacenterLife`: one node's part in how its data center joins the cluster, and learns of its removal.

The node reads the topology documents of the other data centers, and proposes the steps of `ring.joining`. While it is
joining, it asks for a bucket catalog, which only a data center that knows this one sends. It then marks the others for
a fill, and takes itself off the list once those marks are durable.

While its data center leaves, the node compares all entries with the others, once the requests that it had begun are
over. Its outbox does not list those yet, nor entries that only this data center has received from a third one.

One member that has removed this life is enough to refuse clients, whose writes would reach nobody. The node stores
that itself, because NATS may be gone by then. When all members that it has heard agree, a node with entries stops:
they may include keys that were deleted since.
"""

from collections.abc import Callable
from typing import Final

from crdtkv.node.enrollment.awaited_fills import AwaitedFills
from crdtkv.node.geo_rpc.changes import DatacenterChanges
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.standing import ASKING, JOINING, PROVISIONAL, REMOVED, SERVING
from crdtkv.node.replica.bucket_layout import placements_in
from crdtkv.node.replica.comparison_marks import EXCHANGE, GIVE, ComparisonMarks
from crdtkv.ring.joining import (
    admitted,
    admitters,
    advanced,
    has_removed,
    members_among,
    with_lost_buckets,
    with_missed_restores,
)
from crdtkv.ring.lives import MEMBER
from crdtkv.ring.topology import Topology
from crdtkv.storage import rows
from crdtkv.storage.store import Store

#: How long a new life waits for silent data centers before it serves provisionally.
ASK_S: Final = 3.0
#: How often a node looks again while it waits, and repeats a proposal that had no effect.
LOOK_EVERY_S: Final = 0.25
#: After an orderly removal a node runs on for this long, so that its clients learn why they are refused.
LINGER_S: Final = 10.0


class DatacenterLife(Scheduled):
    """The part of one node; `has_catalog_of` is `CatalogExchange.catch_up_with`."""

    def __init__(
        self,
        kernel: Kernel,
        store: Store,
        marks: ComparisonMarks,
        changes: DatacenterChanges,
        has_catalog_of: Callable[[str], bool],
        fills: AwaitedFills,
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._store = store
        self._marks = marks
        self._changes = changes
        self._has_catalog_of = has_catalog_of
        self._fills = fills
        self._epoch = 0
        self._next_at: float | None = None
        self._asks_until: float | None = None
        self._stops_at: float | None = None
        self._marked: list[str] = []
        #: The last call before the data center began to leave, while any up to it is in flight.
        self._last_call: int | None = None
        self._logged = SERVING
        self._cluster.note_removers((store.get(rows.REMOVED_BY) or b"").decode().split())

    @property
    def is_name_removed(self) -> bool:
        """Whether the data center refuses clients because this life, or an earlier one, was removed."""
        cluster = self._cluster
        is_noted = any(cluster.datacenter in one.removed for one in cluster.peer_topologies.values())
        return cluster.standing is REMOVED or (cluster.standing is JOINING and is_noted)

    def documents_changed(self) -> None:
        """Follow a new document of this data center or another one, in the store's current batch."""
        self._next_at = self._step.now.monotonic_s
        cluster, heard = self._cluster, self._cluster.peer_topologies
        members = members_among(heard)
        removers = [name for name in members if has_removed(heard[name], cluster.ring.topology)]
        cluster.note_removers(sorted([*removers, *[name for name in cluster.removers if name not in heard]]))
        row = " ".join(cluster.removers).encode()
        if cluster.features.lives and cluster.peers and row != (self._store.get(rows.REMOVED_BY) or b""):
            self._store.put(rows.REMOVED_BY, row)
        # The entries of a node that is being filled may come from an addition that it has not heard of yet.
        if not removers or removers != members or cluster.is_being_filled or not self._changes.has_entries:
            self._stops_at = None
        elif self._stops_at is None:
            self._stops_at = self._step.now.monotonic_s + (LINGER_S if cluster.ring.topology.is_leaving else 0.0)

    def next_timer(self) -> float | None:
        """Return when to look again, None while nothing is due."""
        return self._stops_at if self._next_at is None else self._next_at

    def run_due(self) -> None:
        """Propose the next document, if one is due."""
        cluster, now_s = self._cluster, self._step.now.monotonic_s
        if self._epoch != cluster.epoch:
            self._epoch = cluster.epoch
            self.documents_changed()
            if cluster.ring.topology.is_leaving:
                self._last_call = self._calls.last_number
        if self._last_call is not None:
            self._marks.set_all(GIVE)
            if not self._calls.has_any_until(self._last_call):
                self._last_call = None
        if self._stops_at is not None and now_s >= self._stops_at:
            self._stop()
        if self._next_at is None or now_s < self._next_at:
            return
        self._log_standing()
        known, wanted = cluster.ring.topology, self._wanted(now_s)
        is_done = wanted is known and cluster.standing is not ASKING and cluster.node not in known.life.joining
        self._next_at = None if is_done and not known.restores.unfilled else now_s + LOOK_EVERY_S
        if wanted is not known and self._step.effects.held_proposal is None:
            self._step.effects.held_proposal = Proposal(known, wanted)

    def _wanted(self, now_s: float) -> Topology:
        cluster, known = self._cluster, self._cluster.ring.topology
        if self._asks_until is None:
            self._asks_until = now_s + ASK_S
        has_waited = now_s >= self._asks_until and cluster.counts
        stored = placements_in(self._store)
        wanted = advanced(known, cluster.peer_topologies, cluster.peers, stored, has_waited)
        if wanted is not known:
            return wanted
        if cluster.node not in known.life.joining:
            wanted = with_missed_restores(known, cluster.peer_topologies)
            wanted = with_lost_buckets(known, cluster.peer_topologies, stored) if wanted is known else wanted
            return self._fills.advanced(known, now_s) if wanted is known else wanted
        asked = admitters(known, cluster.peer_topologies, cluster.peers)
        if cluster.peers and not [name for name in asked if self._has_catalog_of(name)]:
            return known
        sources = [name for name in cluster.peers if known.life.state == MEMBER or name not in cluster.strangers]
        if sources != self._marked:
            self._marked = sources
            for name in sources:
                self._marks.set(name, EXCHANGE)
            self._marks.tell(cluster)
        return admitted(known, cluster.node)

    def _stop(self) -> None:
        self._stops_at = None
        here, removers = self._cluster.datacenter, self._cluster.removers
        self._step.effects.stop = (
            f"data center {here} was removed from the cluster, according to {removers[0]}: this node's data is "
            f"stale and could resurrect deleted keys. To add {here} again, start its nodes and NATS server with "
            f"empty directories, then run `crdtkv datacenter add {here}`"
        )

    def _log_standing(self) -> None:
        cluster, standing = self._cluster, self._cluster.standing
        if standing is self._logged:
            return
        self._logged = standing
        if standing is PROVISIONAL:
            self._step.effects.notes.append(
                f"serving provisionally, without an answer from {', '.join(sorted(cluster.strangers))}: reads miss "
                "whatever is stored there"
            )
        elif standing in (JOINING, REMOVED):
            self._step.effects.notes.append(f"clients are refused: {standing.reason}")
