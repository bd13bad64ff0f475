"""`NodeServer`: one node as an asyncio application.

Start: lock the data directory, open the store, agree on the topology (or continue with the last one), listen, dial,
connect to NATS. Drain: wait until clients have left, each when it has all its answers. Stop: sync and close. It decides
nothing; `NodeCore` does.
"""

import asyncio
import contextlib
import logging
import os
import time
from collections.abc import Callable, Coroutine, Iterable
from pathlib import Path
from random import SystemRandom
from typing import Any

from crdtkv.admin.http import HttpFace, application
from crdtkv.admin.startup_probes import answering_probes
from crdtkv.bus.home import HomeBus
from crdtkv.bus.remotes import RemoteBuses, canceled
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import BusError, ConfigError, DamagedStore, ProtocolError, StorageError
from crdtkv.links.dialer import Dialer
from crdtkv.links.link import Link
from crdtkv.links.room import Room
from crdtkv.logs.log_text import one_line
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.core import NodeCore
from crdtkv.node.enrollment.continuity import WITNESSED_FROM
from crdtkv.node.kernel.effects import AckStream, EndedRequest, OperatorEvent, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import ClientGone, Event, Peer, PeerClock, PeerDown, PeerUp, Received
from crdtkv.ring.topology import Topology
from crdtkv.security.certificates import Certificates
from crdtkv.server.backups import Backups
from crdtkv.server.client_access import ClientAccess
from crdtkv.server.client_links import ClientLinks
from crdtkv.server.data_directory import mark_damaged
from crdtkv.server.link_log import LinkLog
from crdtkv.server.node_disk import NodeDisk
from crdtkv.server.open_files import places_for_clients
from crdtkv.server.page_client import THE_PAGE, PageClient
from crdtkv.server.request_log import RequestLog
from crdtkv.server.start import Start
from crdtkv.server.stepper import Stepper, clock
from crdtkv.server.tls_accepting import TlsAccepting
from crdtkv.storage import identity
from crdtkv.wire.client_messages import BackupRequest
from crdtkv.wire.codec import Frame
from crdtkv.wire.messages import GoAway, Hello, Message
from crdtkv.wire.outgoing import Outgoing

#: How long a stopping node waits for its clients to leave, and the message that asks them to.
DRAIN_S = 5.0
LEAVING = GoAway(int(DRAIN_S * 1000))
LAST_POSITION_WAIT_S = 0.5

log = logging.getLogger("crdtkv.node")


