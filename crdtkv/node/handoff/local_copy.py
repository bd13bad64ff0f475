"""`LocalCopy`: what this node holds of a key, as a home replica or as a fallback replica.

A fallback replica takes entries for an absent home replica and answers reads from its hints (`hints`). If no home
replica of a key is alive, it even makes the write, as the *fallback coordinator*, under a separate actor. Dots are
counted per key, and a fallback replica drops its entry of a key when the hint is delivered. An actor is abandoned once
any of its entries is dropped, and at the end of the process, so that no dot is used twice.
"""

from collections.abc import Sequence
from random import Random

from crdtkv.causality.context import CausalContext
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.renewals import write_drops_renewable
from crdtkv.ids import actor_name
from crdtkv.node.handoff.hints import Hint, Hints
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.responsible import Responsible
from crdtkv.node.replica.entry_limits import only_removes
from crdtkv.node.replica.recent_deltas import Change
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.reserve import disk_is_full
from crdtkv.node.replica.writes import Write


class LocalCopy:
    """The entries and hints of one node, by key."""

    def __init__(self, kernel: Kernel, replica: Replica, hints: Hints, random: Random) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._hints = hints
        self._random = random
        self._fallback_actor: str | None = None

    def read(self, key: PlacedKey) -> tuple[bytes | None, bool]:
        """Return the bytes that this node holds of a key, None if none, and whether they are durable."""
        entry, is_durable = self.entry(key)
        return entry.to_bytes() if entry is not None else None, is_durable

    def entry(self, key: PlacedKey) -> tuple[Entry | None, bool]:
        """Return the entry that this node holds of a key, None if none, and whether it is durable."""
        if self._cluster.is_home(key.shard):
            return self._replica.entries.get(key.storage_key), self._replica.entries.commits.is_durable(key.storage_key)
        return self._hints.held(key.storage_key), not self._replica.entries.commits.has_undurable

    def lacking(self, key: PlacedKey, seen: CausalContext) -> Entry | None:
        """Return the part of this node's entry that a replica that has seen `seen` lacks; None if that is unknown.

        A fallback replica always returns None.
        """
        if not self._cluster.is_home(key.shard):
            return None
        return self._replica.entries.lacking(key.storage_key, seen)

    def changed_lately(self, key: PlacedKey, last: int) -> Change | None:
        """Return the `last` changes of this home replica's large entry as one; None if they are unknown."""
        return self._replica.entries.recent.all_of(key.storage_key, last)

    def is_large(self, entry: Entry | None) -> bool:
        """Return whether an entry is so large that only differences of it are sent."""
        return self._replica.limits.is_large(entry)

    def has_seen(self, key: PlacedKey, context: CausalContext) -> bool:
        """Return whether the stored entry of a home replica has seen all of a context."""
        return self._replica.has_seen(key.storage_key, context)

    def state_now(self, key: PlacedKey, unstored: Entry | None = None) -> CausalState:
        """Return the state of a key that a reader would see now: of `unstored`, or else of this node's entry."""
        entry = unstored or self.entry(key)[0]
        assert entry is not None
        return entry.state_at(self._replica.expiry_now)

    def write_drops_renewable(self, key: PlacedKey) -> bool:
        """Return whether a write would remove expired contents that another replica may have renewed."""
        entry = self.entry(key)[0]
        lifts = self._cluster.lifts(key.storage_key)
        return entry is not None and write_drops_renewable(entry, self._replica.expiry_now, lifts)

    def check_arguments(self, operation: str, arguments: list[object]) -> None:
        """Check the size of an operation's arguments.

        Raises:
            ValueTooLarge: it exceeds the limit of an entry.
        """
        self._replica.limits.check_arguments(operation, arguments)

    def check_disk_space(self, operation: str, arguments: list[object]) -> None:
        """Check that the disk has space for a client's operation.

        Raises:
            InsufficientStorage: it is almost full.
        """
        entries = self._replica.entries
        if not entries.has_disk_space and not (entries.takes_removals and only_removes(operation, arguments)):
            raise disk_is_full()

    def merge_read(self, key: PlacedKey, encoded: bytes | None, responsibles: Sequence[Responsible]) -> None:
        """Merge the result of a quorum read into this node's entry or hints.

        Raises:
            ProtocolError, InsufficientStorage, Overloaded: it was not merged.
        """
        if encoded is not None and encoded != self.read(key)[0]:
            self.merge_local(key, Entry.from_replica(encoded, key.type_tag), responsibles, is_needed=True)

    def add_hint_ref(self, key: PlacedKey, target: str) -> None:
        """Store a hint by reference: an absent home replica lacks this node's entry of a key."""
        self._step.stats.count("hints_kept")
        if not self._hints.add_ref(key.storage_key, target, self._step.now.monotonic_s):
            self._step.stats.count("hints_dropped")

    def store_hint(
        self, key: PlacedKey, targets: Sequence[str], entry: Entry, is_unsent: bool, is_bounded: bool = True
    ) -> None:
        """Store an entry for absent home replicas: for all of them or none; `is_bounded` as in `Hints.store`.

        Raises:
            InsufficientStorage, Overloaded: it was not stored.
        """
        entries = self._replica.entries
        if not entries.has_disk_space:
            entries.reserve.check(key.storage_key, None, entry)
        entries.check_open(key)
        if self._hints.has(key.storage_key):
            entries.remnants.are_new = True
        self._hints.store(key.storage_key, targets, entry, is_unsent, self._step.now.monotonic_s, is_bounded)
        self._step.stats.count("hints_kept")

    def accept_hint(self, key: PlacedKey, target: str, entry: Entry, is_unsent: bool) -> None:
        """Store an entry for a home replica: this one, or an absent one.

        Raises:
            InsufficientStorage, Overloaded: it was not stored.
        """
        if not self._cluster.is_home(key.shard):
            self.store_hint(key, [target], entry, is_unsent)
            return
        self._replica.merge(key, entry)
        if is_unsent:
            self._replica.send_elsewhere(key)
        if target != self._cluster.node:
            self.add_hint_ref(key, target)

    def keep_for(self, key: PlacedKey, homes: Sequence[str], entry: Entry, is_unsent: bool) -> None:
        """Store the entry of a hint for all home replicas, whatever room there is for hints: the hint has some already.

        Raises:
            InsufficientStorage: the disk is almost full; nothing was stored.
        """
        if self._cluster.is_home(key.shard):
            for target in homes:
                self.accept_hint(key, target, entry, is_unsent)
        else:
            self.store_hint(key, homes, entry, is_unsent, is_bounded=False)

    def send_elsewhere(self, key: PlacedKey) -> None:
        """Put a key into the outbox of this home replica; the hints of a fallback replica say that they are unsent."""
        if self._cluster.is_home(key.shard):
            self._replica.send_elsewhere(key)

    def merge_local(
        self, key: PlacedKey, entry: Entry, responsibles: Sequence[Responsible], is_needed: bool = False
    ) -> None:
        """Merge an entry into this node's entry, or into its hints if it is a fallback replica.

        One that `is_needed` may use the `Reserve`.

        Raises:
            InsufficientStorage, Overloaded: it was not merged.
        """
        for responsible in responsibles:
            if responsible.node == self._cluster.node:
                with self._replica.entries.reserve.needed(is_needed):
                    if responsible.is_home:
                        self._replica.merge(key, entry)
                    else:
                        self.store_hint(key, responsible.targets, entry, is_unsent=True)

    def mutate(
        self,
        key: PlacedKey,
        responsible: Responsible,
        operation: str,
        arguments: list[object],
        seen: CausalContext | None,
        observed: HybridTimestamp,
        ttl_ms: int | None,
    ) -> Write:
        """Carry out a client's operation at this responsible replica; return what the other replicas must merge.

        A fallback replica stores its write as a hint for each absent home replica.

        Raises:
            InvalidRequest, InsufficientRights, StaleReplica, InsufficientStorage, Overloaded, ValueTooLarge: nothing
                was written.
        """
        if responsible.is_home:
            return self._replica.mutate(key, operation, arguments, seen, observed, ttl_ms)
        if self._fallback_actor is None:
            self._fallback_actor = actor_name(self._cluster.node, self._random.getrandbits(64))
        stored = self._hints.held(key.storage_key) or Entry.empty(key.type_tag)
        if ttl_ms is None:
            operation, ttl_ms = self._replica.renewal(stored, observed)
        write, merged = self._replica.prepare(
            self._fallback_actor, stored, operation, arguments, seen, observed, ttl_ms
        )
        self.store_hint(key, responsible.targets, merged, is_unsent=True)
        self._step.stats.count("fallback_writes")
        self._replica.note_made(key, write.event, stored, operation, arguments, seen, ttl_ms)
        return write

    def hint_delivered(self, hint: Hint) -> None:
        """Note that a hint was delivered: if it held writes of the fallback actor, abandon that actor."""
        if hint.is_unsent:
            self._fallback_actor = None
