"""`Dispatch`: routes each incoming message to the part that handles it, if its sender may send it now.

Clients may send requests only. A node may send requests, answers and gossip, and may forward requests of clients. A
replica carries out another node's request only under its own ring epoch, and only if its own answers may count.
"""

from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any, Final

from crdtkv.errors import CrdtkvError, InsufficientStorage, Overloaded, StorageError, Unavailable
from crdtkv.logs.log_text import LineRate
from crdtkv.node.conditional.inheritance import Inheritance
from crdtkv.node.kernel.calls import MOVED
from crdtkv.node.kernel.events import Peer, Received
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.requester import Withdrawals
from crdtkv.node.membership.load_meter import LoadMeter
from crdtkv.node.membership.membership import Membership
from crdtkv.node.membership.ring_follower import RingFollower
from crdtkv.node.repair.leaf_queue import LeafQueue
from crdtkv.node.replica.generations import is_stale_write
from crdtkv.node.requests.admission import ADMITTED, Admission
from crdtkv.node.requests.bucket_traffic import BucketTraffic
from crdtkv.node.requests.hot_keys import HotKeys
from crdtkv.node.requests.restoring_buckets import without_restoring
from crdtkv.wire.bulk_messages import CheckHeld, ReadShard
from crdtkv.wire.client_messages import (
    ErrorReply,
    RepairRequest,
    StatusRequest,
    SurveyRequest,
    TopologyRequest,
    WatchRequest,
)
from crdtkv.wire.flat_rows import write_ids
from crdtkv.wire.messages import Message, Traced, Withdraw
from crdtkv.wire.node_messages import (
    APPLY_WIDTH,
    ApplyEntries,
    DigestRead,
    MembersPush,
    MembersReply,
    Refusal,
    ReplicaWritten,
    RootsRequest,
    TopologyNews,
    WriteReplicas,
)
from crdtkv.wire.outgoing import CONGESTED
from crdtkv.wire.table import ANSWER, ANY_EPOCH, LOCAL, NOTICE, READS_ENTRIES, READS_RECORDS, RELIED_ON, kinds_with

#: The answers that go to their calls as they are.
_ANSWERS: Final = kinds_with(ANSWER | LOCAL) - {ReplicaWritten, Refusal}
_NOTICES_OF_ANY_EPOCH: Final = kinds_with(NOTICE | ANY_EPOCH)
_OF_ANY_EPOCH: Final = kinds_with(ANY_EPOCH)
_RELIED_ON: Final = kinds_with(RELIED_ON)
_READS: Final = kinds_with(READS_RECORDS)
_READS_OF_ENTRIES: Final = kinds_with(READS_ENTRIES)
#: Bytes charged for a client's request in addition to its answer, because its work exceeds its answer.
_CHARGES: dict[type, int] = {
    WatchRequest: 64 * 1024,
    StatusRequest: 512 * 1024,
    SurveyRequest: 512 * 1024,
    TopologyRequest: 16 * 1024,
    RepairRequest: 1024 * 1024,
}


