"""`RemoteService`: carries out what the nodes of other data centers request, and routes their answers to the calls.

It also stores the entries that an operator restores from a backup: they are merged as those of other data centers are.

A node that does not count refuses, and so does one that cannot reach enough home replicas; the other side then asks the
next node.
"""

from collections.abc import Callable

from crdtkv.crdt.entry import Entry
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded, ProtocolError
from crdtkv.node.geo_rpc.applying import Applier, ArrivedEntry
from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.safety_windows import MAX_TIMEOUT_MS
from crdtkv.wire.client_messages import EntriesReply, ErrorReply, MutateReply, QueryReply, ScanReply, StatusReply
from crdtkv.wire.conditional_messages import ConditionalReply
from crdtkv.wire.datacenter_messages import GeoEntry, GeoRead, GeoWrite, GeoWritten, Probe, Probed
from crdtkv.wire.messages import Message

_ANSWERS = (
    GeoWritten, GeoEntry, Probed, EntriesReply, MutateReply, QueryReply, ScanReply, StatusReply, ErrorReply,
    ConditionalReply,
)  # fmt: skip


class RemoteService:
    """The requests that one node carries out for other data centers."""

    def __init__(
        self, kernel: Kernel, bus: BusLink, keys: KeyCheck, applier: Applier, quorum_calls: QuorumCalls, calls_max: int
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._bus = bus
        self._keys = keys
        self._applier = applier
        self._quorum_calls = quorum_calls
        self._calls_max = calls_max

    def received(self, sender: str, message: Message) -> bool:
        """Handle a request or an answer; return False if it is another message.

        Raises:
            CrdtkvError: it is malformed.
        """
        if isinstance(message, _ANSWERS):
            now_s = self._step.now.monotonic_s
            if _shows_service(message):
                self._cluster.remote_liveness.heard(self._bus.datacenter_of(sender), sender, now_s)
            if isinstance(message, Probed):
                # A lower bound of the difference: the answer has travelled since.
                self._cluster.clocks_ahead_s[sender] = message.clock_ms / 1000 - now_s
            call = self._calls.get(message.id)
            if call is not None:
                call.answered(sender, message)
        elif isinstance(message, Probe):
            if self._may_serve and self._cluster.standing.reads:
                if message.id:  # the sender is looking for a node to forward to
                    self._bus.forwarded_s = self._step.now.monotonic_s
                self._bus.send(sender, Probed(message.id, int(self._step.now.monotonic_s * 1000)))
        elif isinstance(message, GeoWrite):
            self._write(sender, message)
        elif isinstance(message, GeoRead):
            self._read(sender, message)
        else:
            return False
        return True

    def restore(self, peer: Peer, request: GeoWrite) -> None:
        """Store an entry of a backup for a client."""

        def refuse(error: CrdtkvError) -> None:
            self._step.effects.send(peer, ErrorReply.of(request.id, error))

        def stored() -> None:
            self._step.effects.send_when_durable(peer, GeoWritten(request.id, True))

        try:
            key = self._keys.from_client(request.identity)
            if not self._cluster.takes_requests(key.shard):
                raise InvalidRequest(f"{self._cluster.datacenter} does not store this key's bucket")
            entry = Entry.from_peer(request.entry, key.type_tag)
            self._applier.check_restorable(entry)
            if not self._cluster.standing.writes:
                raise self._cluster.standing.refusal(1)
            if not self._may_serve:
                raise Overloaded("the node is not accepting entries: back off and retry")
        except CrdtkvError as error:
            refuse(error)
        else:
            self._applier.note_restored(1)
            self._store(key, entry, request, stored, refuse)

    @property
    def _may_serve(self) -> bool:
        return self._cluster.may.serve_remote and len(self._calls) < self._calls_max

    def _serves(self, sender: str, key: PlacedKey) -> bool:
        is_shared = self._cluster.shares(key.shard, self._bus.datacenter_of(sender))
        return is_shared and self._may_serve and self._step.effects.has_room_for(sender)

    def _write(self, sender: str, request: GeoWrite) -> None:
        key = self._keys.from_peer(request.identity)
        entry = Entry.from_peer(request.entry, key.type_tag)

        def answer(is_stored: bool) -> None:
            self._bus.send(sender, GeoWritten(request.id, is_stored))

        if not self._serves(sender, key):
            answer(False)
            return
        self._step.stats.count("geo_writes")
        self._store(key, entry, request, lambda: answer(True), lambda _: answer(False))

    def _store(
        self,
        key: PlacedKey,
        entry: Entry,
        request: GeoWrite,
        then: Callable[[], None],
        failed: Callable[[CrdtkvError], None],
    ) -> None:
        homes, deadline_s = self._cluster.homes(key.shard), self._deadline_s(request.timeout_ms)
        self._applier.apply(homes, [ArrivedEntry(key, entry)], then, failed, request.is_for_all, deadline_s)

    def _read(self, sender: str, request: GeoRead) -> None:
        key = self._keys.from_peer(request.identity)
        generation = self._cluster.generation_of(key.identity)

        def answer(entry: bytes | None, _: bool) -> None:
            # After a drop, replicas may have answered from the next bucket. The bus holds it until it is durable.
            is_read = generation == self._cluster.generation_of(key.identity)
            self._bus.send(sender, GeoEntry(request.id, entry if is_read else None, is_read))

        def refuse(_: CrdtkvError) -> None:
            self._bus.send(sender, GeoEntry(request.id, None, False))

        if not self._cluster.may.vouch or not self._serves(sender, key):
            refuse(ProtocolError("this node is not serving requests"))
            return
        self._step.stats.count("geo_reads")
        self._quorum_calls.read(
            key,
            self._cluster.responsibles(key.shard, is_sloppy=False),
            self._cluster.homes(key.shard).required(request.is_for_all),
            self._deadline_s(request.timeout_ms),
            answer,
            refuse,
        )

    def _deadline_s(self, timeout_ms: int) -> float:
        return self._step.now.monotonic_s + min(timeout_ms, MAX_TIMEOUT_MS) / 1000


def _shows_service(answer: Message) -> bool:
    """Return whether an answer proves that its sender serves requests; a refusal does not."""
    if isinstance(answer, GeoWritten):
        return answer.is_stored
    return answer.is_read if isinstance(answer, GeoEntry) else isinstance(answer, Probed)
