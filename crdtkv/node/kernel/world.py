"""`World`: the environment that carries out the effects of one node; `carry_out` and `release` define the order.

Every host implements `World` for its own links, bus and disk. It passes the effects of a step to `carry_out` when the
step has ended, and to `release` when `GroupCommit` returns them. No host reads the fields of `Effects` itself, so no
host can omit an effect or change the order.
"""

from collections import deque
from typing import Protocol

from crdtkv.node.kernel.effects import AckStream, Effects, EndedRequest, OperatorEvent, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import Peer
from crdtkv.ring.topology import Topology
from crdtkv.wire.client_messages import BackupRequest
from crdtkv.wire.messages import Message


class World(Protocol):
    """The environment of one node.

    No method waits. An effect that cannot be carried out is lost, and the core tries again.
    """

    def send(self, peer: Peer, messages: list[Message]) -> None:
        """Send messages to a node of this data center, or to a client."""
        ...

    def publish(self, publish: Publish) -> None:
        """Send a payload to the stream of this data center."""
        ...

    def send_bus(self, send: SendBus) -> None:
        """Send a payload to a node of another data center."""
        ...

    def propose(self, proposal: Proposal) -> None:
        """Replace the topology document, if it is still `proposal.known`."""
        ...

    def ack(self, ack: AckStream) -> None:
        """Acknowledge a message of a stream, or request its redelivery."""
        ...

    def note(self, text: str) -> None:
        """Log a line for the operator."""
        ...

    def report(self, event: OperatorEvent) -> None:
        """Publish an event for operators; it may be lost."""
        ...

    def ended(self, request: EndedRequest) -> None:
        """Log a slow request, and add a traced one to its trace: its answer leaves now."""
        ...

    def save_incarnation(self, incarnation: int) -> None:
        """Write a new incarnation into the identity record.

        Raises:
            StorageError: the write failed. The next start finds the mismatch, and takes another incarnation.
        """
        ...

    def note_position(self, position: bytes, is_durable: bool) -> None:
        """Record a commit position outside the store: once when it is committed, and again when it is durable."""
        ...

    def follow_topology(self, topology: Topology) -> None:
        """Use the addresses of a topology that this node has adopted."""
        ...

    def refresh_topology(self) -> None:
        """Read the topology bucket now."""
        ...

    def back_up(self, peer: Peer, request: BackupRequest) -> None:
        """Carry out what a client requests of the backups of this node, and answer it."""
        ...

    def fetch(self, rows: list[bytes]) -> None:
        """Read committed rows of the store in the background. Every row must be reported, or the process stopped."""
        ...

    def halt(self, reason: str) -> None:
        """Stop the process."""
        ...


def carry_out(effects: Effects, world: World) -> None:
    """Carry out the effects that wait for no commit, at the end of a step.

    Raises:
        StorageError: the disk refused a new incarnation; no message of the step was sent.
    """
    if effects.position:
        world.note_position(effects.position, is_durable=False)
    for note in effects.notes:
        world.note(note)
    for event in effects.events:
        world.report(event)
    if effects.new_incarnation is not None:
        world.save_incarnation(effects.new_incarnation)
    if effects.topology is not None:
        world.follow_topology(effects.topology)
    if effects.refresh_topology:
        world.refresh_topology()
    for client, wanted in effects.backups:
        world.back_up(client, wanted)
    if effects.stop is not None:
        world.halt(effects.stop)
    if effects.fetch:
        world.fetch(effects.fetch)
    for peer, messages in effects.at_once.items():
        world.send(peer, messages)
    for request in effects.ended:
        world.ended(request)


def release(effects: Effects, world: World) -> None:
    """Carry out the held effects of a step whose commit is durable."""
    if effects.position:
        world.note_position(effects.position, is_durable=True)
    for peer, messages in effects.held.items():
        world.send(peer, messages)
    for request in effects.held_ended:
        world.ended(request)
    for publish in effects.held_publishes:
        world.publish(publish)
    for send in effects.held_bus:
        world.send_bus(send)
    if effects.held_proposal is not None:
        world.propose(effects.held_proposal)
    # Last: the stream does not redeliver an acknowledged message, so all effects of the message must have left before.
    for ack in effects.held_acks:
        world.ack(ack)


class GroupCommit:
    """Decides which held effects may leave, and when the store has to be synced.

    The durability rule: the held effects of a step leave when its own commit, and every earlier one, is fsynced; in the
    order of the steps; and never after the disk has failed. There is one sync at a time. It covers the steps that were
    committed when it began, no later ones; those share the next sync.

    `GroupCommit` does not sync, wait or send: a host reports events to it and carries out the effects it returns. Both
    hosts use it, so the rule that the simulator checks is the rule that the server follows. It has no bound of its own:
    the amount of held effects is bounded by the requests that the core admits (`Admission`, `Effects.weights`). A step
    that has nothing to release does not queue behind others, so serving reads while a sync hangs takes no memory.

    DeWitt et al., Implementation techniques for main memory database systems, 1984, call such steps a commit group.

    The held effects of the steps of one `NodeCore`, from its start to its end.
    """

    def __init__(self) -> None:
        self._held: deque[Effects] = deque()
        #: The last commit to sync, the last durable commit, and the last commit that the sync in progress covers.
        self._committed = 0
        self._durable = 0
        self._covers: int | None = None
        self._has_failed = False

    @property
    def durable(self) -> int:
        """The number of the last durable commit, 0 if there is none."""
        return self._durable

    @property
    def is_syncing(self) -> bool:
        """Whether a sync is in progress."""
        return self._covers is not None

    def stepped(self, effects: Effects) -> list[Effects]:
        """Add the effects of a step that has committed; return those whose held part may leave now, in order."""
        if self._has_failed:
            return []
        if effects.holds_any or not effects.defers_sync:
            self._committed = max(self._committed, effects.after_commit)
        if not self._held or effects.needs_release:
            self._held.append(effects)
        return self._released()

    def begin_sync(self) -> bool:
        """Return whether the host must begin a sync now; if so, the sync is in progress until `sync_ended`."""
        if self._covers is not None or self._has_failed or self._committed == self._durable:
            return False
        self._covers = self._committed
        return True

    def sync_ended(self, is_durable: bool) -> list[Effects]:
        """Note that the sync in progress has ended; return the effects whose held part may leave now, in order.

        If the sync failed (not `is_durable`), or `fail` was called during it, no effect may leave, now or later.
        """
        assert self._covers is not None, "no sync is in progress"
        covers, self._covers = self._covers, None
        if not is_durable:
            self.fail()
        if self._has_failed:
            return []
        self._durable = covers
        return self._released()

    def fail(self) -> None:
        """Note that the disk failed: no held effect may leave any more, even if the sync in progress covers it."""
        self._has_failed = True
        self._held.clear()

    def _released(self) -> list[Effects]:
        released = []
        while self._held and self._held[0].after_commit <= self._durable:
            released.append(self._held.popleft())
        return released
