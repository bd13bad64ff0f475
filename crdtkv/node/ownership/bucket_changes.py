"""`BucketChanges`: proposes this node's changes of the bucket catalog.

They are the requests of operators, news from other data centers, and its own part in drops and moves (`ring.moves`).
No node drives a change: each proposes whatever is due under the document that it has, and one proposal wins.

An operator's request names one node and its epoch, and is repeated until it takes effect; a delayed one does nothing.
"""

import json
from collections.abc import Callable
from dataclasses import replace
from typing import Final

from crdtkv.config import buckets
from crdtkv.config.checks import checked_options
from crdtkv.config.model import BucketConfig
from crdtkv.errors import InvalidRequest
from crdtkv.features import version_with
from crdtkv.ids import check_name
from crdtkv.node.handoff.hints import Hints
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.ownership.catalog_exchange import CatalogExchange
from crdtkv.node.ownership.ring_requests import check_nodes
from crdtkv.node.ownership.room_check import RoomCheck
from crdtkv.node.replica.bucket_layout import BucketLayout, placements_in
from crdtkv.node.replica.comparison_marks import GIVE, ComparisonMarks
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.ring.catalog import (
    GIVEN,
    SETTLING,
    Catalog,
    Definition,
    Holding,
    joined_catalogs,
    unknown_bucket,
)
from crdtkv.ring.joining import may_hand_over
from crdtkv.ring.moves import have_settled, is_paused, merged, targets_of, with_factors_changing
from crdtkv.ring.purges import with_purges_owed
from crdtkv.ring.restores import restores_from
from crdtkv.ring.token import bucket_in
from crdtkv.ring.topology import Topology
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.bucket_messages import BucketRequest

#: How often a node looks whether it has done its part, and repeats a proposal that had no effect.
LOOK_EVERY_S: Final = 0.1
PROPOSE_EVERY_S: Final = 1.0
OPTIONS_BYTES_MAX: Final = 16 * 1024


