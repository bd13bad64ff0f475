"""Expiries: which dots of an entry's state expire, and when.

Encoded as `[actor, counter, timestamp, actor, …]`, sorted by dot, or null if nothing expires. If the key has
`cutoffs`, the encoding is a pair of that and the cutoffs; such entries need cluster version 3.

Once a delta is merged into a large collection, its expiries are `PartChunks`, so that a small change costs little.
"""

from collections.abc import Iterator, Mapping
from typing import Any, Final

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.cutoffs import (
    CUTOFFS,
    NO_CUTOFFS,
    Cutoffs,
    covered_by,
    covered_by_any,
    cutoff_of,
    is_overruled,
)
from crdtkv.crdt.dotted import Payload
from crdtkv.crdt.part_chunks import PartChunks
from crdtkv.crdt.parts import Lasting, Parts
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest
from crdtkv.ids import Actor

Expiries = Mapping[Dot, HybridTimestamp]
NEVER: Final[Expiries] = {}
#: The most times that `end_of` tries.
_MAX_STEPS_BACK: Final = 32


def expiries_of(state: CausalState, expiries: Expiries) -> Expiries:
    """Return the expiries of the dots in the state."""
    if not expiries:
        return NEVER
    dots = [*state.dots()]
    if 16 * len(dots) > len(expiries):  # a lookup in chunks takes many times as long
        expiries = _plain(expiries)
    return {dot: expiries[dot] for dot in dots if dot in expiries}


def expired_by(expiries: Expiries, now: HybridTimestamp) -> frozenset[Dot]:
    """Return the dots that have expired at a hybrid time."""
    if not isinstance(expiries, PartChunks):
        return frozenset([dot for dot, expires_at in expiries.items() if expires_at <= now])
    due = [chunk for chunk in expiries.chunks if chunk.least() <= now]
    return frozenset([dot for chunk in due for dot, at in zip(chunk.keys, chunk.states, strict=True) if at <= now])


def next_expiry(expiries: Expiries, now: HybridTimestamp) -> HybridTimestamp | None:
    """Return the first expiry after a hybrid time, None if there is none."""
    times: list[HybridTimestamp] = []
    if isinstance(expiries, PartChunks):
        for chunk in expiries.chunks:
            times += [chunk.least()] if chunk.least() > now else chunk.states
    else:
        times += expiries.values()
    return min([at for at in times if at > now], default=None)


def last_expiry(expiries: Expiries) -> HybridTimestamp:
    """Return the latest expiry, 0 if there is none."""
    if isinstance(expiries, PartChunks):
        return max([chunk.newest(int) for chunk in expiries.chunks], default=0)
    return max(expiries.values(), default=0)


def written_by(expiries: Expiries, prefix: str, seen: CausalContext) -> Iterator[Dot]:
    """Yield the expiring dots that are not `seen`, of the actors whose names have a prefix."""
    if not isinstance(expiries, PartChunks):
        yield from [dot for dot in sorted(expiries) if dot.actor.startswith(prefix) and dot not in seen]
        return
    chunks = expiries.chunks
    for number, chunk in enumerate(chunks, 1):
        actor, counter = chunks[number].first if chunk.packed_bytes and number < len(chunks) else chunk.keys[-1]
        if chunk.first.actor != actor or (counter > seen.vector[actor] and actor.startswith(prefix)):
            yield from [dot for dot in chunk.keys if dot.actor.startswith(prefix) and dot not in seen]


def with_cutoff(state: CausalState, expiries: Expiries, cutoffs: Cutoffs) -> Expiries:
    """Return when the dots of a state expire: by their own expiries, or by the key's cutoff if that is sooner."""
    cutoff = cutoff_of(cutoffs)
    if cutoff is None:
        return expiries
    covered, expiries = covered_by(cutoffs), _plain(expiries)
    return {**expiries, **{dot: min(cutoff, expiries.get(dot, cutoff)) for dot in state.dots() if dot in covered}}


def once_covered(state: CausalState, expiries: Expiries, cutoffs: Cutoffs) -> Expiries:
    """Return when single values expire after the `cover` that is due: a kept one takes the cutoff that was set."""
    cutoff = cutoff_of(cutoffs)
    if cutoff is None or not is_overruled(cutoffs):
        return expiries
    kept = covered_by_any(cutoffs.values())
    return {**expiries, **{dot: min(cutoff, expiries.get(dot, cutoff)) for dot in state.dots() if dot in kept}}


