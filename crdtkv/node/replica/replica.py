"""`Replica`: makes writes on the entries that a node stores (`stored_entries`), and merges others into them.

    prepare    mints a dot and makes a write; it stores nothing
    commit     stores a prepared write with its outbox row and its expiry rows (`mutate` does both);
               `commit_decided` stores the result of conditional writes
    receive    stores the bytes of another replica's entry, unread if it can, else by `merge`

The dot is the next counter of this node's actor *for this key*, read from the stored context, so a dot of a failed
write is never used again. Whole pages of simple entries take a shorter way (`entry_pages`).

If a message contains a dot of this node's own incarnation that the node does not know, the node has lost data (a disk
that lost a synced write, a restored copy). It then takes a new incarnation at once; it never skips a counter ahead.
"""

from random import Random
from typing import Final

from crdtkv.causality.context import EMPTY as NOTHING
from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridClock, HybridTimestamp, from_wall_ms
from crdtkv.config.model import LimitsConfig
from crdtkv.crdt.board import Board
from crdtkv.crdt.causal import Event
from crdtkv.crdt.conflicts import CONFLICTING, conflict_in
from crdtkv.crdt.cutoffs import COVER
from crdtkv.crdt.deltas import CLEAR, OF_NODES
from crdtkv.crdt.entry import Entry, check_head, may_expire
from crdtkv.crdt.intents import WITH_INTENT, with_intent
from crdtkv.crdt.map import Map
from crdtkv.crdt.plain_values import PlainValues
from crdtkv.crdt.registry import CLEARED, EXCLUSIVE, TYPES
from crdtkv.crdt.renewal import renewal_of
from crdtkv.crdt.visibility import bytes_at, seen_at
from crdtkv.errors import Overloaded, StaleReplica, Unavailable
from crdtkv.hashing import DIGEST_BYTES, digest_of
from crdtkv.ids import Actor, actor_name, parse_identity, type_in, with_own_share
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.conflicts import Conflicts
from crdtkv.node.replica.entry_cache import Held
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.node.replica.outbox import Outbox
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.node.replica.tombstones import Noted
from crdtkv.node.replica.write_actor import WriteActor
from crdtkv.node.replica.writes import (
    MadeOperation,
    Merged,
    Part,
    Write,
    WriteObserver,
    is_successor,
    may_adopt_merge,
    may_adopt_write,
)
from crdtkv.ring.token import bucket_in, identity_in
from crdtkv.storage import rows
from crdtkv.storage.store import Store

PENDING_RETRY_MS: Final = 200
#: The types in which a write with a lower timestamp can be lost.
_LAST_WRITER_WINS: Final = frozenset(("lww", "map", "board"))
#: Without a context, these operations remove all values, expired or not.
_REPLACE_ALL: Final = frozenset(("put", "delete"))


def _differs(entry: Entry, before: Entry | None) -> bool:
    """Return whether an entry differs from the one it was merged into; comparing contexts first is faster."""
    return before is None or entry.context != before.context or entry != before


