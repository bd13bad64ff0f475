"""`NodeLinks`: the links of one node, to the other nodes of its data center and to clients.

It listens, dials, decides who may have a link, and turns what happens on links into events for the core.
"""

import asyncio
import contextlib
import logging
import os
from collections.abc import Callable

from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError, Overloaded, ProtocolError
from crdtkv.hashing import token_hash
from crdtkv.links.dialer import Dialer
from crdtkv.links.link import Link
from crdtkv.links.room import MAX_UNSENT_TO_CLIENT_BYTES, Room
from crdtkv.logs.log_text import one_line
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.events import ClientGone, ClientNamed, Event, Peer, PeerClock, PeerDown, PeerUp, Received
from crdtkv.ring.topology import Topology
from crdtkv.security.certificates import Certificates
from crdtkv.server.client_access import ClientAccess
from crdtkv.server.client_links import ClientLinks
from crdtkv.server.intake import Intake
from crdtkv.server.link_log import LinkLog
from crdtkv.server.open_files import places_for_clients
from crdtkv.server.stepper import clock
from crdtkv.server.tls_accepting import TlsAccepting
from crdtkv.wire.codec import Frame
from crdtkv.wire.messages import TOOL_PREFIX, GoAway, Hello, Message
from crdtkv.wire.outgoing import Outgoing

#: How long a stopping node waits for its clients to leave, and the message that asks them to.
DRAIN_S = 5.0
LEAVING = GoAway(int(DRAIN_S * 1000))

log = logging.getLogger("crdtkv.node")


