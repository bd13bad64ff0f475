"""Makes a key equal to its record, expiries included, by writing only the differences.

All differences are found before anything is written; `record_commit` sends them. Concurrent writes of other clients are
kept. Grow-only types (gset, maxreg, minreg, hll) are joined with the current value unless a `Plan` `replaces` it.
"""

import math
import operator
from collections.abc import Callable
from typing import Any, Literal

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.client.arguments import checked_whole
from crdtkv.client.bucket import Bucket
from crdtkv.client.codecs import CBOR
from crdtkv.client.entry import ValueEntry
from crdtkv.client.expiring import cutoff_s_of, has_key_expiry
from crdtkv.client.internal import ref_of
from crdtkv.client.values import element_value
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.hll import REGISTERS, registers_of
from crdtkv.crdt.map import Field
from crdtkv.crdt.number import MAX_WHOLE, rank
from crdtkv.ids import key_bytes
from crdtkv.transfer import cluster_time
from crdtkv.transfer.lifetimes import Expiry, earliest, expiry_of, is_past, is_same, part_expiries
from crdtkv.transfer.record_commit import FOREVER, Commit, FieldPath, Life, Write
from crdtkv.transfer.records import (
    CUTOFF,
    Record,
    check_record,
    expiry_in,
    fields_in,
    flag_in,
    name_in,
    number_in,
    parts_in,
    scores_in,
    sketch_in,
    type_in,
    whole_in,
)

#: How far the timestamp of a write may be from the time that its expiry was counted from.
_STAMPED_WITHIN_S = 1.0

Outcome = Literal["written", "unchanged", "expired", "left_out"]


async def write_record(
    bucket: Bucket[Any],
    record: Record,
    bucket_ttl_s: float = 0,
    present: ValueEntry[Any] | None = None,
    is_dry: bool = False,
) -> Outcome:
    """Make a key equal to a record; an expired record leaves the key alone.

    A record without `expires_at_s` gets the default `bucket_ttl_s` (infinity if it is unknown); with null it never
    expires. `present` is the key's entry, if the caller has read it: later writes of others then count as concurrent.
    A call that `is_dry` has the same outcome, but writes nothing.

    Raises:
        InvalidRequest, ValueTooLarge: the record is invalid or too large; nothing was written.
        CrdtkvError: a read or a write failed. A second call writes what is missing.
    """
    check_record(record)
    cutoff = expiry_in(record, CUTOFF)
    expiry = earliest(expiry_in(record), cutoff)
    if is_past(expiry, cluster_time.now_s()):
        return "expired"
    handle = bucket.of_type(type_in(record), name_in(record))
    if type_in(record) in REPLACED_WHOLE or not has_key_expiry(handle):
        cutoff = None  # the writes get it as their time to live
    if present is None:
        present = await handle.entry()
    default_s = bucket_ttl_s if expiry is None and "expires_at_s" not in record else 0
    outcome: Outcome = "unchanged"
    for is_first in (True, False):
        plan = Plan(present, default_s, cutoff, await cutoff_s_of(handle, present), ref_of(handle).changes_several)
        plan.add((), present.state if present.exists else None, record, expiry)
        writes = plan.writes()
        if not writes:
            break
        commit = Commit(ref_of(handle), present, writes)
        if is_dry:
            commit.check()
            return "written"
        outcome = "written" if await commit.send() else "left_out"
        if not is_first or plan.old_cutoff is None:
            break
        present = await handle.entry()  # the old expiry of the key may have hidden those of its parts
    return outcome


