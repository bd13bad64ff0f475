"""`Entry`: the stored form of a key, and the only merge of stored state.

An entry is type tag, state, causal context and expiries, encoded as one canonical CBOR array (`FORMAT` first), so that
equal entries are equal bytes. Client writes, quorum reads, read repair and geo replication all end in `merge`.

Entries keep the bytes they were parsed from, and parse their parts on first use: on the common paths (nothing is stored
yet; the new entry has seen all of the stored one) the received bytes are stored as they are, nothing is encoded, and
only the context of the stored entry is parsed.

The effects of single operations expire: an expiry belongs to a dot of the state, and is removed with it. So a write
replaces the expiries of the values it supersedes, concurrent writes have separate expiries, and expired values cannot
come back by merging. At one hybrid time every replica shows the same (`at`); later writes remove expired values.
The `cutoffs` of the whole key shorten these expiries; readers get the result, and never see a cutoff.
"""

from typing import Any, Final, cast

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import CausalState, Event
from crdtkv.crdt.cutoffs import NO_CUTOFFS, Cutoffs, covered_by, cutoff_of, set_ones
from crdtkv.crdt.deltas import OF_ENTRIES, REPLACED_WHOLE, SEQUENCE, Operation, Timed, delta_of, in_use
from crdtkv.crdt.entry_format import BUNDLE, FORMAT, HEADS, check_head, may_expire, parsed
from crdtkv.crdt.expiries import (
    NEVER,
    Expiries,
    cutoffs_from_wire,
    encoded_expiries,
    end_of,
    end_under,
    expired_by,
    expiries_from_wire,
    expiries_of,
    once_covered,
    with_cutoff,
)
from crdtkv.crdt.map import Map
from crdtkv.crdt.parts import Parts
from crdtkv.crdt.registry import TYPES, type_named
from crdtkv.crdt.sequences import delta_of_sequence
from crdtkv.crdt.unread import Unread, UnreadVersion
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest, ProtocolError
from crdtkv.hashing import DIGEST_BYTES, entry_digest

__all__ = ["BUNDLE", "FORMAT", "Entry", "check_head", "may_expire", "parsed"]

_NO_DOTS: Final = cbor.encode([])


