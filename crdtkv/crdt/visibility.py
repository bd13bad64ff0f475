"""What a reader sees of an encoded entry, as `Entry.at` defines it; without parsing, for the most common entries.

A page may hold nothing but expired and deleted keys, and parsing an entry costs several times more than reading it. But
the bytes suffice if the state is an empty list, or if it is one value of a `register` or an `lww` with a time to live
of its own: the entry then ends with that expiry. Large collections are put together from their chunks.
"""

from typing import Final

from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.cutoffs import covered_by, cutoff_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.entry_format import HEADS
from crdtkv.crdt.expiries import encoded_for_readers, last_expiry, lasting_of, next_expiry
from crdtkv.crdt.intents import writers_in
from crdtkv.crdt.map import Map
from crdtkv.crdt.packing import COLLECTION_HEADS, loaded
from crdtkv.crdt.parts import Parts
from crdtkv.crdt.plain_values import VALUE_HEADS, after_bytes, after_dot
from crdtkv.crdt.registry import CLEARED
from crdtkv.encoding import cbor

_REGISTER: Final = VALUE_HEADS["register"]
_LWW: Final = VALUE_HEADS["lww"]
_NO_ITEMS: Final = cbor.encode([])
_NULL: Final = cbor.encode(None)
_EMPTY_REGISTER: Final = HEADS["register"] + _NO_ITEMS
_EMPTY: Final = tuple([head + _NO_ITEMS for head in HEADS.values()])
#: An empty cloud, and the head of the three items of one expiry.
_ONE_EXPIRY: Final = _NO_ITEMS + cbor.array_head(3)


def seen_at(encoded: bytes, now: HybridTimestamp) -> bytes:
    """Return the bytes that a reader sees of a stored entry at a hybrid time.

    A register that has a value keeps the expiries of its expired siblings, which tell that there are some.
    """
    value_at, context_at, expiry_at = _expiring_value(encoded)
    if not expiry_at:
        if encoded.startswith(COLLECTION_HEADS):
            return bytes_at(loaded(encoded), now)
        entry = Entry.from_bytes(encoded)
        seen = entry.at(now)
        if entry.type_tag == "register" and seen.state is not entry.state and not seen.is_tombstone:
            seen = Entry(
                seen.state, seen.context, {**{dot: entry.expiries[dot] for dot in entry.expired(now)}, **seen.expiries}
            )
        return seen.to_bytes()
    if int.from_bytes(encoded[-8:], "big") > now:
        return encoded
    if encoded.startswith(_REGISTER):
        return _EMPTY_REGISTER + encoded[context_at:expiry_at] + _NULL
    return encoded[:value_at] + _NULL + encoded[context_at:]


def bytes_at(entry: Entry, now: HybridTimestamp) -> bytes:
    """Return the bytes of `entry.at(now)`; chunks that an earlier read has seen are not parsed or encoded again."""
    state = entry.state
    if isinstance(state, Parts) and state.chunked is not None:
        state = entry.state_at(now)
        state = state.for_readers() if isinstance(state, Map) else state
        if state is entry.state and not entry.cutoffs:
            return entry.to_bytes()
        if isinstance(state, Parts) and state.chunked is not None:
            lasting = Entry(state, entry.context).to_bytes()
            return lasting[: -len(_NULL)] + encoded_for_readers(state, entry.own_expiries, entry.cutoffs)
    return entry.at(now).to_bytes()


def next_change(entry: Entry, now: HybridTimestamp) -> HybridTimestamp | None:
    """Return when the next value of an entry expires after a hybrid time, None if none does."""
    cutoff = cutoff_of(entry.cutoffs)
    if cutoff is not None and covered_by(entry.cutoffs).descends(entry.context) and (entry.expires_at or 0) > now:
        return min(cutoff, next_expiry(entry.own_expiries, now) or cutoff)
    return next_expiry(entry.expiries, now)


def is_visible_at(encoded: bytes, now: HybridTimestamp) -> bool:
    """Return whether a reader sees anything of a stored entry at a hybrid time."""
    if _expiring_value(encoded)[2]:
        return int.from_bytes(encoded[-8:], "big") > now
    return not encoded.startswith(_EMPTY) and not loaded(encoded).state_at(now).is_empty


def certain_end(entry: Entry) -> HybridTimestamp | None:
    """Return the time from which an entry shows nothing, even merged with other entries that have ended; else None.

    A value that a cutoff of the key ends, or that a winning removal hides, shows again if a merge replaces that.
    """
    if entry.cutoffs:
        return None
    if entry.type_tag in CLEARED:
        state, expiries = entry.state, entry.expiries
        if isinstance(state, Parts):
            return None if lasting_of(state, expiries).kept else last_expiry(expiries)
        return last_expiry(expiries) if state.without(frozenset(expiries)).is_blank else None
    return entry.expires_at


def unless_tombstone(encoded: bytes) -> Entry | None:
    """Return the entry that a reader has received, None if it shows nothing."""
    if encoded.startswith(_EMPTY):
        return None
    entry = Entry.from_bytes(encoded)
    return None if entry.is_tombstone else entry


def _expiring_value(encoded: bytes) -> tuple[int, int, int]:
    """Return where the value, the context and the expiry of one expiring value begin; zeros for any other entry."""
    try:
        if encoded.startswith(_REGISTER):
            stamp_at = after_dot(encoded, len(_REGISTER))
            value_at = stamp_at + 9
        elif encoded.startswith(_LWW):
            stamp_at = len(_LWW)
            value_at = after_dot(encoded, stamp_at + 9)
        else:
            return 0, 0, 0
        context_at = after_bytes(encoded, value_at)
        if encoded[stamp_at] != 0x1B or not 0x80 < encoded[context_at] < 0x98:  # eight bytes; up to 11 actors
            return 0, 0, 0
        at = context_at + 1
        for _ in range((encoded[context_at] - 0x80) // 2):
            at = after_dot(encoded, at)
        if encoded.startswith(_ONE_EXPIRY, at) and after_dot(encoded, at + 2) == len(encoded) - 9:
            return value_at, context_at, at + 1
    except IndexError:
        pass
    return 0, 0, 0


def has_only_removed(before: Entry, tombstone: Entry) -> bool:
    """Return whether a tombstone differs from an entry by one operation that wrote and renewed nothing.

    Of two operations, the first may have written a value that another replica showed until the second.
    """
    if _operations_in(tombstone) != _operations_in(before) + 1:
        return False
    if any(dot not in before.context for dot in tombstone.cutoffs):
        return False
    if tombstone.type_tag == "lww":  # a put that loses leaves no dot
        return not before.is_tombstone
    return all(dot in before.context for dot in tombstone.state.dots())


def _operations_in(entry: Entry) -> int:
    return sum([entry.context.vector[actor] for actor in writers_in(entry.context)]) + len(entry.context.cloud)
