"""`DiskWaits`: passes incoming events through the `DiskGate`, and tells the sender if the gate refuses one.

Requests that `Admission` queues are gated when it begins them, not here.
"""

from collections.abc import Callable
from functools import partial
from typing import Any

from crdtkv.errors import CrdtkvError, Overloaded
from crdtkv.node.kernel.effects import AckStream
from crdtkv.node.kernel.events import BusMessage, Event, Peer, Received, StreamMessage
from crdtkv.node.kernel.step import Step
from crdtkv.node.replica.disk_gate import DISK_RETRY_MS, DISK_TEXT, WAIT_S, DiskGate, Work
from crdtkv.node.requests.admission import ADMITTED
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.flat_rows import write_ids
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import LeafReply, Refusal, WriteReplicas
from crdtkv.wire.sizes import weight_of_item


class DiskWaits:
    """`from_link` and `from_bus` handle the events that have passed the gate."""

    def __init__(
        self, step: Step, gate: DiskGate, from_link: Callable[[Received], None], from_bus: Callable[[Event], None]
    ) -> None:
        self._step = step
        self._gate = gate
        self._from_link = from_link
        self._from_bus = from_bus

    def received(self, frame: Received) -> None:
        """Hold back the messages of a frame that must wait, and handle the others.

        Raises:
            StorageError: the disk failed.
        """
        peer, epoch, messages = frame
        passed: list[Message] = []
        for message in messages:
            need = None if type(message) in ADMITTED else self._gate.need_of([message])
            if need is None:
                passed.append(message)
                continue
            resume = partial(self._from_link, Received(peer, epoch, [message]))
            work = Work(peer, weight_of_item([*message]), self._until_s, resume, partial(self._refuse, peer, message))
            self._gate.hold(need, work)
        self._from_link(Received(peer, epoch, passed))

    def from_elsewhere(self, event: StreamMessage | BusMessage) -> None:
        """Hold back a message of another data center if it must wait, else handle it.

        Raises:
            StorageError: the disk failed.
        """
        try:
            messages = decode_frame(event.payload).messages
        except CrdtkvError:
            messages = []  # the handler reports it
        need = self._gate.need_of([message for message in messages if type(message) not in ADMITTED])
        if need is None:
            self._from_bus(event)
            return
        resume, refuse = partial(self._from_bus, event), partial(self._give_back, event)
        self._gate.hold(need, Work(None, len(event.payload), self._until_s, resume, refuse))

    @property
    def _until_s(self) -> float:
        return self._step.now.monotonic_s + WAIT_S

    def _refuse(self, peer: Peer, message: Any) -> None:
        if isinstance(message, LeafReply) or not (isinstance(message, WriteReplicas) or hasattr(message, "id")):
            return  # no request: whoever waits for it times out
        error = Overloaded(DISK_TEXT, DISK_RETRY_MS)
        for number in write_ids(message) if isinstance(message, WriteReplicas) else [message.id]:
            if type(number) is not int:
                continue
            if isinstance(peer, int):
                self._step.stats.count("requests_refused")
                self._step.effects.send(peer, ErrorReply.of(number, error))
            else:
                self._step.effects.send(peer, Refusal(number, error.code, [*error.fields]))

    def _give_back(self, event: StreamMessage | BusMessage) -> None:
        """Have a stream deliver a message again; any other message of the bus may be lost."""
        if isinstance(event, StreamMessage):
            self._step.effects.held_acks.append(AckStream(event.handle, False))
