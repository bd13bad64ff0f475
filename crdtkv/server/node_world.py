"""`NodeWorld`: carries out the effects of a node's core on its links, its NATS connections and its disk."""

import logging
from collections.abc import Callable, Coroutine
from dataclasses import dataclass
from typing import Any

from crdtkv.admin.recorder import Recorder
from crdtkv.bus.home import HomeBus
from crdtkv.bus.remotes import RemoteBuses
from crdtkv.logs.log_text import one_line
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.effects import AckStream, EndedRequest, OperatorEvent, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import Peer
from crdtkv.ring.topology import Topology
from crdtkv.server.backups import Backups
from crdtkv.server.erasure import ACTIONS, Erasure
from crdtkv.server.node_disk import NodeDisk
from crdtkv.server.node_links import NodeLinks
from crdtkv.server.page_client import THE_PAGE, PageClient
from crdtkv.server.read_threads import ReadThreads
from crdtkv.server.request_log import RequestLog
from crdtkv.wire.client_messages import BackupRequest
from crdtkv.wire.messages import Message

log = logging.getLogger("crdtkv.node")


@dataclass(frozen=True, slots=True)
class NodeWorld:
    """The `World` of a real node. `spawn` runs a background task; `leave` ends the node, for the given reason."""

    core: NodeCore
    links: NodeLinks
    page: PageClient
    recorder: Recorder
    home: HomeBus
    remotes: RemoteBuses
    disk: NodeDisk
    reads: ReadThreads
    backups: Backups
    erasure: Erasure
    requests: RequestLog
    spawn: Callable[[Coroutine[Any, Any, None]], object]
    leave: Callable[[str], None]

    def send(self, peer: Peer, messages: list[Message]) -> None:
        """Send messages to a peer; drop them if there is no link."""
        if peer == THE_PAGE:
            self.page.answered(messages)
        else:
            self.links.send(peer, messages)

    def publish(self, publish: Publish) -> None:
        """Send a payload to the stream of this data center."""
        self.home.publish(publish)

    def send_bus(self, send: SendBus) -> None:
        """Send a payload to a node of another data center."""
        self.remotes.send(send)

    def propose(self, proposal: Proposal) -> None:
        """Change the topology document, if it is still the known one."""
        self.home.propose(proposal)

    def ack(self, ack: AckStream) -> None:
        """Acknowledge a message of a stream, or request its redelivery."""
        self.remotes.ack(ack)

    def note(self, text: str) -> None:
        """Log a line for the operator."""
        log.warning("%s", one_line(text))

    def report(self, event: OperatorEvent) -> None:
        """Publish an event on the NATS of this data center, and keep it for the dashboard."""
        self.recorder.report(event)
        self.home.report(event)

    def ended(self, request: EndedRequest) -> None:
        """Log a slow request, and add a traced one to its trace."""
        self.requests.ended(request, self.core.stats)

    def save_incarnation(self, incarnation: int) -> None:
        """Write a new incarnation to the identity file.

        Raises:
            StorageError: the file cannot be written.
        """
        self.disk.save_incarnation(incarnation)

    def note_position(self, position: bytes, is_durable: bool) -> None:
        """Record a commit position in the run marker; a durable one also goes to the topology bucket."""
        self.disk.marker.note(position, is_durable)
        if is_durable and self.core.topology.features.witnesses:
            self.home.topology.position = position

    def follow_topology(self, topology: Topology) -> None:
        """Use the addresses of a topology that the node has adopted, and connect to the data centers that it names."""
        self.home.topology.known = topology
        self.links.follow_addresses(topology)
        self.follow_peers(topology)

    def follow_peers(self, topology: Topology) -> None:
        """Connect to the NATS servers of the other data centers, as the core knows them now."""
        self.home.follow_peers(self.core.peers, topology.removed)
        self.remotes.follow(self.core.peers)

    def refresh_topology(self) -> None:
        """Read the topology bucket now."""
        self.home.look()

    def back_up(self, peer: Peer, request: BackupRequest) -> None:
        """Carry out what a client requests of the files of this node, and answer it."""

        async def answer() -> None:
            self.send(peer, [await self.backups.answer(request, lambda: self.links.has_client(peer))])

        if request.action in ACTIONS:
            self.send(peer, [self.erasure.answer(request)])
        else:
            self.spawn(answer())

    def fetch(self, rows: list[bytes]) -> None:
        """Read rows in worker threads."""
        self.reads.begin(rows)

    def halt(self, reason: str) -> None:
        """Stop the node, because it is no part of the cluster any more."""
        self.leave(reason)
