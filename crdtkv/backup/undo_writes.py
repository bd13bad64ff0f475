"""The writes that give a key the content that an undo wants. They touch only the parts that differ."""

from collections.abc import Set
from typing import Any

from crdtkv.backup.undo_content import WITH_MEMBERS, Content, Place
from crdtkv.client.entry import ValueEntry
from crdtkv.client.value_ref import ValueRef
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.map import Field
from crdtkv.crdt.registry import TYPES
from crdtkv.safety_windows import RETRY_WITHIN_S
from crdtkv.transfer import cluster_time
from crdtkv.transfer.lifetimes import is_past, is_same
from crdtkv.transfer.record_commit import FieldPath, Write
from crdtkv.transfer.record_writer import Plan
from crdtkv.transfer.records import Record


def writes_for(
    ref: ValueRef, present: ValueEntry[Any], now: Content, wanted: Content, rewritten: Set[Place]
) -> list[Write]:
    """Return the writes to a key that was read as `present`, with the content `now` (see `Verdict.rewritten`)."""
    if not wanted.parts:
        if ref.type_tag == "bcounter":
            value = present.value or 0
            return [Write((), "decrement" if value > 0 else "increment", [abs(value)])]
        return [Write((), "delete", [], is_causal=TYPES[ref.type_tag].takes_context)]
    plan = Plan(present, 0, wanted.cutoff, now.cutoff, ref.changes_several, replaces=True)
    changed = wanted.differences(now) | rewritten
    by_path: dict[FieldPath, list[Place]] = {}
    for place in sorted(changed):
        by_path.setdefault(place.path, []).append(place)
    for path, places in by_path.items():
        kind, state = path[-2] if path else ref.type_tag, _state_at(present.state, path)
        if kind in WITH_MEMBERS:
            surplus = [place.member for place in places if place not in wanted.parts]
            # A gset loses members only by being written anew.
            written = [one for one in wanted.parts if one.path == path] if kind == "gset" and surplus else places
            plan.add(path, state.only(surplus) if surplus else None, _members(kind, wanted, written), wanted.cutoff)
            continue
        part, old = wanted.to_write(places[0]), now.parts.get(places[0])
        # A difference would be wrong once some of the increments have expired.
        is_mixed = kind == "counter" and old and len({present.expiries.get(dot) for dot in old.writes}) > 1
        is_anew = is_mixed or (places[0] in rewritten and kind not in REPLACED_WHOLE)
        if part is None or is_anew:
            plan.remove(path, "delete", is_causal=TYPES[kind].takes_context)
        if part is not None:
            assert part.record is not None
            plan.add(path, None if is_anew or kind in REPLACED_WHOLE else state, part.record, part.expiry)
    # Setting the same cutoff again could undo a renewal. It is needed only if the key may be empty in between.
    soon_s = cluster_time.now_s() + RETRY_WITHIN_S
    keeps_cutoff = is_same(now.cutoff, wanted.cutoff) and any(
        place not in changed and "gset" not in place.path and not is_past(part.expiry, soon_s)
        for place, part in now.parts.items()
    )
    return [write for write in plan.writes() if not (keeps_cutoff and write.operation == SET_EXPIRY)]


def _state_at(state: Any, path: FieldPath) -> Any:
    if state is None or state.is_empty:
        return None
    return _state_at(state.fields.get(Field(*path[:2])), path[2:]) if path else state


def _members(kind: str, wanted: Content, places: list[Place]) -> Record:
    forms = [
        {"cbor": place.member.hex(), "score": part.value, "expires_at_s": part.expiry}
        for place in places
        if (part := wanted.to_write(place))
    ]
    return {"type": kind, "scores" if kind == "board" else "members": forms}