class Plan:
    """The writes to one key. Its methods take a path, the visible state (or None), the record, and its expiry."""

    def __init__(
        self,
        present: ValueEntry[Any],
        default_s: float,
        cutoff: Expiry,
        present_cutoff: Expiry,
        changes_several: bool,
        replaces: bool = False,
    ) -> None:
        self._replaces = replaces
        self._present = present
        self._default_s = default_s
        self._cutoff = cutoff
        self._is_new_cutoff = not is_same(present_cutoff, cutoff)
        #: The key's expiry if the writes replace it. A reader cannot see which parts have a later one of their own.
        self.old_cutoff = present_cutoff if self._is_new_cutoff else None
        self._changes_several = changes_several
        self._writes: list[Write] = []

    def writes(self) -> list[Write]:
        """Return the differences, in the order in which they must be written."""
        if not self._is_new_cutoff and (self._cutoff is None or not self._writes):
            return self._writes
        ending = Write((), SET_EXPIRY, [], self._cutoff or FOREVER)
        if self._cutoff is None and (self._default_s or any(write.life for write in self._writes)):
            return [ending, *self._writes]  # afterward, it would also remove the time to live of a single value
        return [*self._writes, ending]

    def add(self, path: FieldPath, state: Any, record: Record, expiry: Expiry) -> None:
        """Add the writes that make a key or field equal to its record."""
        if self._replaces and state is not None and self._exceeds(state, record, expiry):
            self.remove(path, "delete", is_causal=True)
            state = None
        _BY_TYPE[type_in(record)](self, path, state, record, expiry)

    def _exceeds(self, state: Any, record: Record, expiry: Expiry) -> bool:
        """Return whether a grow-only value has something that its record lacks."""
        kind = type_in(record)
        if kind == "hll":
            return any(map(operator.gt, registers_of(state.joined), registers_of(sketch_in(record))))
        if kind in ("maxreg", "minreg"):
            return bool(state.joined > number_in(record) if kind == "maxreg" else state.joined < number_in(record))
        return kind == "gset" and bool(self._parts(state, record, expiry)[2])

    def _write(self, path: FieldPath, operation: str, *arguments: Any, until: Expiry, is_causal: bool = False) -> None:
        self._writes.append(Write(path, operation, [*arguments], self._life(until), is_causal))

    def remove(self, path: FieldPath, operation: str, *arguments: Any, is_causal: bool = False) -> None:
        """Add a removal."""
        self._writes.append(Write(path, operation, [*arguments], None, is_causal))

    def _life(self, expiry: Expiry) -> Life:
        if expiry is None:
            return None if self._default_s else FOREVER
        # What expires with its key has no time of its own, so that `persist` and a later `expire` apply to it.
        return FOREVER if expiry == self._cutoff else expiry

    def _within(self, own: Expiry, outer: Expiry) -> Expiry:
        """Return the expiry of a part. It keeps one beyond that of its key, whose life may yet be extended.

        A reader cannot see such an expiry, so the part never counts as unchanged.
        """
        return own if own is not None and outer == self._cutoff else earliest(own, outer)

    def _matches(self, present: Expiry, wanted: Expiry) -> bool:
        if self.old_cutoff is not None:
            present = self._cutoff if is_same(present, self.old_cutoff) else earliest(present, self._cutoff)
        return self._is_default(present) if wanted is None and self._default_s else is_same(present, wanted)

    def _is_default(self, present: Expiry) -> bool:
        """Return whether an expiry can be from the bucket's default. A single value shows when it was written."""
        state = self._present.state
        if self._default_s == math.inf:
            return True
        if present is None or state is None or state.type_tag not in REPLACED_WHOLE:
            return present is not None
        return abs(present - wall_ms_of(state.newest()) / 1000 - self._default_s) <= _STAMPED_WITHIN_S

    def _expires_at(self, state: Any, wanted: Expiry) -> bool:
        return state is not None and self._matches(expiry_of(state, self._present.expiries), wanted)

    def _parts(self, state: Any, record: Record, expiry: Expiry) -> tuple[dict[bytes, Expiry], set[bytes], list[bytes]]:
        """Return the record's unexpired parts, those that are stored with the right expiry, and the surplus ones."""
        now_s, present = cluster_time.now_s(), part_expiries(state, self._present.expiries)
        parts = {part: self._within(own, expiry) for part, own in parts_in(record, None).items()}
        wanted = {part: own for part, own in parts.items() if not is_past(own, now_s)}
        stored = {part for part, own in wanted.items() if part in present and self._matches(present[part], own)}
        return wanted, stored, [part for part in present if part not in wanted]

    def _values(self, path: FieldPath, state: Any, record: Record, expiry: Expiry) -> None:
        wanted, stored, surplus = self._parts(state, record, expiry)
        if len(stored) < len(wanted) or surplus:
            for value, own in reversed(wanted.items()):  # the winner last, so that it has the highest timestamp
                self._write(path, "put", value, until=own, is_causal=type_in(record) == "register")

    def _counter(self, path: FieldPath, state: Any, record: Record, expiry: Expiry) -> None:
        amount = whole_in(record)
        if self._expires_at(state, expiry):
            amount -= state.value
            if not amount:
                return
        elif state is not None:
            self.remove(path, "delete")  # an increment cannot replace the expiries of earlier ones
        self._write(path, "increment", checked_whole(amount), until=expiry)

    def _bounded_counter(self, path: FieldPath, state: Any, record: Record, expiry: Expiry) -> None:
        difference = whole_in(record) - (state.value if state is not None else 0)
        if difference:
            operation = "decrement" if difference < 0 else "increment"
            self._writes.append(Write(path, operation, [checked_whole(abs(difference))]))

    def _members(self, path: FieldPath, state: Any, record: Record, expiry: Expiry) -> None:
        wanted, stored, surplus = self._parts(state, record, expiry)
        missing = {member: own for member, own in wanted.items() if member not in stored}
        for own, members in _grouped(missing, MAX_ELEMENTS):
            self._write(path, "add", *members, until=own)
        for start in range(0, 0 if type_in(record) == "gset" else len(surplus), MAX_ELEMENTS):
            self.remove(path, "remove", *surplus[start : start + MAX_ELEMENTS], is_causal=True)

    def _flag(self, path: FieldPath, state: Any, record: Record, expiry: Expiry) -> None:
        if flag_in(record) and not self._expires_at(state, expiry):
            self._write(path, "enable", until=expiry)
        elif not flag_in(record) and state is not None:
            self.remove(path, "disable", is_causal=True)

    def _number(self, path: FieldPath, state: Any, record: Record, expiry: Expiry) -> None:
        wanted, sign = number_in(record), 1 if type_in(record) == "maxreg" else -1
        adds = state is None or sign * wanted > sign * state.joined
        if self._needs_join(state, expiry, adds, covers=adds or wanted == state.joined):
            if self._resists_expiry(state, expiry):
                self.remove(path, "delete", is_causal=True)
            self._write(path, "set", wanted, until=expiry)

    def _sketch(self, path: FieldPath, state: Any, record: Record, expiry: Expiry) -> None:
        sketch = sketch_in(record)
        wanted, present = registers_of(sketch), registers_of(state.joined) if state is not None else bytes(REGISTERS)
        union = bytes(map(max, wanted, present))
        if self._needs_join(state, expiry, adds=union != present, covers=union == wanted):
            if union == wanted and self._resists_expiry(state, expiry):
                if not self._changes_several:  # the node may be too old for sketches: find out before the delete
                    self._write(path, "add", [sketch], until=expiry)
                self.remove(path, "delete", is_causal=self._changes_several)
            self._write(path, "add", [sketch], until=expiry)

    def _needs_join(self, state: Any, expiry: Expiry, adds: bool, covers: bool) -> bool:
        """Return whether a record `adds` to a joined value, or `covers` all of it and expires at another time."""
        return adds or (covers and not self._expires_at(state, expiry))

    def _resists_expiry(self, state: Any, expiry: Expiry) -> bool:
        """Return whether a joined value must be deleted to get an expiry: a join keeps the later one."""
        return state is not None and expiry is not None and not self._expires_at(state, expiry)

    def _scores(self, path: FieldPath, state: Any, record: Record, expiry: Expiry) -> None:
        wanted, stored, surplus = self._parts(state, record, expiry)
        scores, at_once = scores_in(record), MAX_ELEMENTS if self._changes_several else 1
        differing = {
            member: own
            for member, own in wanted.items()
            if member not in stored or rank(state.scores[member].value) != rank(scores[member])
        }
        bases = {
            member: max(-MAX_WHOLE, min(score, MAX_WHOLE)) if type(score) is int else score
            for member, score in scores.items()
        }
        for own, members in _grouped(differing, at_once):
            self._write(path, "set", *[part for member in members for part in (member, bases[member])], until=own)
        for member, own in differing.items():
            if bases[member] != scores[member]:
                self._write(path, "increment", member, scores[member] - bases[member], until=own)
        for start in range(0, len(surplus), at_once):
            self.remove(path, "remove", *surplus[start : start + at_once])

    def _fields(self, path: FieldPath, state: Any, record: Record, expiry: Expiry) -> None:
        present = dict(state.shown()) if state is not None else {}
        for inner in fields_in(record):
            own = self._within(expiry_in(inner), expiry)
            if not is_past(own, cluster_time.now_s()):
                field = Field(type_in(inner), key_bytes(name_in(inner, "field")))
                self.add((*path, *field), present.pop(field, None), inner, own)
        for field in present:
            self.remove((*path, *field), "delete")


_BY_TYPE: dict[str, Callable[[Plan, FieldPath, Any, Record, Expiry], None]] = {
    **dict.fromkeys(("register", "lww"), Plan._values),
    **dict.fromkeys(("set", "rwset", "gset"), Plan._members),
    **dict.fromkeys(("flag", "dwflag"), Plan._flag),
    **dict.fromkeys(("maxreg", "minreg"), Plan._number),
    "counter": Plan._counter,
    "bcounter": Plan._bounded_counter,
    "hll": Plan._sketch,
    "board": Plan._scores,
    "map": Plan._fields,
}


def _grouped(members: dict[bytes, Expiry], at_once: int) -> list[tuple[Expiry, list[bytes]]]:
    """Divide members into those that one operation can write. Raises `InvalidRequest` if a client cannot read one."""
    by_expiry: dict[Expiry, list[bytes]] = {}
    for member, own in members.items():
        element_value(member, CBOR)
        by_expiry.setdefault(own, []).append(member)
    return [(own, same[at : at + at_once]) for own, same in by_expiry.items() for at in range(0, len(same), at_once)]