class NodeServer:
    """One node. `failed` is set, with the reason, when the node cannot continue."""

    def __init__(
        self,
        config: ClusterConfig,
        node: str,
        data: Path,
        listen: str | None = None,
        certificates: Certificates | None = None,
    ) -> None:
        """Prepare a node; `listen` is the address to listen on if it is not the node's host in the configuration.

        With `certificates` all links use TLS, and clients may do what the access list says.

        Raises:
            ConfigError: the configuration has no such node, the certificates are of another one, or the access list is
                wrong.
        """
        found = config.find_node(node)
        if found is None:
            names = ", ".join(one.name for one in config.nodes)
            raise ConfigError(f"no node {node!r} in the configuration: must be one of {names}")
        self._config = config
        self._datacenter, self._node_config = found
        self._node = node
        self._data = data
        self._listen_on = listen or self._node_config.host
        self._certificates = certificates
        if certificates is not None and certificates.principal.datacenter != self._datacenter:
            raise ConfigError(
                f"the certificate must belong to a node in {self._datacenter}, not to {certificates.principal}"
            )
        self._access: ClientAccess | None = None
        self._is_draining = False
        #: Whether it has ended because it is no part of the cluster any more.
        self.has_left = False
        self._links_changed = asyncio.Event()
        self._page = PageClient(self._put)
        self._hello = Hello(config.cluster, self._datacenter, "node", node)
        self._links: dict[str, Link] = {}
        self._room = Room()
        self._link_log = LinkLog()
        self._requests = RequestLog(node, config.limits.slow_request_ms / 1000)
        self._dialers: dict[str, Dialer] = {}
        self._remotes = RemoteBuses(config, self._datacenter, node, self._put, self._ended, certificates)
        self._tasks: set[asyncio.Task[None]] = set()
        self._on_stop = contextlib.AsyncExitStack()
        self._server: asyncio.Server | None = None
        self.failed: asyncio.Future[Exception] = asyncio.get_running_loop().create_future()

    async def start(self) -> None:
        """Start everything; returns when the node serves.

        Raises:
            StorageError: the data directory is unusable, damaged, or belongs to another node.
            ConfigError: a port is in use, or the node runs already.
            BusError: NATS may not carry a durable cluster.
        """
        try:
            await self._start()
        except DamagedStore:
            if (self._data / identity.FILE_NAME).exists():
                mark_damaged(self._data)  # or every start would fail at the same block
            raise

    async def _start(self) -> None:
        on_stop = self._on_stop
        places = places_for_clients(self._config.limits.connections_max, len(self._config.nodes))
        self._clients = ClientLinks(places)
        if self._certificates is not None:
            self._access = ClientAccess(self._certificates, self._clients.clients)
        owner = identity.Owner(self._config.cluster, self._datacenter, self._node)
        self._disk = disk = NodeDisk(self._data, self._config.storage, owner)
        on_stop.push_async_callback(lambda: disk.close(is_sound=not self.failed.done()))
        disk.establish()
        self._home = HomeBus(self._config, self._datacenter, self._node, self._put, self._certificates)
        on_stop.push_async_callback(self._home.close)
        start = Start(self._config, self._node, disk, self._home, self._certificates)
        async with answering_probes(self._listen_on, self._node_config.http_port):
            topology = await start.first_topology()
        await start.refuse_a_second_process(topology)
        # Before this start is noted anywhere: one that finds its ports in use does not count.
        http = HttpFace(self._listen_on, self._node_config.http_port)
        on_stop.callback(http.close)
        self._server = await self._bind()
        on_stop.callback(self._server.close)
        is_checked = await start.outlive_copies()
        disk.check_continuity(self._home.topology.recorded_position)
        disk.fence_an_old_copy(clock().wall_ms, self._config.collection.gc_grace_s)
        settings = NodeSettings(
            self._config,
            self._datacenter,
            self._node,
            topology,
            disk.who.incarnation,
            disk.who.starts,
            is_checked,
            disk.who.is_replacement,
            SystemRandom().getrandbits(64),
        )
        self._backups = Backups(self._data, disk.store, owner)
        on_stop.push_async_callback(self._backups.close)
        self.core = NodeCore(settings, disk.store, SystemRandom(), clock())
        self.core.host_status = self._host_status
        self._stepper = Stepper(self.core, disk.store, self, self._fail)
        on_stop.push_async_callback(self._record_last_position)
        on_stop.push_async_callback(self._stepper.stop)
        on_stop.callback(self._close_links)
        await self._server.start_serving()
        on_stop.callback(self._server.close)
        on_stop.push_async_callback(self._stop_dialing)
        self._follow_addresses(topology)
        on_stop.push_async_callback(self._remotes.close)
        on_stop.push_async_callback(self._cancel_tasks)
        self._follow_peers(topology)
        for work in (self._run_home(), disk.watch_space(self._put)):
            self._spawn(work)
        if self._access is not None:
            self._spawn(self._access.follow())
        directory = self._certificates.directory if self._certificates is not None else None
        is_denied = self._access.denies if self._access is not None else lambda _: False
        app = application(self.core, self._figures, self._page.survey, lambda: self._is_draining, directory, is_denied)
        serving = self._spawn(http.serve(app))
        on_stop.push_async_callback(asyncio.wait, [serving])
        on_stop.callback(http.stop)
        log.info("%s serves on %s:%d, epoch %d", self._node, self._listen_on, self._node_config.port, topology.epoch)

    async def drain(self) -> None:
        """Ask clients to leave, and wait until they have: each leaves when it has all its answers.

        Waits for at most `DRAIN_S`. New clients are not accepted.
        """
        self._is_draining = True
        if self._server is not None:
            self._server.close()
        for link in self._clients.clients():
            link.send([LEAVING])
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(DRAIN_S):
                while not self._clients.is_empty:
                    self._links_changed.clear()
                    await self._links_changed.wait()
        if self._clients:
            log.warning("%d clients did not disconnect within %g s", len(self._clients), DRAIN_S)

    def reload(self) -> None:
        """Reload the certificates and the access list now. An invalid file is logged and not applied."""
        if self._access is None:
            log.info("nothing to reload: no certificates are in use")
        elif problem := self._access.look():
            log.warning("reload failed: %s", problem)
        else:
            log.info("reloaded the certificates and the access list")

    async def stop(self) -> None:
        """Stop everything that was started, in reverse order; acknowledged writes are durable."""
        await self._on_stop.aclose()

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
            self._clients.admit(link)
            if self._access is not None:
                self._access.check(link)
            if self._is_draining:
                link.send([LEAVING])
        elif hello.role == "node":
            if hello.datacenter != self._datacenter or self.core.topology.node(hello.name) is None:
                raise ProtocolError(f"node {hello.name!r} of {hello.datacenter!r} is not in this ring")
            # Of two nodes the one with the lower name dials; a link in the other direction is not accepted.
            dialer = self._dialers.get(hello.name)
            is_ours = dialer is not None and dialer.link is link
            if is_ours != (hello.name > self._node):
                raise ProtocolError(f"node {hello.name!r} is not expected on this link")
            earlier = self._links.get(hello.name)
            self._links[hello.name] = link
            if earlier is not None:
                earlier.close("replaced by a new link")
                self._put(PeerDown(hello.name))
            self._put(PeerUp(hello.name))
            self._put(PeerClock(hello.name, link.clock_ahead_s))
        else:
            raise ProtocolError(f"role {hello.role!r} is neither node nor client")

    def frame(self, link: Link, frame: Frame) -> None:
        """Pass the messages of a frame to the core."""
        assert link.hello is not None
        if frame.skipped:
            self.core.stats.count("junk_messages", frame.skipped)
        messages = frame.messages
        if self._access is not None and link.number:
            messages = self._access.passed(link, messages, self.core.stats)
        self._stepper.put(Received(link.number or link.hello.name, frame.epoch, messages))

    def unsent(self, link: Link, outgoing: Outgoing) -> None:
        """Log messages that could not be sent, and pass their errors to the core."""
        self._link_log.unsent(link, outgoing, self.core.stats)
        if outgoing.returned and link.hello is not None:
            self._put(Received(link.number or link.hello.name, 0, outgoing.returned))

    def beat(self, link: Link) -> None:
        """Pass the clock of another node to the core."""
        if link.hello is not None and self._links.get(link.hello.name) is link:
            self._put(PeerClock(link.hello.name, link.clock_ahead_s))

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

    # The methods of `World`:

    def send(self, peer: Peer, messages: list[Message]) -> None:
        """Send messages to a peer; drop them if there is no link."""
        if peer == THE_PAGE:
            self._page.answered(messages)
            return
        link = self._links.get(peer) if isinstance(peer, str) else self._clients.get(peer)
        if link is not None:
            if self._access is not None and link.number:
                messages = self._access.replies(link, messages)
            link.send(messages)

    def publish(self, publish: Publish) -> None:
        """Send a payload to the stream of this data center."""
        self._home.publish(publish)

    def send_bus(self, send: SendBus) -> None:
        """Send a payload to a node of another data center."""
        self._remotes.send(send)

    def propose(self, proposal: Proposal) -> None:
        """Change the topology document, if it is still the known one."""
        self._home.propose(proposal)

    def ack(self, ack: AckStream) -> None:
        """Acknowledge a message of a stream, or request its redelivery."""
        self._remotes.ack(ack)

    def note(self, text: str) -> None:
        """Log a line for the operator."""
        log.warning("%s", one_line(text))

    def report(self, event: OperatorEvent) -> None:
        """Publish an event on the NATS of this data center."""
        self._home.report(event)

    def ended(self, request: EndedRequest) -> None:
        """Log a slow request, and add a traced one to its trace."""
        self._requests.ended(request, self.core.stats)

    def save_incarnation(self, incarnation: int) -> None:
        """Write a new incarnation to the identity file.

        Raises:
            StorageError: the file cannot be written.
        """
        self._disk.save_incarnation(incarnation)

    def note_position(self, position: bytes, is_durable: bool) -> None:
        """Record a commit position in the run marker; a durable one also goes to the topology bucket."""
        self._disk.marker.note(position, is_durable)
        if is_durable and self.core.topology.cluster_version >= WITNESSED_FROM:
            self._home.topology.position = position

    def follow_topology(self, topology: Topology) -> None:
        """Use the addresses of a topology that the node has adopted, and connect to the data centers that it names."""
        self._home.topology.known = topology
        self._follow_addresses(topology)
        self._follow_peers(topology)

    def refresh_topology(self) -> None:
        """Read the topology bucket now."""
        self._home.look()

    def back_up(self, peer: Peer, request: BackupRequest) -> None:
        """Carry out what a client requests of the backups of this node, and answer it."""

        async def answer() -> None:
            self.send(peer, [await self._backups.answer(request)])

        self._spawn(answer())

    def halt(self, reason: str) -> None:
        """Stop the node, because it is no part of the cluster any more."""
        self.has_left = True
        self._fail(ConfigError(reason))

    def _put(self, event: Event) -> None:
        self._stepper.put(event)

    async def _record_last_position(self) -> None:
        if self._home.is_connected:
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._home.topology.note_position(), LAST_POSITION_WAIT_S)

    async def _run_home(self) -> None:
        if not self._home.is_connected:
            await self._home.connect()
        await self._home.poll()

    async def _bind(self) -> asyncio.Server:
        """Bind the port for links; connections are not accepted yet.

        Raises:
            ConfigError: the port cannot be bound.
        """
        host, port = self._listen_on, self._node_config.port
        try:
            return await asyncio.get_running_loop().create_server(self._accept(), host, port, start_serving=False)
        except OSError as error:
            raise ConfigError(
                f"{host}:{port}: cannot listen ({os.strerror(error.errno or 0)}): free the port, or change it in "
                "datacenters.yaml"
            ) from None

    def _accept(self) -> Callable[[], asyncio.Protocol]:
        """Return what makes the protocol of each connection that is accepted."""

        def make_link() -> Link:
            return Link(self, self._hello, self._epoch, self._room, self._clients.accepted)

        return make_link if self._certificates is None else TlsAccepting(self._certificates, make_link)

    def _follow_addresses(self, topology: Topology) -> None:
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

    def _follow_peers(self, topology: Topology) -> None:
        """Connect to the NATS servers of the other data centers, as the core knows them now."""
        self._home.follow_peers(self.core.peers, topology.removed)
        self._remotes.follow(self.core.peers)

    async def _stop_dialing(self) -> None:
        for dialer in self._dialers.values():
            await dialer.stop()

    def _epoch(self) -> int:
        return self.core.topology.epoch

    def _host_status(self) -> dict[str, Any]:
        return {
            "bus_warnings": self._home.warnings,
            "remote_bus_problems": self._remotes.problems,
            "certificate_expires_s": self._certificates.expires_s if self._certificates is not None else None,
        }

    def _figures(self) -> Iterable[tuple[str, str, float]]:
        yield "cpu_seconds", "CPU time the process has used", time.process_time()
        yield "client_links", "Connected clients", float(len(self._clients))
        if self._certificates is not None:
            ends = "When the certificate of the node ends, in seconds since 1970"
            yield "certificate_expiry_timestamp_seconds", ends, self._certificates.expires_s
        for name, value in self._disk.store.figures().items():
            yield f"storage_{name}", f"RocksDB: {name.replace('_', ' ')}", float(value)

    def _close_links(self) -> None:
        for link in [*self._links.values(), *self._clients.all()]:
            link.close("the node is stopping")

    async def _cancel_tasks(self) -> None:
        await canceled([*self._tasks])

    def _spawn(self, work: Coroutine[Any, Any, None]) -> "asyncio.Task[None]":
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        task.add_done_callback(self._ended)
        return task

    def _ended(self, task: "asyncio.Task[None]") -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            if not isinstance(error, (BusError, ConfigError, StorageError)):
                log.error("a background task failed", exc_info=error)
            self._fail(error)

    def _fail(self, error: BaseException) -> None:
        if not self.failed.done():
            if isinstance(error, DamagedStore):
                mark_damaged(self._data)
            elif isinstance(error, StorageError):
                self._disk.mark_failed()
            self.failed.set_result(error if isinstance(error, Exception) else StorageError(str(error)))
