"""`Connect`: discovers the data centers from the addresses of `connect`.

The client dials every address, and requests the topology from the first node of each data center that answers. If that
node fails or is slow, it asks the next one, or the same one again, until the timeout. Once a data center is known, the
client waits for the others a short time only, and longer while the preferred one is missing.
Then it waits a short time for links to the nodes of the first data center, so that its first requests go to replicas;
behind a published port or a NAT these may have no address that the client reaches, and the node that answered serves.
"""

from collections.abc import Sequence
from typing import Any

from crdtkv.client.core.calls import Call
from crdtkv.client.core.datacenter import has_node_at
from crdtkv.client.core.failover import Failover
from crdtkv.client.core.node_link import NodeLink
from crdtkv.client.core.parts import ClientParts
from crdtkv.client.core.timers import Timer
from crdtkv.errors import CrdtkvError, InvalidRequest, NoNodeReachable
from crdtkv.wire.client_messages import TopologyReply, TopologyRequest

#: Once a data center is known: the wait for the others while the preferred one is missing, and after it is known.
MOMENT_S = 0.5
MOMENT_FOR_OTHERS_S = 0.1
#: The wait for links to all nodes of the first data center.
LINKS_S = 0.3
#: While a topology is missing, one more node is asked at this interval.
ASK_AGAIN_S = 0.25


class Connect(Call):
    """Connect to at least one data center. The result is None.

    The call ends with `NoNodeReachable` if no node answers at any address, with `ProtocolError` if another cluster or
    server answers, and with `InvalidRequest` if the cluster has no data center of the preferred name.
    """

    waits_for_links = True

    def __init__(self, addresses: Sequence[tuple[str, int]], policy: Failover, timeout_s: float) -> None:
        super().__init__()
        self._addresses = addresses
        self._policy = policy
        self._timeout_s = timeout_s
        self._contacts: list[NodeLink] = []
        #: Addresses whose data center is still unknown.
        self._pending: dict[int, NodeLink] = {}
        self._met: set[str] = set()
        #: The links with a request in flight, and the data centers that were asked in this interval.
        self._asking: set[int] = set()
        self._asked: set[str] = set()
        self._has_met = False
        self._deadline = 0.0
        self._timer: Timer | None = None

    def begin(self, parts: ClientParts) -> None:
        """Dial every address."""
        self.parts = parts
        self._deadline = parts.step.now + self._timeout_s
        self._contacts = [parts.routing.dial("", host, port) for host, port in self._addresses]
        self._pending = {contact.number: contact for contact in self._contacts}
        self._wake_at(self._deadline)
        parts.timers.at(parts.step.now + ASK_AGAIN_S, self._ask_again)

    def linked(self, link: NodeLink) -> None:
        """Handle a link that was opened, lost or refused."""
        if self.is_over:
            return
        if self._has_met:
            self._wait_for_links()
        elif link.number in self._pending:
            self._meet()

    def described(self, link: NodeLink, reply: TopologyReply | None) -> None:
        """Handle a node's description of its data center, None if it did not answer."""
        assert link.server is not None
        name = link.server.datacenter
        if self._has_met or self.is_over:
            return
        self._asking.discard(link.number)
        if reply is None:
            self._asked.discard(name)
            return
        if name not in self._met:
            self._met.add(name)
            first = self._contacts[0].address
            rank = self._policy.rank(name, link.address == first or has_node_at(reply, [first]))
            if rank is not None:
                self.parts.routing.add(name, rank, reply)
        self._meet()

    def _ask_again(self) -> None:
        if not (self._has_met or self.is_over):
            self.parts.timers.at(self.parts.step.now + ASK_AGAIN_S, self._ask_again)
            self._asked.clear()
            self._meet()

    def _meet(self) -> None:
        """Request the missing topologies; shorten the wait for the others once a data center is known."""
        for number, contact in list(self._pending.items()):
            name = "" if contact.server is None else contact.server.datacenter
            if contact.refused is not None or name in self._met:
                del self._pending[number]
            elif contact.is_open and name not in self._asked and number not in self._asking:
                self._pending[number] = self._pending.pop(number)  # its turn comes last
                self._asking.add(number)
                self._asked.add(name)
                contact.ask(TopologyRequest(contact.next_id()), _TopologyQuery(self, contact), self._timeout_s)
        views = self.parts.routing.views
        if not self._pending:
            self._all_met()
        elif views:
            moment_s = MOMENT_FOR_OTHERS_S if views[0].rank == 0 else MOMENT_S
            self._deadline = min(self._deadline, self.parts.step.now + moment_s)
            self._wake_at(self._deadline)

    def cancel(self) -> None:
        """End the call; the links stay open until the client is closed."""
        super().cancel()
        self.parts.timers.cancel(self._timer)

    def _all_met(self) -> None:
        self._has_met = True
        if not self.parts.routing.views:
            self._finish()
            return
        self._wake_at(self.parts.step.now + LINKS_S)
        self._wait_for_links()

    def _wait_for_links(self) -> None:
        if all(link.was_opened for link in self.parts.routing.views[0].links.values()):
            self._finish()

    def _wake_at(self, at_s: float) -> None:
        self.parts.timers.cancel(self._timer)
        self._timer = self.parts.timers.at(at_s, self._finish if self._has_met else self._all_met)

    def _finish(self) -> None:
        """Hang up on the addresses that are not needed, and end the call."""
        self.parts.timers.cancel(self._timer)
        routing = self.parts.routing
        unanswered = routing.keep(self._contacts)
        refused = next((contact.refused for contact in self._contacts if contact.refused), None)
        error = refused if not routing.views else self._unknown_datacenter()
        if not routing.views and error is None:
            tried = ", ".join("{}:{}".format(*address) for address in self._addresses)
            whose = f" of data center {self._policy.home}" if self._policy.home and self._policy.others == () else ""
            advice = "check that the cluster is running and whether it requires certificates"
            if any(contact.server is not None for contact in self._pending.values()):
                advice = "a node accepted the connection, but did not respond in time; retry, or raise the timeout"
            error = NoNodeReachable(f"no node{whose} answers at {tried}: {advice}")
        if error is None:
            policy = self._policy.with_home(routing.views[0].name)
            routing.drop([view for view in routing.views if policy.rank(view.name, is_first_address=False) is None])
            self.parts.discovery.begin(policy, self._addresses, unanswered)
        self.end(error=error)

    def _unknown_datacenter(self) -> InvalidRequest | None:
        """Return an error if the cluster has no data center of a name in the policy, None if it has, or may have."""
        views = self.parts.routing.views
        known = frozenset[str]().union(*(view.datacenters for view in views))
        met = {view.name for view in views}
        names = [*([self._policy.home] if self._policy.home is not None else []), *(self._policy.others or ())]
        unknown = [name for name in names if known and name not in known | met]
        if not unknown:
            return None
        return InvalidRequest(
            f"no data center {unknown[0]!r:.80} in the cluster: must be one of {', '.join(sorted(known))}"
        )


class _TopologyQuery:
    """The topology request to one address."""

    def __init__(self, connect: Connect, contact: NodeLink) -> None:
        self._connect = connect
        self._contact = contact

    def answered(self, reply: Any) -> None:
        self._connect.described(self._contact, reply if isinstance(reply, TopologyReply) else None)

    def failed(self, _: CrdtkvError) -> None:
        self._connect.described(self._contact, None)