class Entry:
    """The stored form of one key; immutable."""

    __slots__ = (
        "_context", "_cutoffs", "_digest", "_encoded", "_expiries", "_lasts", "_pieces", "_shortened", "_size",
        "_state", "_wire", "type_tag",
    )  # fmt: skip

    def __init__(
        self,
        state: CausalState | None,
        context: CausalContext | None,
        expiries: Expiries | None = NEVER,
        encoded: bytes | None = None,
        wire: list[Any] | None = None,
        type_tag: str = "",
        cutoffs: Cutoffs | None = NO_CUTOFFS,
    ) -> None:
        """Wrap these parts; a part that is None is parsed on first use, from `wire`, the decoded form of `encoded`.

        `type_tag` is required if `state` is None.
        """
        self.type_tag: str = type_tag if state is None else state.type_tag
        self._state = state
        self._context = context
        self._expiries = expiries
        self._cutoffs = cutoffs
        self._shortened: Expiries | None = None
        self._encoded = encoded
        self._pieces: list[bytes] | None = None
        self._size = 0 if encoded is None else len(encoded)
        self._wire = wire
        self._digest: int | None = None
        #: Whether it is known that the entry never becomes a tombstone by itself.
        self._lasts = False

    @property
    def state(self) -> CausalState:
        """The state of the value type; parsed on first use."""
        state = self._state
        if state is None:
            state = self._state = parsed(type_named(self.type_tag).from_wire, self._decoded()[2])
        return state

    @property
    def parsed_state(self) -> CausalState | None:
        """The state, None if it has not been used."""
        return self._state

    @property
    def is_decoded(self) -> bool:
        """Whether the entry holds more than its bytes."""
        return self._state is not None or self._wire is not None

    @property
    def is_joined(self) -> bool:
        """Whether the entry holds its bytes in one piece."""
        return self._encoded is not None

    @property
    def context(self) -> CausalContext:
        """The operations this entry has seen; parsed on first use."""
        context = self._context
        if context is None:
            context = self._context = parsed(CausalContext.from_wire, self._decoded()[3:5])
        return context

    @property
    def own_expiries(self) -> Expiries:
        """The expiries that writes were given, by dot; parsed on first use."""
        expiries = self._expiries
        if expiries is None:
            expiries = self._expiries = parsed(expiries_from_wire, self._decoded()[5])
        return expiries

    @property
    def cutoffs(self) -> Cutoffs:
        """The concurrent expiries of the whole key; parsed on first use."""
        cutoffs = self._cutoffs
        if cutoffs is None:
            cutoffs = self._cutoffs = parsed(cutoffs_from_wire, self._decoded()[5])
        return cutoffs

    @property
    def expiries(self) -> Expiries:
        """The expiry of each dot whose effects expire, by itself or with the key."""
        if not self.cutoffs:
            return self.own_expiries
        if self._shortened is None:
            self._shortened = with_cutoff(self.state, self.own_expiries, self.cutoffs)
        return self._shortened

    def __eq__(self, other: object) -> bool:
        if self is other:
            return True
        return isinstance(other, Entry) and self.size == other.size and self.to_bytes() == other.to_bytes()

    def __hash__(self) -> int:
        return hash(self.to_bytes())

    def __repr__(self) -> str:
        return f"Entry({self.state!r} seen {self.context})"

    @classmethod
    def empty(cls, type_tag: str) -> "Entry":
        """Return the entry of a key that was never written.

        Raises:
            InvalidRequest: unknown type.
        """
        return cls(type_named(type_tag)(), EMPTY)

    @property
    def is_tombstone(self) -> bool:
        """Whether a reader sees nothing, even before anything expires."""
        return self.state.is_empty

    @property
    def expires_at(self) -> HybridTimestamp | None:
        """The time from which a reader sees nothing: 0 if always, None if never (`end_of`)."""
        if self._lasts:
            return None
        if not self.own_expiries:
            if not self.cutoffs:
                self._lasts = not self.state.is_empty
                return None if self._lasts else 0
            if covered_by(self.cutoffs).descends(self.context):
                return 0 if self.state.is_empty else cutoff_of(self.cutoffs)
        elif self.cutoffs and (end := end_under(self.state, self.own_expiries, self.cutoffs, self.context)):
            return end
        return end_of(self.state, self.expiries)

    @property
    def has_newer_form(self) -> bool:
        """Whether only nodes of cluster version 3 can read the entry."""
        return bool(self.cutoffs) or self.in_plain_form() is not self

    def in_plain_form(self) -> "Entry":
        """Return the entry with its `lww` fields as readers get them, expired or not. Not to be merged."""
        state = self.state
        plain = state.for_readers() if isinstance(state, Map) else state
        if plain is state:
            return self
        return Entry(plain, self.context, expiries_of(plain, self.own_expiries), cutoffs=self.cutoffs)

    def is_past_cutoff(self, now: HybridTimestamp) -> bool:
        """Return whether the key has a cutoff that has passed."""
        return bool(self.cutoffs) and self._timed.is_past(now)

    def needs_cover(self, now: HybridTimestamp) -> bool:
        """Return whether a merge has left the cutoff out of step with the state, which `cover` mends."""
        return bool(self.cutoffs) and self._timed.needs_cover(now)

    def expired(self, now: HybridTimestamp) -> frozenset[Dot]:
        """Return the dots that have expired at a hybrid time."""
        return expired_by(self.expiries if self.is_past_cutoff(now) else self.own_expiries, now)

    def state_at(self, now: HybridTimestamp) -> CausalState:
        """Return the state without what has expired at a hybrid time."""
        expired = self.expired(now)
        return self.state.without(expired) if expired else self.state

    def at(self, now: HybridTimestamp) -> "Entry":
        """Return what a reader sees at a hybrid time: the same context, without expired dots. Not to be merged."""
        state = self.state_at(now)
        if isinstance(state, Map):
            state = state.for_readers()
        if state is self.state and not self.cutoffs:
            return self
        expiries = self.expiries
        if self.cutoffs and self.type_tag in REPLACED_WHOLE and not self.is_past_cutoff(now):
            expiries = once_covered(state, expiries, self.cutoffs)
        return Entry(state, self.context, expiries_of(state, expiries))

    def merge(self, other: "Entry") -> "Entry":
        """Return the join of two entries of one key; either may be older, newer or concurrent.

        Raises:
            InvalidRequest: the types differ (their keys would, too).
        """
        if other.type_tag != self.type_tag:
            raise InvalidRequest(f"a {other.type_tag} cannot be merged into a {self.type_tag}")
        # Equal contexts are merged in full, so that states that should be equal but are not still join.
        if self.context != other.context:
            if other._includes(self) and not self._is_chunked:
                return other
            if self._includes(other):
                return self
        if self.own_expiries or other.own_expiries or self.cutoffs or other.cutoffs:
            return _entry_of(self._timed.merge(other._timed))
        return Entry(self.state.merge(self.context, other.state, other.context), self.context.merge(other.context))

    def _includes(self, other: "Entry") -> bool:
        """Return whether merging another entry in would change nothing.

        The delta of a write repeats the key's cutoff, but not the removal of the one before it. A join of deltas may
        therefore have all dots of a `set_expiry`, and still hold the cutoff that it replaced.
        """
        if not self.context.descends(other.context):
            return False
        return not self.cutoffs or all(
            dot not in other.context or dot in other.cutoffs for dot in set_ones(self.cutoffs)
        )

    @property
    def _timed(self) -> Timed:
        return Timed(self.state, self.context, self.own_expiries, self.cutoffs)

    @property
    def _is_chunked(self) -> bool:
        """Whether the entry is so large that the merge result should share its unchanged chunks."""
        return isinstance(self._state, Parts) and self._state.chunked is not None

    def delta(
        self,
        operation: str,
        arguments: list[object],
        event: Event,
        seen: CausalContext | None = None,
        expires_at: HybridTimestamp | None = None,
        now: HybridTimestamp | None = None,
    ) -> "Entry":
        """Return the delta of one operation on this entry; merging it in is the operation's effect.

        The written values expire at `expires_at`. The delta removes the values that have expired by `now` (by default
        the event's timestamp); the operation treats all others as if they had no expiry (`deltas`).

        Raises:
            InvalidRequest: unknown operation or wrong argument.
            InsufficientRights: from a bounded counter.
        """
        if self.own_expiries or self.cutoffs or expires_at is not None or operation in OF_ENTRIES:
            timed = Operation(operation, arguments, event, seen, expires_at, event.timestamp if now is None else now)
            return _entry_of((delta_of_sequence if operation == SEQUENCE else delta_of)(self._timed, timed))
        delta = self.state.apply(self.context, operation, arguments, event, seen)
        return Entry(delta.state, delta.context)

    def without_older(self, timestamp: HybridTimestamp, event: Event) -> "Entry | None":
        """Return the entry without the versions that a blind write of `timestamp` supersedes, None if there are none.

        The removal is the operation `event`.
        """
        state = self.state.without_older(timestamp)
        if state is None:
            return None
        context = self.context.with_dot(event.dot)
        return Entry(state, context, expiries_of(state, self.own_expiries), cutoffs=in_use(state, self.cutoffs))

    @property
    def pieces(self) -> list[bytes]:
        """The parts of the canonical encoding, in order.

        If a large entry was made from another one, the unchanged pieces are the same objects, so that the cost of a
        change does not depend on the size of the whole.
        """
        if self._pieces is None:
            self._pieces = [self._encoded] if self._encoded is not None else self._encode()
        return self._pieces

    @property
    def size(self) -> int:
        """The size of the canonical encoding in bytes."""
        if not self._size:
            for piece in self.pieces:
                self._size += len(piece)
        return self._size

    def to_bytes(self) -> bytes:
        """Return the canonical encoding."""
        if self._encoded is None:
            self._encoded = b"".join(self.pieces)
        return self._encoded

    def digest(self, storage_key: bytes) -> int:
        """Return the 128-bit digest of this entry under its key, as Merkle trees contain it."""
        if self._digest is None:
            self._digest = entry_digest(storage_key, self.to_bytes())
        return self._digest

    def digest_bytes(self, storage_key: bytes) -> bytes:
        """Return the digest as bytes, as messages carry it."""
        return self.digest(storage_key).to_bytes(DIGEST_BYTES, "big")

    def _encode(self) -> list[bytes]:
        state = self.state
        if isinstance(state, Unread):
            versions = [version.encoded for version in state.versions]
            return [versions[0] if len(versions) == 1 else cbor.encode([BUNDLE, self.type_tag, versions])]
        # The parts one by one: cbor2 takes twice as long for lists in a list.
        vector, cloud = self.context.to_wire()
        tail = cbor.encode_flat(vector) + (cbor.encode(cloud) if cloud else _NO_DOTS)
        parts = state.encode() if isinstance(state, Parts) else [cbor.encode_flat(state.to_wire())]
        return [HEADS[self.type_tag], *parts, *encoded_expiries(tail, self.own_expiries, self.cutoffs)]

    @classmethod
    def from_bytes(cls, data: bytes) -> "Entry":
        """Parse an entry that this program stored or already checked; its parts are parsed on first use.

        Raises:
            ProtocolError: it is damaged (also from `state` and `context`).
        """
        return cls._lazy(cbor.decode_own(data), data)

    @classmethod
    def lasting(cls, data: bytes, type_tag: str, context: CausalContext | None = None) -> "Entry":
        """Wrap the bytes of an entry of a known type that has a value and no expiries; nothing is parsed now.

        A caller that has checked the bytes as a plain value passes their `context`; then nothing needs decoding.

        Raises:
            ProtocolError: the bytes do not begin like such an entry.
        """
        check_head(data, type_tag)
        entry = cls(None, context, NEVER, data, None, type_tag, None if context is None else NO_CUTOFFS)
        entry._lasts = True
        return entry

    @classmethod
    def from_replica(cls, data: bytes, type_tag: str) -> "Entry":
        """Parse an entry that another replica of this data center stored, for a key of this type.

        Raises:
            ProtocolError: it is not an entry, or of another type.
        """
        entry = cls.unchecked(data, type_tag)
        dots = frozenset(entry.state.dots())
        if not all(dot in entry.context for dot in dots):
            raise ProtocolError("an entry's state names only operations its context has seen")
        if entry.own_expiries and not dots.issuperset(entry.own_expiries):
            raise ProtocolError("an entry's expiries are of operations of its state")
        if entry.cutoffs and not all(dot in entry.context for dot in entry.cutoffs):
            raise ProtocolError("an entry's cutoffs are of operations its context has seen")
        return entry

    @classmethod
    def unchecked(cls, data: bytes, type_tag: str) -> "Entry":
        """Parse an entry of another replica only to read its context; it must not be merged or stored.

        Raises:
            ProtocolError: it is not an entry, or of another type.
        """
        entry = cls._lazy(cbor.decode(data), data)
        if entry.type_tag != type_tag:
            raise ProtocolError(f"an entry of type {entry.type_tag} under a key of type {type_tag}")
        return entry

    @classmethod
    def from_peer(cls, data: bytes, type_tag: str) -> "Entry":
        """Parse an entry that enters this data center, for a key of this type: it must be in canonical form.

        Raises:
            ProtocolError: it is not an entry, of another type, or not in canonical form.
        """
        entry = cls.from_replica(data, type_tag)
        if b"".join(entry._encode()) != data:
            raise ProtocolError("an entry is canonical CBOR")
        return entry

    def _decoded(self) -> list[Any]:
        """Return the decoded form of the bytes of this entry."""
        wire = self._wire
        if wire is None:
            assert self._encoded is not None
            wire = self._wire = cbor.decode_own(self._encoded)
        return wire

    @classmethod
    def _lazy(cls, wire: Any, data: bytes) -> "Entry":
        if type(wire) is not list or len(wire) < 3 or type(wire[0]) is not int or type(wire[1]) is not str:
            raise ProtocolError("an entry is [format, type, state, vector, cloud, expiries]")
        if wire[0] == BUNDLE:
            return cls._unbundled(wire)
        if wire[0] != FORMAT:
            raise ProtocolError(f"unsupported entry format {wire[0]}: this version supports {FORMAT} and {BUNDLE}")
        if len(wire) != 6:
            raise ProtocolError("an entry is [format, type, state, vector, cloud, expiries]")
        if wire[1] not in TYPES:
            context = parsed(CausalContext.from_wire, wire[3:5])
            return cls(cast(CausalState, Unread(wire[1], [UnreadVersion(data, context)])), context)
        if wire[5] is None:
            return cls(None, None, NEVER, data, wire, wire[1])
        return cls(None, None, None, data, wire, wire[1], None)

    @classmethod
    def _unbundled(cls, wire: list[Any]) -> "Entry":
        type_tag, versions = wire[1], wire[2] if len(wire) == 3 else None
        if type(versions) is not list or len(versions) < 2 or {type(version) for version in versions} != {bytes}:
            raise ProtocolError("a bundle is [format, type, entries], with two entries or more")
        decoded = [cbor.decode(version) for version in versions]
        if any(type(inner) is not list or inner[:2] != [FORMAT, type_tag] for inner in decoded):
            raise ProtocolError("a bundle holds entries of its own type, and no bundles")
        entries = [cls._lazy(inner, version) for inner, version in zip(decoded, versions, strict=True)]
        joined = entries[0]
        for entry in entries[1:]:
            joined = joined.merge(entry)
        return joined


def _entry_of(timed: Timed) -> Entry:
    return Entry(timed.state, timed.context, timed.expiries, cutoffs=timed.cutoffs)