class BucketChanges(Scheduled):
    """The proposals of one node; `announce` sends the present document to the other nodes.

    `promised` returns the highest ballot of conditional writes that this node has promised.
    """

    def __init__(
        self,
        kernel: Kernel,
        store: Store,
        layout: BucketLayout,
        exchange: CatalogExchange,
        marks: ComparisonMarks,
        held: HeldShards,
        hints: Hints,
        room: RoomCheck,
        announce: Callable[[], None],
        promised: Callable[[], int],
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._store = store
        self._layout = layout
        self._exchange = exchange
        self._marks = marks
        self._held = held
        self._hints = hints
        self._room = room
        self._announce = announce
        self._promised = promised
        #: The epoch under which nothing is due, and the one that `_next_at` is for.
        self._idle_in = 0
        self._of_epoch = 0
        self._next_at = 0.0
        self._proposed: Topology | None = None
        #: By bucket and task: the state for which it was begun, and the number of the last call before that.
        self._begun: dict[tuple[str, str], tuple[str, int]] = {}

    def requested(self, request: BucketRequest) -> None:
        """Propose an operator's change.

        Raises:
            InvalidKey, InvalidRequest, UnknownBucket: it is malformed, or contradicts the cluster.
            Unavailable: this data center has yet to get the catalog, or may be gone before the others have it.
        """
        cluster, known = self._cluster, self._cluster.ring.topology
        if (request.node, request.epoch) != (cluster.node, known.epoch):
            return
        if not cluster.standing.writes:
            raise cluster.standing.refusal(1)
        if not known.features.catalog:
            raise InvalidRequest(
                f"changing buckets requires cluster version {version_with('catalog')}: run `crdtkv upgrade` first"
            )
        if request.action == "restores" and known.features.restores:
            wanted = _with_restores(known, request.options)
        else:
            wanted = self._merged((self._defined(request),))
        if wanted is not known:
            self._propose(wanted)

    def next_timer(self) -> float | None:
        """Return when to look again, None while nothing is due."""
        return None if self._is_idle else self._next_at

    def run_due(self) -> None:
        """Propose the next document, if one is due."""
        if self._is_idle:
            return
        known, now_s = self._cluster.ring.topology, self._step.now.monotonic_s
        if self._of_epoch != known.epoch:
            self._of_epoch, self._next_at = known.epoch, now_s
            if self._proposed == known:
                self._announce()
        if now_s < self._next_at:
            return
        postponed = self._cluster.postponed
        if postponed is not None:
            # It replaces any other proposal of this step, which is based on an outdated document.
            self._next_at = now_s + PROPOSE_EVERY_S
            self._step.effects.held_proposal = Proposal(
                postponed, with_purges_owed(postponed, known, self._cluster.node)
            )
            return
        self._next_at = now_s + LOOK_EVERY_S
        if self._step.effects.held_proposal is not None:
            return
        wanted = self._merged(joined_catalogs(self._exchange.news, self._own_progress()))
        if wanted is known:
            self._exchange.news = ()
            wanted = with_factors_changing(known)
            if wanted is known and not any(self._awaits_this_node(one) for one in known.buckets):
                self._idle_in, self._begun = known.epoch, {}
            elif wanted is not known and not self._may_change_ring(wanted):
                wanted = known
        if wanted is not known:
            self._next_at = now_s + PROPOSE_EVERY_S
            self._propose(wanted)

    @property
    def _is_idle(self) -> bool:
        topology = self._cluster.ring.topology
        is_done = not topology.buckets or self._idle_in == topology.epoch
        return is_done and not self._exchange.news and self._cluster.postponed is None

    def _defined(self, request: BucketRequest) -> Definition:
        cluster, catalog = self._cluster, self._cluster.ring.topology.buckets
        name = check_name("bucket", request.name)
        try:
            options = json.loads(request.options) if len(request.options) <= OPTIONS_BYTES_MAX else None
        except (ValueError, RecursionError):
            options = None
        changes = checked_options(options)
        if request.action == "create":
            return buckets.created(catalog, cluster.buckets, name, BucketConfig(**changes), cluster.datacenters)
        if request.action not in ("alter", "drop"):
            raise InvalidRequest(f"unknown bucket change {request.action!r:.40}")
        if name not in cluster.buckets:
            raise unknown_bucket(name)
        if request.action == "drop":
            return buckets.dropped(catalog, name)
        altered = buckets.altered(catalog, name, cluster.buckets[name], changes, cluster.datacenters)
        if altered.placement != cluster.buckets[name].placement:
            for one in [cluster.ring.topology, *cluster.peer_topologies.values()]:
                if name in one.restores.unfilled:
                    raise InvalidRequest(
                        f"bucket {name!r} cannot move while {one.datacenter} waits for its data: run `crdtkv backup "
                        "restore` or `crdtkv backup abandon` first"
                    )
        return altered

    def _merged(self, news: Catalog) -> Topology:
        return merged(self._cluster.ring.topology, news, placements_in(self._store), self._cluster.datacenters)

    def _propose(self, wanted: Topology) -> None:
        self._proposed = wanted
        self._step.effects.held_proposal = Proposal(self._cluster.ring.topology, wanted)

    def _may_change_ring(self, wanted: Topology) -> bool:
        try:
            check_nodes(self._cluster, wanted)
        except InvalidRequest:
            return False
        return self._room.fits(wanted)

    def _awaits_this_node(self, definition: Definition) -> bool:
        own, node = definition.holding(self._cluster.datacenter), self._cluster.node
        return node in own.stale or (own.round != GIVEN and node not in own.ready)

    def _own_progress(self) -> Catalog:
        """Return the definitions in which this node has done its part, with that noted."""
        done: list[Definition] = []
        node = self._cluster.node
        for definition in filter(self._awaits_this_node, self._cluster.ring.topology.buckets):
            own = definition.holding(self._cluster.datacenter)
            if node in own.stale:
                if self._is_rid_of(definition, own):
                    others = tuple([name for name in own.stale if name != node])
                    done.append(definition.with_holding(replace(own, stale=others)))
            elif self._has_finished_round(definition, own):
                ready = definition.with_holding(replace(own, ready=tuple(sorted([*own.ready, node]))))
                has_ballot = self._cluster.features.catalog_ballots
                done.append(replace(ready, ballot=max(ready.ballot, self._promised())) if has_ballot else ready)
        return tuple(done)

    def _is_rid_of(self, definition: Definition, own: Holding) -> bool:
        """Return whether neither the disk nor a request in flight has old entries of a bucket."""
        self._begin(definition.name, "purge", f"{definition.generation} {own.emptied}")
        if definition.name in self._layout.unpurged or self._has_earlier_calls(definition.name, "purge"):
            return False
        return definition.name.encode() not in [bucket_in(key) for key in self._calls.storage_keys()]

    def _has_finished_round(self, definition: Definition, own: Holding) -> bool:
        cluster, name = self._cluster, definition.name
        is_lost = not may_hand_over(cluster.ring.topology, cluster.peer_topologies, cluster.peers, name)
        if is_lost or not cluster.may.hand_over or self._held.leftover or name.encode() in cluster.closed:
            return False
        if not cluster.standing.writes and cluster.datacenter in definition.placement.datacenters:
            return False  # others would delete their copies in favor of a data center that is being removed
        targets = targets_of(definition, cluster.datacenter, cluster.datacenters)
        state = f"{definition.generation} {own.serial} {own.ring_version} {targets}"
        if own.round == SETTLING:
            self._begin(name, "round", state)
            proposals = rows.proposal_row(name.encode())
            is_deciding = not is_paused(definition, cluster.datacenter, cluster.datacenters)
            if not is_deciding and self._store.scan(proposals + b"\0", proposals + b"\1", 1):
                return False  # an open proposal may still be decided
            return not self._has_earlier_calls(name, "round") and not self._hints.has_bucket(name.encode())
        if not have_settled(definition, targets):
            return False
        if self._begin(name, "round", state):
            for target in targets:
                self._marks.set(target, GIVE)
        return all(self._marks.kind(target) is None for target in targets)

    def _begin(self, name: str, task: str, state: str) -> bool:
        """Begin a task, unless it was begun for this state; return whether it is new."""
        if self._begun.get((name, task), ("", 0))[0] == state:
            return False
        self._begun[name, task] = state, self._calls.last_number
        return True

    def _has_earlier_calls(self, name: str, task: str) -> bool:
        return self._calls.has_any_until(self._begun[name, task][1])


def _with_restores(known: Topology, document: bytes) -> Topology:
    try:
        restores = restores_from(json.loads(document))
    except (ValueError, TypeError, KeyError, RecursionError) as error:
        raise InvalidRequest(f"not a list of restores: {error!s:.200}") from None
    return replace(known, epoch=known.epoch + 1, restores=replace(restores, serial=known.restores.serial + 1))