class Replica:
    """Reads and changes the entries of one node."""

    def __init__(
        self,
        kernel: Kernel,
        store: Store,
        entries: StoredEntries,
        held: HeldShards,
        outbox: Outbox,
        incarnation: int,
        random: Random,
        limits: LimitsConfig,
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self.entries = entries
        self._held = held
        self._outbox = outbox
        self._random = random
        self._write_actor = WriteActor(store, kernel.cluster.node, incarnation)
        entries.members.writer = actor_name(kernel.cluster.node, incarnation)
        if store.get(rows.POWER_LOSS) == rows.IS_NEW:
            self._write_actor.power_lost(1 + random.getrandbits(32), kernel.step.now.wall_ms)
            store.put(rows.POWER_LOSS, rows.IS_RECENT)
        if store.get(rows.ALIVE_AT) is None:
            self.note_alive()
        self._collected_until = int.from_bytes(store.get(rows.COLLECTED_UNTIL) or b"", "big")
        self.clock = HybridClock(limits.clock_drift_max_s * 1000, self._collected_until)
        self.conflicts = Conflicts(kernel.step)
        self.limits = entries.limits
        self._plain = PlainValues(Entry.from_replica)
        self.observer: WriteObserver | None = None
        #: The peers that must confirm this disk before it writes a bounded counter, and whether this step wrote one.
        self.unconfirmed_by: list[str] = []
        self.has_used_rights = False
        #: Whether this disk may yet turn out to be an old copy.
        self.notes_written = False

    @property
    def actor(self) -> Actor:
        """The actor under which this node writes new keys."""
        return self._write_actor.name

    @property
    def write_actor(self) -> WriteActor:
        """The actors under which this node mints dots."""
        return self._write_actor

    @property
    def incarnation(self) -> int:
        """The incarnation of this node."""
        return self._write_actor.incarnation

    @property
    def expiry_now(self) -> HybridTimestamp:
        """The agreed time as a timestamp; values that expire by then are invisible to readers and writers.

        Timestamps from elsewhere do not move it, so no client can shorten a time to live.
        """
        return from_wall_ms(self._step.now.wall_ms)

    @property
    def hybrid_now(self) -> HybridTimestamp:
        """The latest time this node has seen."""
        return max(self.clock.last, from_wall_ms(self._step.now.wall_ms))

    def shown(self, storage_key: bytes) -> tuple[bytes | None, bool]:
        """Return the bytes that a reader sees of a key now, and whether they are durable."""
        entry, is_durable = self.entries.read(storage_key)
        return self.as_of_now(entry, storage_key), is_durable

    def as_of_now(self, encoded: bytes | None, storage_key: bytes = b"") -> bytes | None:
        """Return the bytes that a reader sees of an entry now; that is faster if it is cached under `storage_key`."""
        if encoded is None or not may_expire(encoded):
            return encoded
        cached = self.entries.cached_as(storage_key, encoded)
        return seen_at(encoded, self.expiry_now) if cached is None else bytes_at(cached, self.expiry_now)

    def mutate(
        self,
        key: PlacedKey,
        operation: str,
        arguments: list[object],
        seen: CausalContext | None,
        observed: HybridTimestamp,
        ttl_ms: int | None,
    ) -> Write:
        """Carry out a client's operation as a new dot, with its outbox row; return what other replicas must merge.

        Only a touch may have a `ttl_ms` of None (`renewal`).

        Raises:
            InvalidRequest: the operation is wrong; nothing was written.
            InsufficientRights: this node has too few rights of the bounded counter; nothing was written.
            StaleReplica: this node has not seen what the client had read; nothing was written.
            InsufficientStorage: the disk is almost full; nothing was written.
            ValueTooLarge: the entry would become too large; nothing was written.
            Overloaded: the write depends on the time, which is not confirmed yet; nothing was written.
            Unavailable: this disk may have forgotten rights that it has spent; nothing was written.
        """
        if key.type_tag in EXCLUSIVE:
            if self.unconfirmed_by:
                nodes = len(self._cluster.ring.topology.nodes)
                reason = "the node uses no bcounter rights until all its peers have confirmed its disk: start them"
                raise Unavailable.because(reason, nodes, nodes - len(self.unconfirmed_by))
            self.has_used_rights = True
        entries, storage_key = self.entries, key.storage_key
        before = entries.held(storage_key)
        stored = before.entry or entries.get(storage_key) or Entry.empty(key.type_tag)
        actor = self._write_actor.unreserved_name_for(storage_key, stored.context, self._step.now.wall_ms)
        if key.type_tag in EXCLUSIVE and self._cluster.features.rollbacks and not stored.context.highest(actor):
            actor = with_own_share(actor)
        if ttl_ms is None:
            operation, ttl_ms = self.renewal(stored, observed)
        write, merged = self.prepare(actor, stored, operation, arguments, seen, observed, ttl_ms, before)
        self.commit(key, stored, write, merged, ttl_ms)
        self.note_made(key, write.event, stored, operation, arguments, seen, ttl_ms)
        return write

    def renewal(self, stored: Entry, observed: HybridTimestamp) -> tuple[str, int]:
        """Return the operation and the time to live for a touch of `stored` that names none (`crdt.renewal`)."""
        return renewal_of(stored, self.expiry_now, max(self.clock.last, observed))

    def commit(
        self, key: PlacedKey, base: Entry | None, write: Write, result: Entry, ttl_ms: int, is_stale: bool = False
    ) -> None:
        """Store the `result` of a write that was prepared on `base`; merge the write if that `is_stale` by now.

        Raises:
            InsufficientStorage: the disk is almost full; the entry was not written.
        """
        entries = self.entries
        if ttl_ms:
            entries.windows.writing(key.storage_key, base, write, ttl_ms)
        if is_stale:
            self.merge(key, write.entry if write.part is None else write.delta)
        else:
            entries.put(key, result, write.delta)
        if ttl_ms:
            entries.expiring.written(key.storage_key, result, write.event.dot, ttl_ms)
        self.send_elsewhere(key, None if base is None or write.part is None else base.context)

    def commit_decided(self, key: PlacedKey, base: Entry | None, decided: Entry) -> bool:
        """Store an entry that was decided on `base`, unless that is stale by now; return whether it was stored.

        Raises:
            InsufficientStorage: the disk is almost full; the entry was not written.
        """
        is_current = self.entries.get(key.storage_key) is base
        if is_current:
            self.entries.put(key, decided, None)  # it has no other new dots than ranks, so it is the merge
        return is_current

    def note_made(
        self,
        key: PlacedKey,
        event: Event,
        stored: Entry,
        operation: str,
        arguments: list[object],
        seen: CausalContext | None,
        ttl_ms: int,
    ) -> None:
        """Note an operation, and report it to the observer, if there is one."""
        if self.notes_written and operation not in OF_NODES:
            self.note_written(key)
        if self.observer is not None:
            made = MadeOperation(event, self.expiry_now, stored, operation, arguments, seen, ttl_ms)
            self.observer.made(key, made)

    def prepare(
        self,
        actor: Actor,
        stored: Entry,
        operation: str,
        arguments: list[object],
        seen: CausalContext | None,
        observed: HybridTimestamp,
        ttl_ms: int,
        before: Held | None = None,
    ) -> tuple[Write, Entry]:
        """Make the write of an operation of `actor` on `stored`; return it, and the entry to be stored.

        `before` is how this node holds `stored`, if other home replicas may hold it, too, and adopt the result.

        Raises:
            InvalidRequest, InsufficientRights, Overloaded, StaleReplica, ValueTooLarge: as `mutate` does.
        """
        self.check_time(stored, ttl_ms)
        if (seen is not None or operation not in _REPLACE_ALL) and (refusal := self.refusal_on_trial(stored)):
            raise refusal
        if seen is not None and not stored.context.descends(seen):
            raise StaleReplica("no reachable replica has seen this context: read the key again")
        event, now = self.event(actor, stored, observed, operation == "touch"), self.expiry_now
        expires_at = now + from_wall_ms(ttl_ms) if ttl_ms else None
        delta = stored.delta(operation, arguments, event, seen, expires_at, now)
        if operation in WITH_INTENT and self._cluster.features.intents:
            delta = with_intent(delta, stored, operation, arguments, event.dot)
        is_partial = stored.state.has_partial_deltas
        # A complete delta without a context of its client has seen everything in the entry before: it is the result.
        merged = delta if seen is None and not is_partial else stored.merge(delta)
        self.limits.check(merged, stored, operation, arguments)
        part = None
        if is_partial and self.limits.is_large(merged):
            part = Part(delta.to_bytes(), stored.context.to_wire())
        # The whole of a small entry also repairs receivers that have missed earlier writes.
        entry = merged if is_partial else delta
        base_digest = b""
        if (
            before is not None
            and entry is merged
            and may_adopt_write(before, merged, self.limits.small_bytes(merged.type_tag), seen, event.timestamp)
        ):
            base_digest = before.digest.to_bytes(DIGEST_BYTES, "big")
        return Write(entry, event, delta, part, base_digest), merged

    def check_time(self, stored: Entry, ttl_ms: int) -> None:
        """Check that this node's time may decide what an operation does.

        Raises:
            Overloaded: something expires or is ordered by timestamps, and the time is not confirmed.
        """
        if self._step.time.is_pending and (
            ttl_ms or stored.type_tag in _LAST_WRITER_WINS or stored.own_expiries or stored.cutoffs
        ):
            raise Overloaded("the node is waiting for another one to confirm its clock: retry", PENDING_RETRY_MS)

    def refusal_on_trial(self, stored: Entry) -> Overloaded | None:
        """Return the error for a write that would remove what has expired only by a jump that is on trial."""
        if on_trial_ms := self._step.time.on_trial_ms:
            now = self.expiry_now
            if stored.expired(now) != stored.expired(now - from_wall_ms(on_trial_ms)):
                return Overloaded("the clock has just jumped past an expiry of this key: retry", PENDING_RETRY_MS)
        return None

    def has_seen(self, storage_key: bytes, context: CausalContext) -> bool:
        """Return whether the stored entry of a key has seen all of a context."""
        stored = self.entries.get(storage_key)
        return not context if stored is None else stored.context.descends(context)

    def merge(
        self, key: PlacedKey, incoming: Entry, supersede_before: HybridTimestamp = 0, reports: bool = False
    ) -> bytes | None:
        """Merge an entry from elsewhere; return the stored bytes if older versions were superseded, else None.

        If it `reports`, this node reports a conflict although it may not be the first home replica.

        Raises:
            InsufficientStorage: the disk is almost full; nothing was written.
        """
        if supersede_before and self.observer is not None:
            self.observer.superseding(key, supersede_before)
        before = self.entries.get(key.storage_key)
        if before is None and self._was_dropped(key.storage_key, incoming):
            return None
        known = before.context if before is not None else NOTHING
        if self._write_actor.is_sole() and (lead := self._write_actor.lead_of(incoming.context)):
            # The backup of another copy is being restored. As a learner, this node would have nobody to learn from.
            self._write_actor.power_lost(lead + 1 + self._random.getrandbits(32), self._step.now.wall_ms)
        if self._write_actor.has_lost(key.storage_key, known, incoming.context, key.type_tag in EXCLUSIVE):
            self.renew_incarnation(
                f"{parse_identity(key.identity)!r} holds a write of {self.actor} that this node does not know"
            )
        if self._write_actor.brings_back(known, incoming.context):
            self.send_elsewhere(key)  # the row in the outbox is lost, too
        self.clock.observe(incoming.state.newest(), self._step.now.wall_ms)
        merged = before.merge(incoming) if before is not None else incoming
        trimmed = None
        has_older = supersede_before > 0 and merged.state.without_older(supersede_before) is not None
        if has_older and not _is_replaced(incoming, known, merged):
            actor = self._write_actor.unreserved_name_for(key.storage_key, merged.context, self._step.now.wall_ms)
            dot = Dot(actor, merged.context.highest(actor) + 1)
            trimmed = merged.without_older(supersede_before, Event(dot, supersede_before))
        result = trimmed or merged
        if result is not before and _differs(result, before) and result.context:
            is_change = result is merged and _brings_only_new(incoming, known)
            self.entries.put(key, result, incoming if is_change else None)
            # A call that began under an earlier ring may end after this node has cleaned the shard up.
            self._held.received(self._cluster.shards.shard_of(key.storage_key))
            if before is not None and not supersede_before and key.type_tag in CONFLICTING:
                self._look_for_conflict(key, before, incoming, result, reports)
            if result.needs_cover(self.expiry_now) and self._cluster.may.cover:
                self.mutate(key, COVER, [], None, 0, 0)
        if trimmed is None:
            return None
        # Dropping older versions is an operation of this replica, with its own dot: send it to other data centers.
        self.send_elsewhere(key)
        if self.observer is not None:
            self.observer.superseded(key, supersede_before, dot, trimmed.context)
        return trimmed.to_bytes()

    def _look_for_conflict(self, key: PlacedKey, before: Entry, incoming: Entry, after: Entry, reports: bool) -> None:
        conflict = conflict_in(before, incoming, after, is_from_elsewhere=reports)
        if conflict is not None and (reports or self._cluster.is_first_alive(key.shard)):
            self.conflicts.found(key, conflict)

    def _was_dropped(self, storage_key: bytes, incoming: Entry) -> bool:
        """Return whether an entry is the tombstone that was collected here a short time ago."""
        if incoming.expires_at is None:
            return False
        return self.entries.tombstones.was_dropped(incoming.digest_bytes(storage_key), self._step.now.monotonic_s)

    def receive_from_elsewhere(self, key: PlacedKey, incoming: Entry, plain_at: HybridTimestamp = 0) -> Merged | None:
        """Store an entry of another data center; return what the other replicas here must merge or may adopt.

        Return None if it was stored unread: a plain value with the timestamp `plain_at`, of a key that is new here.

        Raises:
            InsufficientStorage: the disk is almost full; nothing was written.
        """
        if plain_at and self._store_new(key, incoming.to_bytes(), plain_at):
            return None
        held, before = self.entries.held(key.storage_key), self.entries.get(key.storage_key)
        small_bytes, topology = self.limits.small_bytes(key.type_tag), self._cluster.ring.topology
        if plain_at and is_successor(held, incoming, small_bytes, topology):
            # A merge would store it as it is and find no conflict, after parsing both values.
            self.clock.observe(plain_at, self._step.now.wall_ms)
            self.entries.put_lasting(key, held, incoming.to_bytes())
            return Merged(incoming, held.digest.to_bytes(DIGEST_BYTES, "big"))
        self.merge(key, incoming, reports=True)
        after = self.entries.get(key.storage_key)
        if after is None or after is before or not may_adopt_merge(held, after, small_bytes, incoming, topology):
            return Merged(incoming, b"")
        return Merged(after, held.digest.to_bytes(DIGEST_BYTES, "big"))

    def receive(
        self,
        key: PlacedKey,
        encoded: bytes,
        base_digest: bytes = b"",
        newest: HybridTimestamp = 0,
        supersede_before: HybridTimestamp = 0,
    ) -> bytes | None:
        """Store the bytes of another replica's entry, with as little work as they need; return what `merge` does.

        `base_digest` is as in `Write`, and `newest` is then the highest timestamp in the entry.

        Raises:
            ProtocolError: it is not an entry, or of another type.
            InsufficientStorage: the disk is almost full; nothing was written.
        """
        if base_digest and self._adopt(key, encoded, base_digest, newest):
            return None
        if not supersede_before and (self._store_new(key, encoded) or not self._is_news(key, encoded)):
            return None
        return self.merge(key, Entry.from_replica(encoded, key.type_tag), supersede_before)

    def _adopt(self, key: PlacedKey, encoded: bytes, base_digest: bytes, newest: HybridTimestamp) -> bool:
        """Store the result of another replica's write if the entry before it is stored here; else return False.

        The result of a merge would be the same: merging into the entry before the write gives the entry after it.

        Raises:
            ProtocolError: the bytes do not begin like an entry of this type.
            InsufficientStorage: the disk is almost full; nothing was written.
        """
        before, whole_bytes = self.entries.held(key.storage_key), self.limits.small_bytes(key.type_tag)
        if before.digest.to_bytes(DIGEST_BYTES, "big") != base_digest:
            return False
        if before.size > whole_bytes or len(encoded) > whole_bytes or key.type_tag not in TYPES:
            return False
        check_head(encoded, key.type_tag)
        self.clock.observe(newest, self._step.now.wall_ms)
        self.entries.put_lasting(key, before, encoded)
        return True

    def _store_new(self, key: PlacedKey, encoded: bytes, plain_at: HybridTimestamp = 0) -> bool:
        """Store an entry of another replica as it is, if this node has none of the key; else return False.

        A merge would do the same and cost several times as much. Return False also if it would do more: a tombstone, or
        an entry that expires, has a note, and a dot of this node may be evidence that it has lost data.
        `plain_at` is the timestamp of a plain value that the caller has checked (`crdt.plain_values`).

        Raises:
            ProtocolError: it is not an entry, or of another type.
            InsufficientStorage: the disk is almost full; nothing was written.
        """
        before = self.entries.held(key.storage_key)
        if (
            before.size
            or len(encoded) > self.limits.small_bytes(key.type_tag)
            or self._write_actor.is_named_in(encoded)
        ):
            return False
        newest = plain_at or self._plain.timestamp(encoded, key.type_tag)
        if not newest:
            if key.type_tag not in TYPES or may_expire(encoded):
                return False
            entry = Entry.from_replica(encoded, key.type_tag)
            if entry.expires_at is not None:
                return False
            newest = entry.state.newest()
        self.clock.observe(newest, self._step.now.wall_ms)
        self.entries.put_lasting(key, before, encoded)
        return True

    def _is_news(self, key: PlacedKey, encoded: bytes) -> bool:
        """Return whether an entry may hold anything that is not stored here; cheaper than a merge for a large one.

        Raises:
            ProtocolError: a large entry is malformed, or of another type.
        """
        stored = self.entries.get(key.storage_key) if len(encoded) > self.limits.whole_entry_bytes else None
        if stored is None:
            return True
        context = Entry.unchecked(encoded, key.type_tag).context
        if stored.context == context:
            return stored.size != len(encoded) or stored.to_bytes() != encoded
        return not stored.context.descends(context)

    def send_elsewhere(self, key: PlacedKey, basis: CausalContext | None = None) -> None:
        """Put a key into the outbox, in the same commit as its write; one that is a delta has a `basis`."""
        self._outbox.record(key.storage_key, self._step.now.monotonic_s, basis)

    def note_written(self, key: PlacedKey) -> None:
        """Protect a client's write from `tombstone_gc.discarding`, in the store's current batch."""
        if self.notes_written:
            self._store.put(rows.written_row(key.storage_key), self._step.now.wall_ms.to_bytes(8, "big"))

    def note_unsent(self) -> None:
        """Note that a change is acknowledged, or may be, although it is in no outbox."""
        self._outbox.missed()

    def event(self, actor: Actor, stored: Entry, observed: HybridTimestamp, is_touch: bool = False) -> Event:
        """Mint the dot and timestamp of a new operation of `actor` on `stored`."""
        wall_ms = self._step.now.wall_ms
        if observed and self.clock.is_ahead(observed, wall_ms):
            self._step.stats.count("clock_ahead")
            observed = 0  # a client's timestamp from the far future is ignored
        state = stored.state
        newest = state.newest_or_up_to(self.hybrid_now) if isinstance(state, (Board, Map)) else state.newest()
        # The timestamp right after a touch belongs to the removal of its expired value, which a renewal must beat.
        newest += is_touch
        timestamp = self.clock.tick(wall_ms, above=observed if observed > newest else newest)
        keeps_losers = stored.type_tag == "map" and self._cluster.features.dotted_fields
        return Event(Dot(actor, stored.context.highest(actor) + 1), timestamp, keeps_losers)

    def renew_incarnation(self, reason: str) -> None:
        """Take a new incarnation, because this node has lost data."""
        incarnation = self._random.getrandbits(64)
        self._write_actor.begin(incarnation)
        self.entries.members.writer = self.actor
        self._store.put(rows.IDENTITY, incarnation.to_bytes(8, "big"))
        self._step.effects.new_incarnation = incarnation
        self._step.effects.notes.append(f"new incarnation {self.actor}: {reason}")
        self._step.stats.count("incarnations_renewed")

    def renew_actor(self) -> None:
        """Write new keys under a new actor from now on, so that entries with dots of the old one may be dropped."""
        self._write_actor.renew(self._step.now.wall_ms)
        self._step.effects.notes.append(f"writes new keys as {self.actor} from now on")
        self._step.stats.count("actors_renewed")

    def stay_above(self, timestamp: HybridTimestamp) -> None:
        """Assign no timestamp at or below this one from now on, also after a restart; it must not be in the future."""
        if timestamp > self._collected_until:
            self._collected_until = timestamp
            self._store.put(rows.COLLECTED_UNTIL, timestamp.to_bytes(8, "big"))
            self.clock.pass_by(timestamp)

    def clear(self, key: PlacedKey) -> Entry | None:
        """Remove the cutoffs of a tombstone, or else its traces of operations that win; return the result, if any.

        Without traces, or if they stay in any case (as those of a counter, which win against nothing), it does nothing.

        Raises:
            InsufficientStorage, Overloaded: as `mutate` does.
            InvalidRequest: the clock was set back to before the expiry.
        """
        stored = self.entries.get(key.storage_key)
        if stored is not None and stored.cutoffs:
            return self.mutate(key, CLEAR, [], None, 0, 0).entry
        if stored is None or key.type_tag not in CLEARED or stored.at(self.expiry_now).state.is_blank:
            return None
        actor = self._write_actor.name_for(key.storage_key, stored.context)
        _, after = self.prepare(actor, stored, "delete", [], None, 0, 0)
        if not after.state.is_blank:
            return None
        return self.mutate(key, "delete", [], None, 0, 0).entry

    def note_alive(self) -> None:
        """Store the current wall time: a copy of this disk then shows its age (`tombstone_gc.old_copy`)."""
        self._store.put(rows.ALIVE_AT, self._step.now.wall_ms.to_bytes(8, "big"))

    def drop(self, storage_key: bytes, noted: Noted) -> None:
        """Drop a tombstone to which all nodes have consented: entry, note, and its share of the Merkle tree."""
        assert noted.over_ms < self._step.now.wall_ms, "an entry that a reader may see is no tombstone"
        if self.observer is not None:
            self.observer.dropping(storage_key)
        self._drop(storage_key, noted.digest)
        self.entries.tombstones.drop(storage_key, noted, self._step.now.monotonic_s)
        self._step.stats.count("tombstones_collected")

    def release(self, storage_key: bytes, digest: bytes) -> bool:
        """Drop an entry that the home replicas hold, because this node is none of them any more.

        Return False, and keep it, if it has another digest by now.
        """
        encoded = self.entries.encoded(storage_key)
        if encoded is None:
            return True
        if self.unconfirmed_by and type_in(identity_in(storage_key)) in EXCLUSIVE:
            return False  # its rights may not be given away yet
        if digest_of(storage_key, encoded) != digest:
            return False
        if self.observer is not None:
            self.observer.cleaning(storage_key)
        self._drop(storage_key, digest)
        if bucket_in(storage_key) not in self._cluster.closed:  # a purge has sent it nowhere
            self.entries.tombstones.eras.departed(storage_key)
        self.entries.tombstones.forget(storage_key)
        self._step.stats.count("entries_released")
        return True

    def _drop(self, storage_key: bytes, digest: bytes) -> None:
        """Drop an entry, and with it the key's dot counters: new keys need an actor that has none of them."""
        shard = self._cluster.shards.shard_of(storage_key)
        encoded = self.entries.drop(shard, storage_key, int.from_bytes(digest, "big"))
        named = [name for name in self._write_actor.forms if name.encode() in encoded]
        if named and any(map(Entry.from_bytes(encoded).context.highest, named)):
            self.renew_actor()
        self._write_actor.dropped(storage_key)


def _is_replaced(incoming: Entry, known: CausalContext, merged: Entry) -> bool:
    """Return whether a write that has seen `incoming` may have replaced it; that one is later, whatever clocks say."""
    return known.descends(incoming.context) and set(incoming.state.dots()).isdisjoint(merged.state.dots())


def _brings_only_new(incoming: Entry, known: CausalContext) -> bool:
    """Return whether no dot of an entry was seen before; one that was may have been removed since, and is no change."""
    return not any(dot in known for dot in incoming.state.dots())
