"""`ReplicaService`: answers requests about this node's own entries and hints.

Every write ends in `Replica.receive` or in a hint. The writes of one frame are acknowledged together, when they are
durable.
"""

from typing import Final

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.entry import Entry, parsed
from crdtkv.errors import CrdtkvError, Overloaded, ProtocolError, StorageError
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import BEHIND, MOVED
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey, prefixes_in
from crdtkv.node.quorum_calls.attempt_service import AttemptService
from crdtkv.node.quorum_calls.ranging import read_range
from crdtkv.node.quorum_calls.scanning import read_page
from crdtkv.node.quorum_calls.skipping import skip_range
from crdtkv.node.replica.operations import Operations
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import bucket_in
from crdtkv.storage.store import Store
from crdtkv.wire.client_messages import EntriesReply, ErrorReply, InspectRequest
from crdtkv.wire.compat.attempts import offer_in
from crdtkv.wire.flat_rows import rows_of, writes_in
from crdtkv.wire.key_range import MAX_PAGE_ROWS, KeyRange
from crdtkv.wire.node_messages import (
    ApplyEntries,
    DigestRead,
    DigestReply,
    HandOff,
    KeepHint,
    PartitionRows,
    ReadPartition,
    ReadRange,
    ReadReplica,
    Refusal,
    ReplicaEntry,
    ReplicaSuperseded,
    ReplicaWritten,
    WriteReplica,
    WriteReplicas,
)

#: The types of the columns of `DigestRead` and `ApplyEntries`.
_DIGEST_TYPES: Final = (bytes, bytes)
_APPLY_TYPES: Final = (bytes, bytes, bytes, int)