class Dispatch:
    """Routes messages into a node.

    `from_client` and `from_node` map a message type to its handler. `acknowledge` is called after each frame of a node.
    """

    def __init__(
        self,
        kernel: Kernel,
        ring: RingFollower,
        admission: Admission,
        withdrawals: Withdrawals,
        load: LoadMeter,
        membership: Membership,
        acknowledge: Callable[[str], None],
        hot_keys: HotKeys,
        traffic: BucketTraffic,
        inheritance: Inheritance,
        pages: LeafQueue,
        from_client: Mapping[type, Callable[[Peer, Any], None]],
        from_node: Mapping[type, Callable[[str, Any], None]],
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._ring = ring
        self._admission = admission
        self._withdrawals = withdrawals
        self._load = load
        self._membership = membership
        self._acknowledge = acknowledge
        self._hot_keys = hot_keys
        self._traffic = traffic
        self._inheritance = inheritance
        self._pages = pages
        self._from_client = from_client
        self._from_node = from_node
        self._dropped_lines = LineRate()

    def received(self, frame: Received) -> None:
        """Handle all messages of a frame.

        Raises:
            StorageError: the disk failed.
        """
        peer, epoch, messages = frame
        if isinstance(peer, int):
            if self._cluster.ring.topology.restores.is_active:
                messages = without_restoring(self._cluster, self._step, peer, messages)
            self._of_client(peer, messages)
            return
        if epoch > self._cluster.epoch:
            self._step.effects.refresh_topology = True
        elif epoch < self._cluster.epoch:
            self._ring.heard_older(peer)
        for message in messages:
            try:
                self._from_peer(peer, epoch, message)
            except StorageError:
                raise
            except CrdtkvError as error:
                self.dropped(error)
        self._acknowledge(peer)

    def _of_client(self, peer: int, messages: list[Message]) -> None:
        for message in messages:
            handler = self._from_client.get(type(message))
            if isinstance(message, Traced):
                self._step.times.trace(peer, message.id, message.parent)
            elif isinstance(message, Withdraw):
                self._withdrawals.requests.setdefault(peer, set()).add(message.id)
            elif handler is None:
                self._step.stats.count("junk_messages")  # clients may not use the node protocol
            elif type(message) in ADMITTED:
                self._hot_keys.asked(peer, message)
                self._traffic.asked(message)
                self._admission.arrived(peer, message)
            elif self._step.effects.has_room_for(peer):
                self._step.effects.charge(peer, _CHARGES.get(type(message), 0))
                handler(peer, message)
            else:
                self._refuse(peer, message)

    def _from_peer(self, node: str, epoch: int, message: Message) -> None:
        kind = type(message)
        if kind is ReplicaWritten:
            self._calls.answer_all(message.ids, node, message)  # type: ignore[union-attr]
        elif kind in _ANSWERS:
            call = self._calls.alone(message.id)  # type: ignore[union-attr]
            if call is not None:
                call.answered(node, message)
        elif kind is MembersPush:
            self._membership.pushed(node, message)  # type: ignore[arg-type]
        elif kind is TopologyNews:
            self._ring.received(message)  # type: ignore[arg-type]
        elif kind is MembersReply:
            self._membership.replied(node, message)  # type: ignore[arg-type]
        elif kind in _NOTICES_OF_ANY_EPOCH:
            self._from_node[kind](node, message)
        elif kind is Refusal:
            self._step.stats.count("refusals_received")
            call = self._calls.alone(message.id)  # type: ignore[union-attr]
            if call is not None:
                call.refused(node, message.code)  # type: ignore[union-attr]
        elif kind in ADMITTED:
            self._admission.arrived(node, message)
        else:
            self._serve(node, epoch, message)

    def _serve(self, node: str, epoch: int, request: Any, has_turn: bool = False) -> None:
        """Carry out another node's request on this replica, if the request has this replica's epoch."""
        kind = type(request)
        handler = self._from_node.get(kind)
        if handler is None:
            self._step.stats.count("junk_messages")
        elif kind in self._unserved or (node in self._cluster.distrusted and kind in _RELIED_ON):
            self._refuse_node(node, request, "quarantined", [])
        elif kind in _READS and not self._step.has_room_for(node):
            self._refuse_node(node, request, CONGESTED, [])
        elif epoch != self._cluster.epoch and kind not in _OF_ANY_EPOCH:
            self._step.stats.count("epoch_refusals")
            self._refuse_node(node, request, "wrong_epoch", [self._cluster.epoch])
        elif self._cluster.stale and is_stale_write(self._cluster, node, request):
            self._refuse_node(node, request, MOVED, [])
        elif (kind is ReadShard or kind is CheckHeld) and not has_turn:
            self._pages.add(partial(self._serve, node, epoch, request, True), checks_itself=True)
        elif kind is not RootsRequest or not self._inheritance.defers(node, partial(self._serve, node, epoch, request)):
            self._load.served += len(request.rows) // APPLY_WIDTH if kind is ApplyEntries else len(_numbers_in(request))
            if kind is WriteReplicas or kind is DigestRead:
                self._load.for_other_clients += 1
            try:
                handler(node, request)
            except StorageError:
                raise
            except CrdtkvError as error:
                if not isinstance(error, (InsufficientStorage, Overloaded, Unavailable)):
                    self.dropped(error)
                self._refuse_node(node, request, error.code, list(error.fields))

    def _refuse_node(self, node: str, request: Any, code: str, fields: list[object]) -> None:
        """Refuse another node's request, or all of its writes."""
        for number in _numbers_in(request):
            if type(number) is int:
                self._step.effects.send(node, Refusal(number, code, fields))

    def _refuse(self, client: int, request: Any) -> None:
        """Refuse a request because the answers to this client in this step would be too large."""
        error = Overloaded("too much data was requested at once: read the pending responses, then retry")
        self._step.stats.count("client_requests_over_budget")
        self._step.effects.send(client, ErrorReply.of(request.id, error))

    @property
    def _unserved(self) -> frozenset[type]:
        """The request types this node must refuse now, because other nodes would count, or rely on, its answers."""
        if self._cluster.is_quarantined:
            return _RELIED_ON
        if self._cluster.node in self._cluster.ring.learners:
            return _READS
        return _READS_OF_ENTRIES if self._cluster.is_being_filled else frozenset()

    def dropped(self, error: CrdtkvError) -> None:
        """Count and log a message of a peer that this node cannot use."""
        self._step.stats.count("junk_messages")
        line = self._dropped_lines.admit(f"a message was dropped: {error}", self._step.now.monotonic_s)
        if line is not None:
            self._step.effects.notes.append(line)


def _numbers_in(request: Any) -> Sequence[Any]:
    """Return the ids of a node's request: one, or that of each write in it."""
    return write_ids(request) if isinstance(request, WriteReplicas) else (request.id,)