class NodeLinks:
    """The `LinkUser` of a node. `core` and `hurry`, which makes a step at once, must be set before `serve`."""

    core: NodeCore
    hurry: Callable[[], None]

    def __init__(
        self,
        config: ClusterConfig,
        datacenter: str,
        node: str,
        certificates: Certificates | None,
        put: Callable[[Event], None],
    ) -> None:
        """Prepare the links; `put` takes the events for the core.

        Raises:
            ConfigError: the access list is wrong, or the process may open too few files.
        """
        self._config = config
        self._datacenter = datacenter
        self._node = node
        self._certificates = certificates
        self._put = put
        self._clients = ClientLinks(places_for_clients(config.limits.connections_max, len(config.nodes)))
        self.access = ClientAccess(certificates, self._clients.clients) if certificates is not None else None
        self.is_draining = False
        self._links_changed = asyncio.Event()
        self._hello = Hello(config.cluster, datacenter, "node", node)
        self._links: dict[str, Link] = {}
        #: The clock of each node, as the core was last told.
        self._clocks_ahead_s: dict[str, float] = {}
        budget = config.storage.budget
        self._room = Room(budget.client_link_bytes, MAX_UNSENT_TO_CLIENT_BYTES)
        self._peer_room = Room(budget.peer_link_bytes)
        #: The bytes of the frames that the core has not seen yet, and how many of them cause a step at once.
        self._inbox_bytes = 0
        self._inbox_bytes_max = budget.request_bytes // 4
        self._intake = Intake(budget.request_bytes, lambda: self._inbox_bytes + self.core.held_bytes)
        self._link_log = LinkLog()
        self._dialers: dict[str, Dialer] = {}
        self._server: asyncio.Server | None = None

    @property
    def clients(self) -> int:
        """The number of connected clients."""
        return len(self._clients)

    @property
    def used_ratio(self) -> float:
        """How much of the nearest limit on connections is used: that of the node, or that of a user."""
        return max(self._clients.used_ratio, self.access.used_ratio if self.access is not None else 0.0)

    async def bind(self, host: str, port: int) -> None:
        """Bind the port for links; connections are not accepted yet.

        Raises:
            ConfigError: the port cannot be bound.
        """
        loop = asyncio.get_running_loop()
        try:
            self._server = await loop.create_server(self._accept(), host, port, start_serving=False)
        except OSError as error:
            raise ConfigError(
                f"{host}:{port}: cannot listen ({os.strerror(error.errno or 0)}): free the port, or change it in "
                "datacenters.yaml"
            ) from None

    async def serve(self) -> None:
        """Accept connections."""
        assert self._server is not None
        await self._server.start_serving()

    def stop_listening(self) -> None:
        """Accept no more connections."""
        if self._server is not None:
            self._server.close()

    async def stop_dialing(self) -> None:
        """Make no more connections."""
        for dialer in self._dialers.values():
            await dialer.stop()

    def close(self) -> None:
        """Close all links."""
        for link in [*self._links.values(), *self._clients.all()]:
            link.close("the node is stopping")

    async def drain(self) -> None:
        """Ask clients to leave, and wait until they have: each leaves when it has all its answers.

        Waits for at most `DRAIN_S`. New clients are not accepted.
        """
        self.is_draining = True
        self.stop_listening()
        for link in self._clients.clients():
            link.send([LEAVING])
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_S):
                while not self._clients.is_empty:
                    self._links_changed.clear()
                    await self._links_changed.wait()
        if self._clients:
            log.warning("%d clients did not disconnect within %g s", len(self._clients), DRAIN_S)

    def follow_addresses(self, topology: Topology) -> None:
        """Dial the nodes with higher names, at their current addresses; nodes with lower names dial this one."""
        for name in [name for name in self._dialers if topology.node(name) is None]:
            self._dialers.pop(name).give_up("the node has left the ring")
        for node in topology.nodes:
            dialer = self._dialers.get(node.name)
            if node.name <= self._node or (dialer is not None and dialer.address == (node.host, node.port)):
                continue
            if dialer is not None:
                log.info("%s has moved from %s:%d to %s", node.name, *dialer.address, node.address)
                dialer.give_up()
            self._dialers[node.name] = Dialer(
                lambda: Link(self, self._hello, self._epoch), node.host, node.port, self._certificates
            )
            self._dialers[node.name].start()

    def send(self, peer: Peer, messages: list[Message]) -> None:
        """Send messages to a peer; drop them if there is no link."""
        link = self._links.get(peer) if isinstance(peer, str) else self._clients.get(peer)
        if link is not None:
            if self.access is not None and link.number:
                messages = self.access.replies(link, messages)
            link.send(messages)

    def has_client(self, peer: Peer) -> bool:
        """Return whether a client's link is still open."""
        return isinstance(peer, int) and self._clients.get(peer) is not None

    def stepped(self) -> None:
        """Note that the core has handled all frames so far."""
        self._inbox_bytes = 0
        self._intake.look()

    # The methods of `LinkUser`:

    def greeted(self, link: Link, hello: Hello) -> None:
        """Admit a client, or register the link to a node.

        Raises:
            ProtocolError: the other side belongs to another cluster or ring, or the link is not expected.
            Overloaded: there is no place for another client.
        """
        # A client that has only addresses cannot know the cluster's name.
        if hello.cluster != self._config.cluster and not (hello.role == "client" and not hello.cluster):
            raise ProtocolError(f"the peer must belong to cluster {self._config.cluster!r}, not {hello.cluster!r}")
        self._clients.known(link)
        self._links_changed.set()
        if hello.role == "client":
            try:
                self._clients.admit(link, hello.name.startswith(TOOL_PREFIX))
                if self.access is not None:
                    self.access.check(link)
            except Overloaded as error:
                self._link_log.refused(link, str(error), self.core.stats)
                raise
            self._put(ClientNamed(link.number, token_hash(hello.name.encode()) >> 32))
            if self.is_draining:
                link.send([LEAVING])
        elif hello.role == "node":
            if hello.datacenter != self._datacenter or self.core.topology.node(hello.name) is None:
                raise ProtocolError(f"node {hello.name!r} of {hello.datacenter!r} is not in this ring")
            # Of two nodes the one with the lower name dials; a link in the other direction is not accepted.
            dialer = self._dialers.get(hello.name)
            is_ours = dialer is not None and dialer.link is link
            if is_ours != (hello.name > self._node):
                raise ProtocolError(f"node {hello.name!r} is not expected on this link")
            link.join(self._peer_room)
            earlier = self._links.get(hello.name)
            self._links[hello.name] = link
            if earlier is not None:
                earlier.close("replaced by a new link")
                self._put(PeerDown(hello.name))
            self._put(PeerUp(hello.name))
            self._tell_clock(hello.name, link)
        else:
            raise ProtocolError(f"role {hello.role!r} is neither node nor client")

    def frame(self, link: Link, frame: Frame) -> None:
        """Pass the messages of a frame to the core."""
        assert link.hello is not None
        if frame.skipped:
            self.core.stats.count("junk_messages", frame.skipped)
        messages = frame.messages
        if self.access is not None and link.number:
            messages = self.access.passed(link, messages, self.core.stats)
        self._put(Received(link.number or link.hello.name, frame.epoch, messages))
        self._inbox_bytes += link.frame_bytes
        if self._inbox_bytes >= self._inbox_bytes_max:
            self.hurry()
        if link.number:
            self._intake.received(link)

    def unsent(self, link: Link, outgoing: Outgoing) -> None:
        """Log messages that could not be sent, and pass their errors to the core."""
        self._link_log.unsent(link, outgoing, self.core.stats)
        if outgoing.returned and link.hello is not None:
            self._put(Received(link.number or link.hello.name, 0, outgoing.returned))

    def beat(self, link: Link) -> None:
        """Pass the clock of another node to the core."""
        if link.hello is not None and self._links.get(link.hello.name) is link:
            self._tell_clock(link.hello.name, link)

    def lost(self, link: Link, reason: str) -> None:
        """Report the loss of a link to its dialer and to the core."""
        was_client = self._clients.lost(link)
        self._links_changed.set()
        if reason.startswith("protocol error"):
            self._link_log.junk(reason, self.core.stats)
        for dialer in self._dialers.values():
            if dialer.link is link:
                dialer.lost()
        if was_client:
            self._put(ClientGone(link.number))
        if link.hello is None:
            return
        if self._links.get(link.hello.name) is link:
            del self._links[link.hello.name]
            log.info("lost the link to %s: %s", link.hello.name, one_line(reason))
            self._put(PeerDown(link.hello.name))

    def _tell_clock(self, node: str, link: Link) -> None:
        """Tell the core if the estimate of a node's clock has changed: every event costs a step."""
        if self._clocks_ahead_s.get(node) != link.clock_ahead_s:
            self._clocks_ahead_s[node] = link.clock_ahead_s
            self._put(PeerClock(node, link.clock_ahead_s))

    def _accept(self) -> Callable[[], asyncio.Protocol]:
        """Return what makes the protocol of each connection that is accepted."""

        def make_link() -> Link:
            return Link(self, self._hello, self._epoch, self._room, self._clients.accepted, self._agreed_time)

        return make_link if self._certificates is None else TlsAccepting(self._certificates, make_link)

    def _agreed_time(self) -> tuple[int, bool]:
        """Carry the time of the last step forward: the wall clock may have jumped since."""
        step, now = self.core.parts.kernel.step, clock()
        since_s = now.monotonic_s + now.slept_s - step.now.monotonic_s - step.now.slept_s
        return max(0, step.now.wall_ms + round(1000 * since_s)), not step.time.is_pending

    def _epoch(self) -> int:
        return self.core.topology.epoch
