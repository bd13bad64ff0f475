"""`ReplicaWrites`: stores the writes that other nodes send.

Every write ends in `Replica.receive` or in a hint. The writes of one frame are acknowledged together, when they are
durable.
"""

from typing import Final

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.entry import Entry, parsed
from crdtkv.errors import CrdtkvError, InsufficientStorage, ProtocolError, StorageError
from crdtkv.merkle.forest import MerkleForest
from crdtkv.node.attempts.attempt_service import AttemptService
from crdtkv.node.attempts.operations import Operations
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import BEHIND, MOVED
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.replica.replica import Replica
from crdtkv.wire.compat.attempts import offer_in
from crdtkv.wire.flat_rows import rows_of, writes_in
from crdtkv.wire.node_messages import (
    ApplyEntries,
    HandOff,
    KeepHint,
    Refusal,
    ReplicaSuperseded,
    ReplicaWritten,
    WriteReplica,
    WriteReplicas,
)

#: The types of the columns of `ApplyEntries`.
_APPLY_TYPES: Final = (bytes, bytes, bytes, int)


class ReplicaWrites:
    """The writes of other nodes."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        local: LocalCopy,
        operations: Operations,
        attempts: AttemptService,
        keys: KeyCheck,
        forest: MerkleForest,
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._local = local
        self._operations = operations
        self._attempts = attempts
        self._keys = keys
        self._forest = forest
        self._written: list[object] = []

    def write_replica(self, node: str, request: WriteReplica) -> None:
        """Merge an entry, or refuse a delta whose basis this node has not seen."""
        key = self._keys.from_peer(request.identity)
        if not self._is_home(key):
            self._step.effects.send(node, Refusal(request.id, MOVED, []))
            return
        records: list[bytes] = []
        for field in [request.record, *(request.more_records or ())]:
            if type(field) is not bytes:
                raise ProtocolError("an operation record is bytes")
            offer = offer_in(field)
            if offer is not None and (code := self._attempts.refusal(key, offer)):
                self._step.effects.send(node, Refusal(request.id, code, []))
                return
            records.append(field if offer is None else offer.record)
        if request.basis is not None and not self._replica.has_seen(
            key.storage_key, parsed(CausalContext.from_wire, request.basis)
        ):
            self._step.stats.count("deltas_refused")
            self._step.effects.send(node, Refusal(request.id, BEHIND, []))
            return
        with self._replica.entries.reserve.needed(bool(request.is_needed)):
            superseded = self._replica.receive(key, request.entry, supersede_before=request.supersede_before)
        for record in records:
            self._operations.note(record)
        self._stored(node, request.id, superseded)

    def write_replicas(self, node: str, request: WriteReplicas) -> None:
        """Store the writes of another node's step; each fails alone.

        Raises:
            ProtocolError: the message is malformed; nothing was written.
        """
        for row in writes_in(request):
            try:
                key = self._keys.from_peer(row.identity)
                offer = offer_in(row.record)
                record = row.record if offer is None else offer.record
                if not self._is_home(key):
                    self._step.effects.send(node, Refusal(row.id, MOVED, []))
                elif offer is not None and (code := self._attempts.refusal(key, offer)):
                    self._step.effects.send(node, Refusal(row.id, code, []))
                else:
                    superseded = self._replica.receive(
                        key, row.entry, row.base_digest, row.newest, row.supersede_before
                    )
                    self._operations.note(record)
                    self._stored(node, row.id, superseded)
            except StorageError:
                raise
            except CrdtkvError as error:
                if isinstance(error, ProtocolError):
                    self._step.stats.count("junk_messages")
                self._step.effects.send(node, Refusal(row.id, error.code, list(error.fields)))

    def apply_entries(self, node: str, request: ApplyEntries) -> None:
        """Merge the entries of another data center, or adopt the results of merging them; all count, or none.

        Raises:
            ProtocolError: an entry was not stored; those before it were.
            InsufficientStorage: some were not stored; the removals among them may have been.
        """
        refusal: InsufficientStorage | None = None
        shard = -1
        page: dict[bytes, bytes] = {}
        for identity, entry, base_digest, newest in rows_of(request.rows, _APPLY_TYPES):
            key = self._keys.from_peer(identity)
            if not self._is_home(key):
                self._step.effects.send(node, Refusal(request.id, MOVED, []))
                return
            try:
                self._replica.receive(key, entry, base_digest, newest)
            except InsufficientStorage as error:
                refusal = error
            if not page or key.shard == shard:
                shard, page[key.storage_key] = key.shard, entry
        if page:  # it may be a page of a restore, which shows how large the shard will be
            self._forest.copied[shard] = [*page.items()]
        if refusal is not None:
            raise refusal
        self._written.append(request.id)

    def _is_home(self, key: PlacedKey) -> bool:
        """Return whether this node is a home replica; the requester may have begun before the ring has changed."""
        return not self._cluster.ring_version or self._cluster.is_home(key.shard)

    def _stored(self, node: str, number: int, superseded: bytes | None) -> None:
        if superseded is None:
            self._written.append(number)
        else:
            self._step.stats.count("superseded_by_replicas")
            self._step.effects.send_when_durable(node, ReplicaSuperseded(number, superseded))

    def keep_hint(self, node: str, request: KeepHint) -> None:
        """Store an entry for an absent home replica."""
        key = self._keys.from_peer(request.identity)
        if self._cluster.ring.topology.node(request.target) is None:
            self._step.effects.send(node, Refusal(request.id, MOVED, []))  # it has left since the write began
            return
        entry = Entry.from_replica(request.entry, key.type_tag)
        self._local.accept_hint(key, request.target, entry, request.is_unsent)
        self._operations.note(request.record)
        self._written.append(request.id)

    def hand_off(self, node: str, request: HandOff) -> None:
        """Merge an entry that is in no outbox yet."""
        key = self._keys.from_peer(request.identity)
        self._local.accept_hint(
            key, self._cluster.node, Entry.from_replica(request.entry, key.type_tag), is_unsent=True
        )
        self._written.append(request.id)

    def acknowledge(self, node: str) -> None:
        """Acknowledge all writes of one frame together."""
        if self._written:
            self._step.effects.send_when_durable(node, ReplicaWritten(self._written))
            self._written = []
