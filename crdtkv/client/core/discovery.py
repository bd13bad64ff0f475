"""`Discovery`: finds the data centers that did not answer at `connect`, as long as the client lives.

Nodes tell the addresses of the other data centers' nodes (`TopologyReply.elsewhere`), so one address is enough. The
host keeps dialing an address until it answers; then its node is asked for the topology, and the data center is used
from then on. A home that was away at `connect` becomes the first choice when it is found.

While no node of the first data center is linked, the addresses passed to `connect` (the seeds) are dialed again: a DNS
name or load balancer leads to the nodes even after all of them have moved.
"""

from collections.abc import Sequence
from typing import Any

from crdtkv.client.core.datacenter import DatacenterView, has_node_at
from crdtkv.client.core.failover import Failover
from crdtkv.client.core.node_link import NodeLink
from crdtkv.client.core.routing import TOPOLOGY_TIMEOUT_S, Routing
from crdtkv.client.core.step import Step
from crdtkv.client.core.timers import Timers
from crdtkv.errors import CrdtkvError
from crdtkv.wire.client_messages import TopologyReply, TopologyRequest
from crdtkv.wire.compat.topology import details_in

#: The most addresses of a data center that are dialed.
ADDRESSES_MAX = 3
#: The wait for links to the nodes of a data center that was found, before the address it was found at is given up.
LINKS_S = 5.0
#: How long the first data center must be unreachable before the seeds are dialed, and the interval after that.
RESEED_S = 1.0


class Discovery:
    """The search of one client."""

    def __init__(self, step: Step, timers: Timers, routing: Routing) -> None:
        self._step = step
        self._timers = timers
        self._routing = routing
        self.policy = Failover()
        self._seeds: list[tuple[str, int]] = []
        self._redialed: list[NodeLink] = []
        self._is_reseeding = False
        #: The addresses that are dialed, by link number.
        self._contacts: dict[int, NodeLink] = {}
        self._asked: set[str] = set()

    def begin(self, policy: Failover, addresses: Sequence[tuple[str, int]], unanswered: Sequence[NodeLink]) -> None:
        """Begin at the end of `connect`: with the addresses that have not answered, and what the others tell."""
        self.policy = policy
        self._seeds = list(dict.fromkeys(addresses))
        routing = self._routing
        routing.heard = self._heard
        for view in routing.views:
            self._heard(view.told)
        known = {view.name for view in routing.views}
        named = frozenset[str]().union(*(view.datacenters for view in routing.views))
        if not named or any(policy.rank(name, is_first_address=False) is not None for name in named - known):
            self._contacts |= {link.number: link for link in unanswered}
        else:
            for link in unanswered:
                routing.hang_up_unused(link)

    def is_home(self, view: DatacenterView) -> bool:
        """Return whether a data center is known to be the client's home, although the first address may be down."""
        if view.rank == 0 or view.name == self.policy.home:
            return True
        return self.policy.home is None and len(view.datacenters) <= 1

    def linked(self, link: NodeLink) -> None:
        """Ask a node at a dialed address for the topology of its data center; called when a link opens or closes."""
        self._reseed_soon()
        if link.number not in self._contacts or link.server is None or not link.is_open:
            return
        name = link.server.datacenter
        views = self._routing.views
        if views and link.server.cluster != views[0].ring.topology.cluster:
            self._give_up(link)
        elif views and views[0].name == name and not views[0].linked:
            self._lend(views[0], link)
            self._routing.refresh(views[0], link)
        elif self._is_known(name) or self._rank(link) is None:
            self._give_up(link)
        elif name not in self._asked:
            self._asked.add(name)
            link.ask(TopologyRequest(link.next_id()), _Query(self, link, name), TOPOLOGY_TIMEOUT_S)

    def described(self, link: NodeLink, name: str, reply: TopologyReply | None) -> None:
        """Handle a node's description of its data center, None if it did not answer: it is asked again soon."""
        self._asked.discard(name)
        if reply is None:
            self._timers.at(self._step.now + RESEED_S, lambda: self.linked(link))
        if reply is None or self._is_known(name):
            return
        rank = self.policy.rank(name, link.address in self._seeds[:1] or has_node_at(reply, self._seeds[:1]))
        if rank is None:
            return
        self._lend(self._routing.add(name, rank, reply), link)
        for other in [other for other in self._contacts.values() if other.server is not None]:
            self.linked(other)

    def _lend(self, view: DatacenterView, link: NodeLink) -> None:
        self._routing.lend(view, link)
        self._contacts.pop(link.number, None)
        self._timers.at(self._step.now + LINKS_S, lambda: self._routing.give_back(view))

    @property
    def _is_cut_off(self) -> bool:
        return not self._routing.is_closed and any(not view.linked for view in self._routing.views[:1])

    def _reseed_soon(self) -> None:
        if self._seeds and not self._is_reseeding and self._is_cut_off:
            self._is_reseeding = True
            self._timers.at(self._step.now + RESEED_S, self._reseed)

    def _reseed(self) -> None:
        """Dial the seeds that have no link; hang up those that have not answered once the nodes are back."""
        self._is_reseeding = False
        self._redialed = [link for link in self._redialed if link.number in self._contacts]
        if not self._is_cut_off:
            for link in self._redialed:
                self._give_up(link)
            return
        dialed = {link.address for link in self._routing.links.values()}
        for host, port in self._seeds:
            if (host, port) not in dialed:
                link = self._routing.dial("", host, port)
                self._contacts[link.number] = link
                self._redialed.append(link)
        self._reseed_soon()

    def _heard(self, reply: TopologyReply) -> None:
        """Dial the addresses of data centers that are not known yet."""
        dialed = {contact.address for contact in self._contacts.values()}
        for name, addresses in details_in(reply).addresses.items():
            if self._is_known(name) or self.policy.rank(name, is_first_address=False) is None:
                continue
            for host, port in addresses[:ADDRESSES_MAX]:
                if (host, port) not in dialed:
                    contact = self._routing.dial("", host, port)
                    self._contacts[contact.number] = contact

    def _is_known(self, datacenter: str) -> bool:
        return any(view.name == datacenter for view in self._routing.views)

    def _rank(self, link: NodeLink) -> int | None:
        assert link.server is not None
        return self.policy.rank(link.server.datacenter, link.address in self._seeds[:1])

    def _give_up(self, link: NodeLink) -> None:
        del self._contacts[link.number]
        self._routing.hang_up_unused(link)


class _Query:
    """The topology request to one address."""

    def __init__(self, discovery: Discovery, link: NodeLink, name: str) -> None:
        self._discovery = discovery
        self._link = link
        self._name = name

    def answered(self, reply: Any) -> None:
        self._discovery.described(self._link, self._name, reply if isinstance(reply, TopologyReply) else None)

    def failed(self, _: CrdtkvError) -> None:
        self._discovery.described(self._link, self._name, None)