def joined_expiries(
    joined: CausalState,
    one: CausalState,
    of_one: Expiries,
    other: CausalState,
    of_other: Expiries,
    mine: CausalContext,
    theirs: CausalContext,
) -> Expiries:
    """Return the expiries of the join of two states; `mine` and `theirs` are their contexts.

    A dot that one side holds without an expiry has none: `set_expiry` has removed it there.
    """
    if not of_one and not of_other:
        return NEVER
    if isinstance(one, Parts) and isinstance(other, Parts) and one.chunked is not None:
        told = one.dots_of_delta(other, theirs)
        if told is not None:
            keys = [*other.parts, *one.containing({dot for dot in told if dot in mine})]
            return _after_delta(one, of_one, joined, other, of_other, keys)
    of_one, of_other = _plain(of_one), _plain(of_other)
    expiries = expiries_of(joined, {**of_one, **of_other})
    lifted = _lifted_in(one, of_one, mine, expiries) | _lifted_in(other, of_other, theirs, expiries)
    return {dot: at for dot, at in expiries.items() if dot not in lifted} if lifted else expiries


def _lifted_in(state: CausalState, own: Expiries, context: CausalContext, expiries: Expiries) -> set[Dot]:
    """Return the dots of `expiries` that a state holds without an expiry of its `own`."""
    dots = {dot for dot in expiries if dot not in own and dot in context}
    return dots.intersection(state.dots()) if dots else dots


def _after_delta(before: Any, known: Expiries, after: Any, delta: Any, added: Expiries, keys: list[Any]) -> Expiries:
    """Return the expiries of a large state after a delta that has changed at most the parts of these keys."""
    old, new = before.only(keys), after.only(keys)
    held = {*old.dots()}
    dots = held.union(added).difference(new.dots())
    lifted = {dot for dot in delta.dots() if dot in held and (dot in known) != (dot in added)}
    changes: dict[Dot, HybridTimestamp | None] = {**added, **dict.fromkeys(lifted | (dots - after.held_of(dots)))}
    expiries = (known if isinstance(known, PartChunks) else PartChunks.of(known, {})).changed(changes)
    if before.lasting is not None and before.lasting.expiries is known:
        whole, less, more = before.lasting, lasting_of(old, known), lasting_of(new, expiries)
        after.lasting = Lasting(expiries, whole.shown - less.shown + more.shown, whole.kept - less.kept + more.kept)
    return expiries or NEVER


def lasting_of(state: Any, expiries: Expiries) -> Lasting:
    """Count the parts of a collection that outlast all expiries."""
    known: Lasting | None = state.lasting
    if known is None or known.expiries is not expiries:
        left = state.without(frozenset(expiries_of(state, expiries)))
        known = state.lasting = Lasting(expiries, left.count, len(left.parts))
    return known


def end_of(state: CausalState, expiries: Expiries) -> HybridTimestamp | None:
    """Return the time from which a reader sees nothing of a state: 0 if always, None if never.

    A value that expires may also hide others, such as a remove that wins. So this tries the expiries from the last one
    back, and stops after `_MAX_STEPS_BACK`; the result is then later than necessary.
    """
    if isinstance(state, Parts) and isinstance(expiries, PartChunks):
        if lasting_of(state, expiries).shown:
            return None
        if _shows_last_value(state, expiries, last_expiry(expiries)):
            return last_expiry(expiries)
    elif not state.without(frozenset(expiries)).is_empty:
        return None
    for steps, expires_at in enumerate(sorted(set(expiries.values()), reverse=True), 1):
        if steps > _MAX_STEPS_BACK or not state.without(expired_by(expiries, expires_at - 1)).is_empty:
            return expires_at
    return 0


def end_under(state: CausalState, expiries: Expiries, cutoffs: Cutoffs, context: CausalContext) -> HybridTimestamp:
    """Return `end_of` a large state whose own expiries a cutoff shortens; 0 if that takes a pass over the state."""
    cutoff = cutoff_of(cutoffs)
    if cutoff is None or not isinstance(expiries, PartChunks) or not covered_by(cutoffs).descends(context):
        return 0
    end = min(cutoff, last_expiry(expiries))
    if end < cutoff and lasting_of(state, expiries).shown:
        return cutoff
    return end if _shows_last_value(state, expiries, end) else 0


