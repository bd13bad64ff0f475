"""`Applier`: stores entries of another data center at a majority of their home replicas here.

Entries arrive in messages of a stream (`geo_replication.inbox`), in exchanges (`geo_replication.anti_entropy`)
and in writes that wait for this data center (`remote_service`). This node merges those of which it is a home replica,
and sends the results to the other home replicas, all in one message. A plain value (`crdt.plain_values`) is stored and
sent on as it is if its key is new here or it has seen the stored entry, so most values are not parsed at all.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.entry import Entry, parsed
from crdtkv.crdt.plain_values import PlainValues
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError, InsufficientStorage, InvalidRequest
from crdtkv.features import NEEDS_CLUSTER_VERSION, version_with
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.quorum_calls.replicating import AppliedEntry
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import bucket_in

APPLY_TIMEOUT_S = 5.0


class ArrivedEntry(NamedTuple):
    """An entry of another data center; `is_part` if it is a part whose basis this node, a home replica, has seen.

    `plain_at` is its timestamp if it is known to be a plain value, else 0. A delta from a stream has its `basis`,
    which nobody has checked yet.
    """

    key: PlacedKey
    entry: Entry
    is_part: bool = False
    plain_at: HybridTimestamp = 0
    basis: CausalContext | None = None

    @property
    def newest(self) -> HybridTimestamp:
        """The highest timestamp in the entry."""
        return self.plain_at or self.entry.state.newest()


class Applier:
    """The entries that one node applies."""

    def __init__(self, kernel: Kernel, replica: Replica, quorum_calls: QuorumCalls) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._quorum_calls = quorum_calls
        self._plain = PlainValues(Entry.from_peer)

    def checked(self, key: PlacedKey, encoded: bytes, is_part: bool = False) -> ArrivedEntry:
        """Check the bytes of an entry that enters this data center.

        Raises:
            ProtocolError: it is not an entry, of another type, or not in canonical form.
        """
        plain_at, context = self._plain.timestamp_and_context(encoded, key.type_tag)
        entry = Entry.lasting(encoded, key.type_tag, context) if plain_at else Entry.from_peer(encoded, key.type_tag)
        return ArrivedEntry(key, entry, is_part, plain_at)

    def checked_delta(self, key: PlacedKey, encoded: bytes, basis: bytes) -> ArrivedEntry:
        """As `checked`, for a delta and its encoded basis."""
        context = parsed(CausalContext.from_wire, cbor.decode(basis))
        return ArrivedEntry(key, Entry.from_peer(encoded, key.type_tag), basis=context)

    def note_restored(self, entries: int) -> None:
        """Count entries of a backup, which pass no outbox."""
        self._step.stats.count("entries_restored", entries)
        self._replica.note_unsent()

    def check_restorable(self, entry: Entry) -> None:
        """Check an entry of a backup, which may be of a cluster at a later version.

        Raises:
            InvalidRequest: some nodes of this cluster may be unable to read it.
        """
        version = self._cluster.ring.topology.cluster_version
        if self._cluster.features.kept_expiry or not entry.has_newer_form:
            return
        is_kept = entry.type_tag in REPLACED_WHOLE and any(one.is_inherited for one in entry.cutoffs.values())
        needed = version_with("kept_expiry") if is_kept else NEEDS_CLUSTER_VERSION[SET_EXPIRY]
        if version < needed:
            what = "a key with an expiry" if entry.cutoffs else "a map with these lww fields"
            raise InvalidRequest(f"{what} needs cluster version {needed}: run `crdtkv upgrade` first")

    def apply(
        self,
        homes: Replicas,
        entries: Sequence[ArrivedEntry],
        then: Callable[[], None],
        failed: Callable[[CrdtkvError], None],
        is_for_all: bool = False,
        deadline_s: float | None = None,
        stored: Sequence[tuple[PlacedKey, bytes]] = (),
    ) -> None:
        """Store entries that have the same home replicas; call `then` when a majority has every one.

        With `is_for_all`, all replicas must have them. What `then` sends must wait until this node's own commit is
        durable. `stored` are further entries, which this node has already.
        """
        merged, refusal = self._merged_all(homes, entries)
        if refusal is not None:
            failed(refusal)
            return
        merged += [AppliedEntry(key, encoded, b"", 0) for key, encoded in stored]
        until_s = self._step.now.monotonic_s + APPLY_TIMEOUT_S if deadline_s is None else deadline_s
        self._quorum_calls.apply(merged, homes, until_s, then, failed, is_for_all)

    def deliver(
        self,
        homes: Replicas,
        entries: Sequence[ArrivedEntry],
        then: Callable[[], None],
        failed: Callable[[CrdtkvError], None],
        declined: Callable[[], None],
    ) -> None:
        """As `apply`, for whole entries and any majority, also one without this node.

        If full disks prevent that, `declined` is called. They have still taken the removals.
        """
        merged, refusal = self._merged_all(homes, entries)
        if refusal is not None:
            is_closed = any(bucket_in(one.key.storage_key) in self._cluster.closed for one in entries)
            if is_closed or not self._replica.entries.takes_removals:  # not even the hints of the call would fit
                failed(refusal)
                return
        until_s = self._step.now.monotonic_s + APPLY_TIMEOUT_S
        self._quorum_calls.apply(
            merged, homes, until_s, then, failed, declined=declined, is_full_here=refusal is not None
        )

    def deliver_delta(
        self,
        homes: Replicas,
        delta: ArrivedEntry,
        then: Callable[[], None],
        failed: Callable[[CrdtkvError], None],
        declined: Callable[[], None],
    ) -> None:
        """Store a delta at the replicas that have seen its basis; call `declined` if too few have, or have space."""
        key, basis = delta.key, delta.basis
        assert basis is not None
        is_held = self._cluster.node in homes.nodes and self._replica.has_seen(key.storage_key, basis)
        try:
            self._replica.entries.check_open(key)
            if is_held:
                self._replica.merge(key, delta.entry, reports=True)
        except InsufficientStorage:
            declined()
            return
        call = self._quorum_calls.delta_call(homes, then, failed)
        call.declined = declined
        call.start_delta(key, delta.entry.to_bytes(), basis, is_held, self._step.now.monotonic_s + APPLY_TIMEOUT_S)

    def _merged_all(
        self, homes: Replicas, entries: Sequence[ArrivedEntry]
    ) -> tuple[list[AppliedEntry], InsufficientStorage | None]:
        """Merge all entries that this node accepts; return what the others must store, and why any was refused."""
        is_home = self._cluster.node in homes.nodes
        merged: list[AppliedEntry] = []
        refusal: InsufficientStorage | None = None
        for arrived in entries:
            try:
                merged.append(self._merged(arrived, is_home))
            except InsufficientStorage as error:
                refusal = error
                merged.append(self._merged(arrived, False))
        return merged, refusal

    def _merged(self, arrived: ArrivedEntry, is_home: bool) -> AppliedEntry:
        """Merge an entry here, if this node is a home replica; return what the others must store."""
        key, entry, is_part, plain_at, _ = arrived
        merged = self._replica.receive_from_elsewhere(key, entry, plain_at) if is_home else None
        if merged is None:
            return AppliedEntry(key, entry.to_bytes(), b"", 0)
        result, base_digest = merged
        if is_part and not base_digest:
            # The other replicas may not have seen the basis.
            result = self._replica.entries.get(key.storage_key) or result
        newest = arrived.newest if result is entry else result.state.newest()
        return AppliedEntry(key, result.to_bytes(), base_digest, newest)
