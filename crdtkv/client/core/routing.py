"""`Routing`: chooses the node for a request.

A request goes to a linked home replica of its key: to the one that the client prefers (`coordinators`), of some keys to
the first one in the order of the ring. If there is none, it goes to any linked node of the data center, which forwards
it, else to the next data center of the list. It also goes to the next one if all nodes of the data center are silent
(`DatacenterView.is_silent`), or if the circuit breaker of its partition and level is open (`breakers`). A request at
`LINEARIZABLE` stays in the first data center. When a frame has a newer epoch than the known topology of its data
center, the topology is requested again.

Replicas that report missing writes (`wire.staleness`) come after the current ones. That holds for writes too, so that
a client reads where it has written, except for those that must meet at one node: other clients may not have the report.

The first choice for each partition of the first data center is cached until a link or a ring changes, or a breaker
opens. While one is cached, requests go to that data center.
"""

import math
from collections.abc import Callable, Collection, Iterable, Sequence
from copy import copy
from typing import Any

from crdtkv.client.core.breakers import Breakers
from crdtkv.client.core.coordinators import Coordinators
from crdtkv.client.core.datacenter import DatacenterView
from crdtkv.client.core.effects import Dial, HangUp, Move
from crdtkv.client.core.hot_reads import HotReads
from crdtkv.client.core.node_link import NodeLink
from crdtkv.client.core.slow_nodes import SlowNodes
from crdtkv.client.core.step import Step
from crdtkv.client.core.timers import Timers
from crdtkv.crdt.registry import ORDERED
from crdtkv.errors import ClosedError, CrdtkvError, NoNodeReachable
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.ring.token import partition_at
from crdtkv.wire.client_messages import TopologyReply, TopologyRequest

TOPOLOGY_TIMEOUT_S = 5.0
#: After a pause of the client, its data center has this long to answer again before requests go elsewhere.
RESUMING_S = 2.0
_ORDERED = frozenset(type_tag.encode() for type_tag in ORDERED)


def _nothing(_: TopologyReply) -> None:
    """Ignore a description."""