def _shows_last_value(state: Any, expiries: PartChunks[Dot, HybridTimestamp], end: HybridTimestamp) -> bool:
    """Return whether a value that expires last is visible just before `end`; only one of them is tried."""
    last = last_expiry(expiries)
    chunk = next(one for one in expiries.chunks if one.newest(int) == last)
    part = state.only(state.containing({chunk.keys[chunk.states.index(last)]}))
    return not part.without(expired_by(expiries_of(part, expiries), end - 1)).is_empty


def _plain(expiries: Expiries) -> Expiries:
    return dict(expiries.items()) if isinstance(expiries, PartChunks) else expiries


def encoded_expiries(before: bytes, expiries: Expiries, cutoffs: Cutoffs) -> list[bytes]:
    """Return some bytes and then the CBOR form, in pieces; those of unchanged chunks are the same objects."""
    if cutoffs:
        pieces = encoded_expiries(before + cbor.array_head(2), expiries, NO_CUTOFFS)
        return [*pieces, cbor.encode(CUTOFFS.group_to_wire(cutoffs))]
    if not expiries:
        return [before + _NONE]
    if isinstance(expiries, PartChunks):
        return [before + cbor.array_head(3 * len(expiries)), *[chunk.encoded(_encoded) for chunk in expiries.chunks]]
    return [before + cbor.encode(_EXPIRIES.group_to_wire(expiries))]


def encoded_for_readers(state: Parts[Any, Any], expiries: Expiries, cutoffs: Cutoffs) -> bytes:
    """Return the CBOR form of `expiries_of` a large state `with_cutoff`, without building either."""
    cutoff = cutoff_of(cutoffs)
    if cutoff is None and not expiries:
        return _NONE
    covered = EMPTY if cutoff is None else covered_by(cutoffs)
    ends: dict[Actor, dict[int, HybridTimestamp]] = {}
    for dot, at in expiries.items():
        if cutoff is None or at < cutoff or dot not in covered:
            ends.setdefault(dot.actor, {})[dot.counter] = at
    items: list[object] = []
    for actor, counters in sorted(state.counters().items()):
        own, run = ends.get(actor, {}), covered.vector[actor]
        expiring = sorted(counters)
        if expiring[-1] > run:
            expiring = [counter for counter in expiring if counter in own or Dot(actor, counter) in covered]
        rows: list[Any] = [actor, 0, cutoff] * len(expiring)
        rows[1::3] = expiring
        if own:
            rows[2::3] = [own.get(counter, cutoff) for counter in expiring]
        items += rows
    return cbor.encode(items) if items else _NONE


def _encoded(dot: Dot, expires_at: HybridTimestamp) -> bytes:
    return cbor.encode_flat([dot.actor, dot.counter, expires_at])[1:]


def cutoffs_from_wire(wire: object) -> Cutoffs:
    """Parse the cutoffs in the decoded form.

    Raises:
        InvalidRequest: they are malformed, or not canonical.
    """
    if type(wire) is not list or len(wire) != 2:
        return NO_CUTOFFS
    cutoffs = CUTOFFS.group_from_wire(wire[1])
    if not cutoffs:
        raise InvalidRequest("no cutoffs are left out")
    return cutoffs


def expiries_from_wire(wire: object) -> Expiries:
    """Parse the expiries in the decoded form.

    Raises:
        InvalidRequest: it is malformed, or not canonical.
    """
    if type(wire) is list and len(wire) == 2:
        wire = wire[0]
    if wire is None:
        return NEVER
    expiries = _EXPIRIES.group_from_wire(wire)
    if not expiries:
        raise InvalidRequest("no expiries are null")
    return expiries


def _expiry_from_wire(parts: list[object]) -> HybridTimestamp:
    (expires_at,) = parts
    if type(expires_at) is not int or not 0 < expires_at < 2**63:  # nothing is added to it
        raise InvalidRequest("an expiry is a timestamp")
    return expires_at


_NONE: Final = cbor.encode(None)
_EXPIRIES: Final = Payload[HybridTimestamp](1, lambda expires_at: [expires_at], _expiry_from_wire)
