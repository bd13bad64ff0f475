"""`Node`: feeds one `NodeCore` in this process, and is the `World` of its effects. It needs the driver's lock."""

import logging
import math
from collections.abc import Callable
from functools import partial
from random import Random
from typing import TYPE_CHECKING, Any

from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError, CrdtkvError, DamagedStore, InvalidRequest, StorageError
from crdtkv.inprocess.disks import Disk
from crdtkv.inprocess.driver import Driver
from crdtkv.logs.log_text import one_line
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.effects import AckStream, EndedRequest, OperatorEvent, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import Durable, Event, Peer, Received
from crdtkv.node.kernel.world import GroupCommit, carry_out, release
from crdtkv.ring.topology import Topology
from crdtkv.wire.client_messages import (
    BackupRequest,
    DatacenterRequest,
    EntriesReply,
    ErrorReply,
    GetRequest,
    RingRequest,
)
from crdtkv.wire.codec import Frame, decode_frame
from crdtkv.wire.frames import LENGTH_BYTES
from crdtkv.wire.messages import Message
from crdtkv.wire.outgoing import packed
from crdtkv.wire.table import FROM_CLIENT, REQUEST, kinds_with

if TYPE_CHECKING:
    from crdtkv.inprocess.bus import MemoryBus

#: These hold only numbers, text and bytes that have been checked, so encoding them would change nothing.
_PLAIN = (GetRequest, EntriesReply)
_OF_MEMBERSHIP = (DatacenterRequest, RingRequest)
_REQUESTS = kinds_with(REQUEST | FROM_CLIENT)

log = logging.getLogger("crdtkv.node")


def carried(epoch: int, messages: list[Message]) -> tuple[list[Frame], list[Message]]:
    """Return the frames that the other end of a link gets, and the errors for messages that no link can carry."""
    if len(messages) == 1 and type(messages[0]) in _PLAIN:
        return [Frame(epoch, messages, 0)], []
    outgoing = packed(epoch, messages)
    return [decode_frame(frame[LENGTH_BYTES:]) for frame in outgoing.frames], outgoing.returned


def _ids(message: Any) -> range:
    """Return the ids under which a client expects answers to a message."""
    if type(message) not in _REQUESTS:
        return range(0)
    return range(message.id, message.id + (len(message.identities) if type(message) is GetRequest else 1))


