"""`ReplicaReads`: answers requests for this node's own entries and hints."""

from typing import Final

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.entry import Entry, parsed
from crdtkv.errors import CrdtkvError, Overloaded, ProtocolError
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey, prefixes_in
from crdtkv.node.read.pages import read_page, read_range, skip_range
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.ring.token import bucket_in
from crdtkv.storage.store import Store
from crdtkv.wire.client_messages import EntriesReply, ErrorReply, InspectRequest
from crdtkv.wire.flat_rows import rows_of
from crdtkv.wire.key_range import MAX_PAGE_ROWS, KeyRange
from crdtkv.wire.node_messages import (
    DigestRead,
    DigestReply,
    PartitionRows,
    ReadPartition,
    ReadRange,
    ReadReplica,
    ReplicaEntry,
)

#: The types of the columns of `DigestRead`.
_DIGEST_TYPES: Final = (bytes, bytes)


class ReplicaReads:
    """The reads of other nodes, and the inspection requests of clients."""

    def __init__(self, kernel: Kernel, local: LocalCopy, store: Store, entries: StoredEntries, keys: KeyCheck) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._local = local
        self._store = store
        self._entries = entries
        self._keys = keys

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
        self._keys.check_filled(keys.prefixes[0])
        if request.skips_at is None:
            limit = min(max(request.limit, 1), MAX_PAGE_ROWS)
            page, end = read_range(self._cluster, self._store, self._entries, keys, limit)
        else:
            page, end = skip_range(self._store, self._entries.index, keys, request.skips_at)
        answer = PartitionRows(request.id, [[storage_key, entry] for storage_key, entry in page], end)
        self._step.effects.send_when_durable(node, answer)


def inspected(key: PlacedKey, stored: bytes | None) -> bytes | None:
    """Return an entry for `InspectRequest`: clients of earlier releases cannot read the stored form of `lww` fields."""
    if stored is None or key.type_tag != "map":
        return stored
    return Entry.from_bytes(stored).in_plain_form().to_bytes()