class ReplicaService:
    """The requests of other nodes, and the inspection requests of clients."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        local: LocalCopy,
        operations: Operations,
        attempts: AttemptService,
        store: Store,
        keys: KeyCheck,
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._local = local
        self._operations = operations
        self._attempts = attempts
        self._store = store
        self._keys = keys
        self._written: list[object] = []

    def read_replica(self, node: str, request: ReadReplica) -> None:
        """Answer with the entry of a key, or with the part that `request.seen` lacks."""
        key = self._keys.from_peer(request.identity)
        entry, is_durable = self._local.entry(key)
        if request.seen is not None and entry is not None:
            seen = parsed(CausalContext.from_wire, request.seen)
            if seen.descends(entry.context):
                is_same = seen == entry.context
                self._step.answer(node, ReplicaEntry(request.id, None, is_same, not is_same), is_durable)
                return
            lacking = self._local.lacking(key, seen)
            if lacking is not None:
                is_older = not entry.context.descends(seen)
                part = ReplicaEntry(request.id, lacking.to_bytes(), is_older=is_older, is_part=True)
                self._step.answer(node, part, is_durable)
                return
        self._step.answer(node, ReplicaEntry(request.id, entry.to_bytes() if entry is not None else None), is_durable)

    def compare(self, node: str, request: DigestRead) -> None:
        """Answer which entries differ from those of another node, by their digests.

        Raises:
            ProtocolError: the rows are malformed, or a key is.
        """
        local = self._local
        different: list[object] = []
        for position, (identity, digest) in enumerate(rows_of(request.rows, _DIGEST_TYPES)):
            key = self._keys.from_peer(identity)
            entry, is_durable = local.entry(key)
            is_comparable = is_durable and not local.is_large(entry)
            held = entry.digest_bytes(key.storage_key) if is_comparable and entry is not None else b""
            if held != digest or not is_comparable:
                different.append(position)
        self._step.effects.send(node, DigestReply(request.id, different))

    def inspect(self, peer: Peer, request: InspectRequest) -> None:
        """Answer a client with this node's entry of a key."""
        try:
            key = self._keys.from_client(request.identity)
        except Overloaded:  # only old entries of the bucket are here, and are being deleted
            self._step.effects.send(peer, EntriesReply(request.id, [None]))
            return
        except CrdtkvError as error:
            self._step.effects.send(peer, ErrorReply.of(request.id, error))
            return
        entry, is_durable = self._local.read(key)
        self._step.answer(peer, EntriesReply(request.id, [inspected(key, entry)]), is_durable)

    def write_replica(self, node: str, request: WriteReplica) -> None:
        """Merge an entry, or refuse a delta whose basis this node has not seen."""
        key = self._keys.from_peer(request.identity)
        if not self._is_home(key):
            self._step.effects.send(node, Refusal(request.id, MOVED, []))
            return
        offer = offer_in(request.record)
        record = request.record if offer is None else offer.record
        if offer is not None and (code := self._attempts.refusal(key, offer)):
            self._step.effects.send(node, Refusal(request.id, code, []))
            return
        if request.basis is not None and not self._replica.has_seen(
            key.storage_key, parsed(CausalContext.from_wire, request.basis)
        ):
            self._step.stats.count("deltas_refused")
            self._step.effects.send(node, Refusal(request.id, BEHIND, []))
            return
        superseded = self._replica.receive(key, request.entry, supersede_before=request.supersede_before)
        self._stored(node, request.id, record, superseded)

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
                    superseded = self._replica.receive(key, row.entry, row.made_on, row.newest, row.supersede_before)
                    self._stored(node, row.id, record, superseded)
            except StorageError:
                raise
            except CrdtkvError as error:
                if isinstance(error, ProtocolError):
                    self._step.stats.count("junk_messages")
                self._step.effects.send(node, Refusal(row.id, error.code, list(error.fields)))

    def apply_entries(self, node: str, request: ApplyEntries) -> None:
        """Merge the entries of another data center, or adopt the results of merging them; all count, or none.

        Raises:
            ProtocolError, InsufficientStorage: an entry was not stored; those before it were.
        """
        for identity, entry, made_on, newest in rows_of(request.rows, _APPLY_TYPES):
            key = self._keys.from_peer(identity)
            if not self._is_home(key):
                self._step.effects.send(node, Refusal(request.id, MOVED, []))
                return
            self._replica.receive(key, entry, made_on, newest)
        self._written.append(request.id)

    def _is_home(self, key: PlacedKey) -> bool:
        """Return whether this node is a home replica; the requester may have begun before the ring has changed."""
        return not self._cluster.ring_version or self._cluster.is_home(key.shard)

    def _stored(self, node: str, number: int, record: bytes, superseded: bytes | None) -> None:
        self._operations.note(record)
        if superseded is None:
            self._written.append(number)
        else:
            self._step.stats.count("superseded_by_replicas")
            self._step.effects.send_when_durable(node, ReplicaSuperseded(number, superseded))

    def keep_hint(self, node: str, request: KeepHint) -> None:
        """Store an entry for an absent home replica."""
        key = self._keys.from_peer(request.identity)
        if self._cluster.ring.topology.node(request.target) is None:
            raise ProtocolError(f"a hint for {request.target!r:.80}, which is not in the ring")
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

    def read_partition(self, node: str, request: ReadPartition) -> None:
        """Answer with a page of a partition."""
        if request.partition >= self._cluster.ring.partitions:
            raise ProtocolError(f"no partition {request.partition}")
        limit = min(max(request.limit, 1), MAX_PAGE_ROWS)
        page, end = read_page(
            self._store,
            self._cluster.ring.partitions,
            request.partition,
            prefixes_in(request.prefixes),
            request.after,
            limit,
        )
        if self._cluster.closed:
            page = [row for row in page if bucket_in(row[0]) not in self._cluster.closed]
        answer = PartitionRows(request.id, [[storage_key, entry] for storage_key, entry in page], end)
        self._step.effects.send_when_durable(node, answer)

    def read_range(self, node: str, request: ReadRange) -> None:
        """Answer with a page of a key range."""
        keys = KeyRange(prefixes_in(request.prefixes), request.start, request.stop, request.reverse)
        if request.skips_at is None:
            page, end = read_range(self._cluster, self._store, keys, min(max(request.limit, 1), MAX_PAGE_ROWS))
        else:
            page, end = skip_range(self._store, keys, request.skips_at)
        answer = PartitionRows(request.id, [[storage_key, entry] for storage_key, entry in page], end)
        self._step.effects.send_when_durable(node, answer)

    def acknowledge(self, node: str) -> None:
        """Acknowledge all writes of one frame together."""
        if self._written:
            self._step.effects.send_when_durable(node, ReplicaWritten(self._written))
            self._written = []


def inspected(key: PlacedKey, stored: bytes | None) -> bytes | None:
    """Return an entry for `InspectRequest`: clients of earlier releases cannot read the stored form of `lww` fields."""
    if stored is None or key.type_tag != "map":
        return stored
    return Entry.from_bytes(stored).in_plain_form().to_bytes()