class Node:
    """One node; `core` is None while it is stopped. `links` take the frames for its peers, nodes and clients."""

    def __init__(
        self, config: ClusterConfig, datacenter: str, name: str, disk: Disk, driver: Driver, bus: "MemoryBus",
        failed: Callable[["Node"], None],
    ) -> None:  # fmt: skip
        """Prepare; `failed` is called when the node has stopped by itself; for good if it has a `failure`."""
        self.datacenter = datacenter
        self.name = name
        self.disk = disk
        self.core: NodeCore | None = None
        self.failure: CrdtkvError | None = None
        #: Why all requests fail while it is stopped; if None, clients wait for it.
        self.refusal: str | None = None
        self.links: dict[Peer, Callable[[Frame], None]] = {}
        self._config = config
        self._driver = driver
        self._bus = bus
        self._failed = failed
        self._inbox: list[Event] = []
        self._group = GroupCommit()

    def start(self) -> None:
        """Build a core on what the disk holds. Raises `StorageError`."""
        who = self.disk.start(self.put, lambda: self.core)
        random = Random()  # noqa: S311 - seeded by the system
        topology = self._bus.documents[self.datacenter] = self.disk.topology(self._bus.documents[self.datacenter])
        self.disk.keep_topology(topology)
        settings = NodeSettings(
            self._config,
            self.datacenter,
            self.name,
            topology,
            who.incarnation,
            who.starts,
            is_replacement=who.is_replacement,
            run=random.getrandbits(64),
        )
        self.core = NodeCore(settings, self.disk.store, random, self._driver.now())
        self.core.host_status = partial(self.disk.status, self.core)
        self.failure, self.refusal, self._group = None, None, GroupCommit()
        self._driver.has_events(self)

    def stop(self) -> None:
        """Drop the core, with all that it has not committed."""
        self.core, self._inbox = None, []
        self._group.fail()

    def put(self, event: Event) -> None:
        """Add an event for the next step; a stopped node loses it."""
        if self.core is not None:
            self._inbox.append(event)
            self._driver.has_events(self)

    def received(self, peer: Peer, frame: Frame) -> None:
        """Add a frame for the next step."""
        messages = frame.messages
        if self.refusal is not None:
            error = StorageError(self.refusal)
            self.links[peer](Frame(0, [ErrorReply.of(number, error) for one in messages for number in _ids(one)], 0))
            return
        if messages and any(type(message) in _OF_MEMBERSHIP for message in messages):
            refusal = InvalidRequest("the nodes and data centers of a store in this process cannot be changed")
            self.send(peer, [ErrorReply.of(one.id, refusal) for one in messages if isinstance(one, _OF_MEMBERSHIP)])
            messages = [one for one in messages if not isinstance(one, _OF_MEMBERSHIP)]
        self.put(Received(peer, frame.epoch, messages))

    def step(self) -> None:
        """See `Stepping`. A step that was cut short stops the node: its state may be half changed."""
        if self.core is None:
            return
        events, self._inbox = self._inbox, []
        try:
            effects = self.core.handle(events, self._driver.now())
            carry_out(effects, self)
            for ready in self._group.stepped(effects):
                release(ready, self)
            self._sync()
        except (StorageError, ConfigError) as error:
            self.fail(error)
        except BaseException as error:  # a bug, or a signal handler has raised it
            self.stop()
            self._failed(self)
            log.error("%s restarts after %r in a step", self.name, error, exc_info=isinstance(error, Exception))
            if not isinstance(error, Exception):
                raise

    def next_timer(self) -> float:
        """See `Stepping`."""
        at_s = None if self.core is None else self.core.next_timer()
        return math.inf if at_s is None else at_s

    def _sync(self) -> None:
        if not self._group.begin_sync():
            return
        if self.disk.is_slow:
            self._driver.in_background(lambda: self._driver.run(self._synced, self._fsync()))
        else:
            self._synced(self._fsync())

    def _fsync(self) -> StorageError | None:
        try:
            self.disk.store.sync()
            self.disk.check_place()
        except StorageError as error:
            return error
        return None

    def _synced(self, error: StorageError | None) -> None:
        try:
            for ready in self._group.sync_ended(is_durable=error is None):
                release(ready, self)
        except StorageError as later:
            error = later
        if error is None:
            self.put(Durable(self._group.durable))
            self._sync()
        elif self.core is None:  # it is being restarted or closed already
            self.disk.note_failure()
        else:
            self.fail(error)

    def fail(self, error: CrdtkvError) -> None:
        """Stop; for good, unless it is an error of the disk that may pass."""
        if self.refusal is None:
            log.critical("%s has stopped: %s", self.name, error)
        if self.core is None:  # the restart has failed too
            self.refusal = str(error)
        if isinstance(error, DamagedStore) or not isinstance(error, StorageError):
            self.failure = error
        self.stop()
        self.disk.note_failure()
        self._failed(self)

    # The effects of the core (`World`):

    def send(self, peer: Peer, messages: list[Message]) -> None:
        """See `World.send`."""
        link = self.links.get(peer)
        if link is not None and self.core is not None:
            frames, returned = carried(self.core.topology.epoch, messages)
            for frame in frames:
                link(frame)
            if returned:
                self.put(Received(peer, 0, returned))

    def publish(self, publish: Publish) -> None:
        """See `World.publish`."""
        self._bus.publish(self, publish)

    def send_bus(self, send: SendBus) -> None:
        """See `World.send_bus`."""
        self._bus.send(self, send)

    def propose(self, proposal: Proposal) -> None:
        """See `World.propose`."""
        self._bus.propose(self, proposal)

    def ack(self, ack: AckStream) -> None:
        """See `World.ack`."""
        self._bus.ack(ack)

    def note(self, text: str) -> None:
        """See `World.note`."""
        log.info("%s: %s", self.name, one_line(text))

    def report(self, event: OperatorEvent) -> None:
        """See `World.report`."""
        log.debug("%s: %s %r", self.name, *event)

    def ended(self, request: EndedRequest) -> None:
        """See `World.ended`."""
        log.debug("%s: %s at %s: %s", self.name, request.operation, request.level, request.outcome)

    def save_incarnation(self, incarnation: int) -> None:
        """See `World.save_incarnation`."""
        self.disk.save_incarnation(incarnation)

    def note_position(self, position: bytes, is_durable: bool) -> None:
        """See `World.note_position`."""
        self.disk.note_position(position, is_durable)

    def follow_topology(self, topology: Topology) -> None:
        """Tell idle clients of the new epoch, as a heartbeat does."""
        for peer, link in self.links.items():
            if isinstance(peer, int):
                link(Frame(topology.epoch, [], 0))

    def refresh_topology(self) -> None:
        """See `World.refresh_topology`."""
        self._bus.tell_topology(self)

    def back_up(self, peer: Peer, request: BackupRequest) -> None:
        """See `World.back_up`."""
        try:
            self.disk.back_up(request, lambda answer: self.send(peer, [answer]))
        except InvalidRequest as error:
            self.send(peer, [ErrorReply.of(request.id, error)])

    def fetch(self, rows: list[bytes]) -> None:
        """See `World.fetch`: a core without a gauge reads its store itself."""
        raise AssertionError(rows)

    def halt(self, reason: str) -> None:
        """See `World.halt`."""
        raise ConfigError(reason)