class Routing:
    """All data centers that the client may use, the preferred one first, and all links.

    `seed` is random: each client has other coordinators.
    """

    def __init__(self, step: Step, timers: Timers, seed: bytes) -> None:
        self._step = step
        self._timers = timers
        self.views: list[DatacenterView] = []
        self.links: dict[int, NodeLink] = {}
        self._view_of: dict[int, DatacenterView] = {}
        self.coordinators = Coordinators(seed)
        #: The buckets whose keys have fewer home replicas than others, in some data center.
        self._narrow: frozenset[bytes] = frozenset()
        #: The cached first choices by partition, of keys that stay with their first home replica by -1 - partition.
        self._first_choices: dict[int, tuple[DatacenterView, NodeLink]] = {}
        self._partitions = 1
        self._last_link = 0
        self._current: DatacenterView | None = None
        self._resuming_until = -math.inf
        self.breakers = Breakers()
        self.hot_reads = HotReads()
        self._slow_nodes = SlowNodes(step, timers, self.links, self._comparable_with, self._first_choices.clear)
        #: The `traceparent` of each call that belongs to a trace (`client.tracing`).
        self.traces: dict[object, str] = {}
        self._spread_reads = 0
        #: Called with every description of a data center.
        self.heard: Callable[[TopologyReply], None] = _nothing
        #: Called when links have changed while a node reports `Staleness`.
        self.reported: Callable[[], None] = lambda: None
        #: The number of times that requests moved to another data center.
        self.moves = 0
        self.is_closed = False

    @property
    def current(self) -> DatacenterView:
        """The data center that requests go to now."""
        return self._current or self.views[0]

    def route(
        self,
        identity: bytes,
        level: ConsistencyLevel,
        skip: int = 0,
        avoided: Collection[DatacenterView] = (),
        pinned: DatacenterView | None = None,
        last: DatacenterView | None = None,
        coordinators: int = 0,
        prefers_first: bool = False,
        is_write: bool = False,
    ) -> tuple[DatacenterView, NodeLink]:
        """Return the data center and the link for a request; `skip` nodes are skipped if a data center has more.

        At `LINEARIZABLE` it is always the first data center, because another one may not have its writes yet. With
        `pinned` it is this one; it is none of those `avoided`. A retry stays in the `last` one if it can. It has the
        number of `coordinators` of the first attempt, so that it skips the nodes that were asked. With `prefers_first`
        the home replicas are tried in the order of the ring, whatever the key.

        Raises:
            NoNodeReachable: no usable link is open.
            ClosedError: the client was closed.
        """
        partition = partition_at(identity, self._partitions)
        is_ordered = prefers_first or self._is_ordered(identity)
        place = -1 - partition if is_ordered else partition
        is_first_choice = skip == 0 and pinned is None and not avoided and last is None
        if is_first_choice and place in self._first_choices:
            return self._first_choices[place]
        views = [pinned] if pinned is not None else self._allowed(partition, level, avoided, last)
        for view in sorted(views, key=lambda view: view.is_silent(self._step.now)) if len(views) > 1 else views:
            homes = view.homes(partition)
            if not is_ordered:
                homes = self.coordinators.order(partition, homes, coordinators or self.coordinators.number)
            if view.has_reports and not (is_ordered and is_write):
                current = view.current_among(homes, partition, identity)
                homes = current + [link for link in homes if link not in current]
            found = _after(view.candidates(homes), skip) or _after(view.suspected, 0)
            if found is not None:
                self._note(view)
                varies = bool(self.breakers) or (is_ordered and view.has_reports)
                if is_first_choice and view is self.views[0] and found.is_responsive and not varies:
                    self._first_choices[place] = view, found
                return view, found
        if self.is_closed:
            raise ClosedError("the client is closed")
        links = [*self.views[0].links.values()] if level.is_linearizable else [*self.links.values()]
        refused = next((link.refused for link in links if link.refused is not None), None)
        if refused is not None:
            raise copy(refused)  # such as that the user is denied now
        if level.is_linearizable:
            raise NoNodeReachable(
                f"no node in {self.views[0].name} is reachable, and LINEARIZABLE requests cannot fail over to another "
                "data center, nor can conditional writes: retry later, or use another level"
            )
        raise NoNodeReachable("no node is reachable: is the cluster running?")

    def resumed(self) -> None:
        """Note that the client was paused: links that break now say nothing about their data center."""
        self._resuming_until = self._step.now + RESUMING_S

    def count_in_flight(self, begun: int) -> None:
        """Use more or fewer coordinators, as the requests in flight require, with those that begin now."""
        in_flight = begun + sum([link.window.used + len(link.window.waiting) for link in self.links.values()])
        if self.coordinators.counted(in_flight, self._step.now):
            self._first_choices.clear()

    def spread(self, identity: bytes, first: NodeLink) -> NodeLink:
        """Return the link for a read of a hot key: the home replica with the fewest requests in flight, in turn."""
        view, partition = self._view_of[first.number], partition_at(identity, self._partitions)
        homes = view.homes(partition)
        if view.has_reports:
            homes = view.current_among(homes, partition, identity) or homes
        if first not in homes:
            return first
        self._spread_reads += 1
        turn = self._spread_reads % len(homes)
        return min(homes[turn:] + homes[:turn], key=lambda link: (link.is_slow, link.window.used))

    def instead_of_slow(self, identity: bytes, level: ConsistencyLevel, first: NodeLink) -> NodeLink:
        """Return the link for a read of a key whose writes stay with a slow node: another one, if it reads a quorum."""
        factor = self._view_of[first.number].factor_of(identity)
        if 2 * level.reads_wanted(factor) <= factor or identity.partition(b"\0")[0] in self._narrow:
            return first
        return self.spread(identity, first)

    def may_go_elsewhere(self, level: ConsistencyLevel, refused_by: Collection[DatacenterView]) -> bool:
        """Return whether another data center than those that have refused a request may carry it out."""
        return not level.is_linearizable and any(view not in refused_by and view.linked for view in self.views)

    def refused(self, view: DatacenterView, identity: bytes, level: ConsistencyLevel) -> None:
        """Note that all replicas of a key in a data center refuse a level; of the home, open the breaker."""
        if self.views and view is self.views[0]:
            self.breakers.refused(partition_at(identity, self._partitions), level, self._step.now)
            self._first_choices.clear()

    def dial(self, node: str, host: str, port: int) -> NodeLink:
        """Add a link to an address; the host connects it (`Dial`)."""
        self._last_link += 1
        link = NodeLink(
            self._last_link,
            node,
            (host, port),
            self._step,
            self._timers,
            self._links_changed,
            self._has_responsive_neighbor,
            self._slow_nodes.waited,
            self.hot_reads,
            self.traces,
        )
        self.links[link.number] = link
        self._step.effects.changes += (Dial(link.number, node, host, port),)
        return link

    def _has_responsive_neighbor(self, link: NodeLink) -> bool:
        view = self._view_of.get(link.number)
        return view is not None and any(other.is_responsive for other in view.linked.values())

    def _comparable_with(self, link: NodeLink) -> list[NodeLink]:
        view = self._view_of.get(link.number)
        if view is None or not view.features.fair_turns:
            return []
        return [other for other in view.linked.values() if other is not link and not other.is_slow]

    def hang_up_unused(self, link: NodeLink) -> None:
        """Remove a link that belongs to no data center."""
        if link.number not in self._view_of:
            self.hang_up(link)

    def hang_up(self, link: NodeLink) -> None:
        """Remove a link; requests in flight on it fail with `LinkLost`."""
        if self.links.pop(link.number, None) is not None:
            self._view_of.pop(link.number, None)
            self._slow_nodes.forget(link)
            self._step.effects.changes += (HangUp(link.number),)
            link.down()

    def add(
        self, name: str, rank: int, reply: TopologyReply, contacts: Sequence[tuple[str, int]] = ()
    ) -> DatacenterView:
        """Add a data center by the description of one of its nodes, and connect to its nodes."""
        view = DatacenterView(name, rank, reply)
        self._connect_to_nodes(view)
        view.contacts = [self.dial("", host, port) for host, port in contacts]
        self._belong_to(view, view.contacts)
        self.views.append(view)
        self._links_changed()
        self._partitions = self.views[0].ring.partitions
        self.heard(reply)
        return view

    def keep(self, contacts: Sequence[NodeLink]) -> list[NodeLink]:
        """Keep the links to `contacts` in data centers without another link; return those that never answered.

        The others are hung up.
        """
        for view in self.views:
            view.keep(contacts)
            self._belong_to(view, view.contacts)
        self._first_choices.clear()
        unanswered: list[NodeLink] = []
        for contact in contacts:
            if contact.server is None and contact.refused is None:
                unanswered.append(contact)
            else:
                self.hang_up_unused(contact)
        return unanswered

    def drop(self, views: Collection[DatacenterView]) -> None:
        """Do not use these data centers any more."""
        for view in views:
            self.views.remove(view)
            for link in [*view.links.values(), *view.contacts]:
                self.hang_up(link)

    def lend(self, view: DatacenterView, contact: NodeLink) -> None:
        """Use the link at which a data center was found, besides those to the addresses in its ring."""
        view.contacts = [*view.contacts, contact]
        self._belong_to(view, view.contacts)

    def give_back(self, view: DatacenterView) -> None:
        """Hang up a lent link if a node of the data center is linked at its address in the ring."""
        if any(link.is_open for link in view.links.values()):
            contacts, view.contacts = view.contacts, []
            for contact in contacts:
                self.hang_up(contact)

    def saw_newer_epoch(self, link: NodeLink) -> None:
        """Request the topology again after a frame of an epoch newer than `link.epoch`."""
        view = self._view_of.get(link.number)
        if view is not None and link.is_open:
            self.refresh(view, link)

    def opened(self, link: NodeLink, is_back: bool) -> None:
        """Check the topology over a link that is back, or is the only one to its data center.

        Epochs would not show the change: a new life counts them anew, and a node may restart with other buckets.
        """
        view = self._view_of.get(link.number)
        if view is not None and (is_back or len(view.linked) == 1):
            link.ask(TopologyRequest(link.next_id()), _TopologyRefresh(self, view, link, False), TOPOLOGY_TIMEOUT_S)

    def refresh(self, view: DatacenterView, link: NodeLink) -> None:
        """Request the topology from a node, unless a request for it is in flight."""
        if not view.is_refreshing:
            view.is_refreshing = True
            link.ask(TopologyRequest(link.next_id()), _TopologyRefresh(self, view, link, True), TOPOLOGY_TIMEOUT_S)

    def close(self) -> None:
        """Close all links; later requests fail with `ClosedError`."""
        self.is_closed = True
        for link in list(self.links.values()):
            self.hang_up(link)

    def relearn(self, view: DatacenterView, reply: TopologyReply) -> None:
        """Replace the description of a data center, and connect to its new nodes."""
        view.learn(reply)
        view.refreshed_at = self._step.now
        self._connect_to_nodes(view)
        self._belong_to(view, view.contacts)
        self._links_changed()
        self.heard(reply)

    def _connect_to_nodes(self, view: DatacenterView) -> None:
        for name in [name for name in view.links if view.ring.topology.node(name) is None]:
            self.hang_up(view.links.pop(name))  # the node has left the ring
        for node in view.ring.topology.nodes:
            known = view.links.get(node.name)
            if known is not None and known.address == (node.host, node.port):
                continue
            link = view.links[node.name] = self.dial(node.name, node.host, node.port)
            if known is not None:
                link.continue_ids_of(known)
                self.hang_up(known)  # the node has moved
        self._belong_to(view, view.links.values())

    def _belong_to(self, view: DatacenterView, links: Iterable[NodeLink]) -> None:
        """Note the data center of links, and the epoch of its topology."""
        for link in links:
            link.epoch = view.ring.topology.epoch
            self._view_of[link.number] = view

    def _links_changed(self) -> None:
        """Order the data centers: home, then by rank, then by distance."""
        self._first_choices.clear()
        self._narrow = frozenset[bytes]().union(*[view.narrow for view in self.views])
        self.views.sort(key=lambda view: (view.rank, view.distance_s))
        for view in self.views:
            view.links_changed(self._step.now)
        if any(view.has_reports for view in self.views):
            self.reported()

    def _is_ordered(self, identity: bytes) -> bool:
        """Return whether the requests of all clients for a key go to the same node: its first home replica.

        So do scans, whose identities stand for a partition.
        """
        parts = identity.split(b"\0", 2)
        return len(parts) < 3 or parts[1] in _ORDERED or parts[0] in self._narrow

    def _allowed(
        self,
        partition: int,
        level: ConsistencyLevel,
        avoided: Collection[DatacenterView],
        last: DatacenterView | None,
    ) -> list[DatacenterView]:
        """Return the data centers that a request may go to; home is the last one while its breaker is open."""
        if level.is_linearizable or not self.views:
            return self.views[:1]
        current, now = self.current, self._step.now
        if now < self._resuming_until and current not in avoided and (not current.linked or current.is_silent(now)):
            return [current]
        home, *others = [view for view in self.views if view not in avoided] or self.views[:1]
        if not self.breakers or home is not self.views[0]:
            return [home, *others]
        if not others or last is home:
            return [home, *others]
        if last is None and self.breakers.lets_through(partition, level, self._step.now):
            return [home, *others]
        return [*others, home]

    def _note(self, view: DatacenterView) -> None:
        """Note the data center of a request. Home is current again when it refuses nothing any more."""
        if view is self._current:
            return
        if view is self.views[0] and self.breakers:
            self.breakers.forget_old(self._step.now)
            if self.breakers:
                return
        self._move_to(view)

    def _move_to(self, view: DatacenterView) -> None:
        """Make `view` the current data center; add a `Move` unless it is the first one."""
        before, self._current = self._current, view
        if before is not None:
            self.moves += 1
            self._step.effects.changes += (Move(before.name, view.name),)


def _after(links: Iterable[NodeLink], skip: int) -> NodeLink | None:
    """Return the link behind the first `skip` ones, the last one if there are fewer, None if there are none."""
    found: NodeLink | None = None
    for found in links:  # noqa: B007
        if skip == 0:
            break
        skip -= 1
    return found


class _TopologyRefresh:
    """A request for the topology. If it fails, the next frame on its link causes another one."""

    def __init__(self, routing: Routing, view: DatacenterView, link: NodeLink, is_needed: bool) -> None:
        self._link = link
        self._is_needed = is_needed
        self._routing = routing
        self._view = view

    def answered(self, reply: Any) -> None:
        self._view.is_refreshing = False
        if isinstance(reply, TopologyReply) and (self._is_needed or self._view.differs_from(reply)):
            self._routing.relearn(self._view, reply)

    def failed(self, _: CrdtkvError) -> None:
        self._view.is_refreshing = False
        self._link.epoch = 0
