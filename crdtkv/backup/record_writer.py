"""Makes a key equal to its record, expiries included, by writing only the differences.

Concurrent writes of other clients are kept. Grow-only types (gset, maxreg, minreg, hll) are joined with the current
value instead of replacing it.
"""

import time
from collections.abc import Awaitable, Callable
from typing import Any, Literal

from crdtkv.backup.lifetimes import Expiry, earliest, expiry_of, is_past, is_same, part_expiries
from crdtkv.backup.records import (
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
from crdtkv.client.bucket import Bucket
from crdtkv.client.codecs import CBOR
from crdtkv.client.entry import ValueEntry
from crdtkv.client.expiring import cutoff_s_of, has_key_expiry
from crdtkv.client.values import element_value
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.hll import REGISTERS, registers_of
from crdtkv.crdt.map import Field
from crdtkv.crdt.number import MAX_WHOLE, checked_number, rank
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest
from crdtkv.ids import key_bytes

#: The number of members that are added or removed with one request.
MEMBERS_AT_ONCE = 1000
#: How a node before 0.3.0 refuses a sketch. It does store one that a newer node coordinated.
_NO_SKETCHES = "add takes one or more elements"

Outcome = Literal["written", "unchanged", "expired", "left_out"]


async def write_record(
    bucket: Bucket[Any], record: Record, has_ttl: bool = False, present: ValueEntry[Any] | None = None
) -> Outcome:
    """Make a key equal to a record; an expired record leaves the key alone.

    If the bucket `has_ttl`, a record without `expires_at_s` gets that default; with null it never expires. `present`
    is the key's entry, if the caller has read it: later writes of others then count as concurrent.

    Raises:
        InvalidRequest: the record is invalid.
        CrdtkvError: a read or a write failed. Parts of the record may be written; a second call writes the rest.
    """
    check_record(record)
    cutoff = expiry_in(record, CUTOFF)
    expiry = earliest(expiry_in(record), cutoff)
    if is_past(expiry, time.time()):
        return "expired"
    handle = bucket.of_type(type_in(record), name_in(record))
    if type_in(record) in REPLACED_WHOLE or not has_key_expiry(handle):
        cutoff = None  # the writes get it as their time to live
    if present is None:
        present = await handle.entry()
    present_cutoff = await cutoff_s_of(handle, present)
    has_written = not is_same(present_cutoff, cutoff)
    if has_written and present_cutoff is not None:
        await handle.persist()
        present = await handle.entry()
    writer = _Writer(bucket, present, has_ttl and expiry is None and "expires_at_s" not in record, cutoff)
    has_written |= await writer.write(handle, present.state if present.exists else None, record, expiry)
    if has_written and cutoff is not None:
        await handle.expire(max(0.001, cutoff - time.time()))
    return "left_out" if writer.has_left_out else "written" if has_written else "unchanged"


class _Writer:
    """Writes one key. Its methods take a handle, the visible state (or None), the record, and the record's expiry."""

    def __init__(self, bucket: Bucket[Any], present: ValueEntry[Any], uses_bucket_ttl: bool, cutoff: Expiry) -> None:
        self._cutoff = cutoff
        self._bucket = bucket
        self._uses_bucket_ttl = uses_bucket_ttl
        self._context = present.context
        self._expiries = present.expiries
        self.has_left_out = False
        self._by_type: dict[str, Callable[[Any, Any, Record, Expiry], Awaitable[bool]]] = {
            **dict.fromkeys(("register", "lww"), self._values),
            **dict.fromkeys(("set", "rwset", "gset"), self._members),
            **dict.fromkeys(("flag", "dwflag"), self._flag),
            **dict.fromkeys(("maxreg", "minreg"), self._number),
            "counter": self._counter,
            "bcounter": self._bounded_counter,
            "hll": self._sketch,
            "board": self._scores,
            "map": self._fields,
        }

    async def write(self, handle: Any, state: Any, record: Record, expiry: Expiry) -> bool:
        """Write the differences; return whether there were any."""
        return await self._by_type[type_in(record)](handle, state, record, expiry)

    def _ttl(self, expiry: Expiry) -> float | None:
        if expiry is None:
            return None if self._uses_bucket_ttl else 0
        if expiry == self._cutoff:
            return 0  # it expires with its key, so that `persist` and a later `expire` apply to it
        return max(0.001, expiry - time.time())

    def _matches(self, present: Expiry, wanted: Expiry) -> bool:
        return (wanted is None and self._uses_bucket_ttl) or is_same(present, wanted)

    def _expires_at(self, state: Any, wanted: Expiry) -> bool:
        return state is not None and self._matches(expiry_of(state, self._expiries), wanted)

    def _parts(self, state: Any, record: Record, expiry: Expiry) -> tuple[dict[bytes, Expiry], set[bytes], list[bytes]]:
        """Return the record's unexpired parts, those that are stored with the right expiry, and the surplus ones."""
        now_s, present = time.time(), part_expiries(state, self._expiries)
        wanted = {part: own for part, own in parts_in(record, expiry).items() if not is_past(own, now_s)}
        stored = {part for part, own in wanted.items() if part in present and self._matches(present[part], own)}
        return wanted, stored, [part for part in present if part not in wanted]

    async def _values(self, handle: Any, state: Any, record: Record, expiry: Expiry) -> bool:
        wanted, stored, surplus = self._parts(state, record, expiry)
        if len(stored) == len(wanted) and not surplus:
            return False
        context = self._context if type_in(record) == "register" else None
        for value, own in reversed(wanted.items()):  # the winner last, so that it has the highest timestamp
            await handle.put(cbor.decode_value(value), context=context, ttl=self._ttl(own))
        return bool(wanted)

    async def _counter(self, handle: Any, state: Any, record: Record, expiry: Expiry) -> bool:
        amount = whole_in(record)
        if self._expires_at(state, expiry):
            amount -= state.value
            if not amount:
                return False
        elif state is not None:
            checked_number(amount)
            await handle.delete()  # an increment cannot replace the expiries of earlier ones
        await handle.increment(amount, ttl=self._ttl(expiry))
        return True

    async def _bounded_counter(self, handle: Any, state: Any, record: Record, expiry: Expiry) -> bool:
        difference = whole_in(record) - (state.value if state is not None else 0)
        if difference:
            await (handle.decrement(-difference) if difference < 0 else handle.increment(difference))
        return bool(difference)

    async def _members(self, handle: Any, state: Any, record: Record, expiry: Expiry) -> bool:
        wanted, stored, surplus = self._parts(state, record, expiry)
        missing: dict[Expiry, list[Any]] = {}
        for member, own in wanted.items():
            if member not in stored:
                missing.setdefault(own, []).append(element_value(member, CBOR))
        extra = [] if type_in(record) == "gset" else [element_value(member, CBOR) for member in surplus]
        for own, members in missing.items():
            for start in range(0, len(members), MEMBERS_AT_ONCE):
                await handle.add(*members[start : start + MEMBERS_AT_ONCE], ttl=self._ttl(own))
        for start in range(0, len(extra), MEMBERS_AT_ONCE):
            await handle.remove(*extra[start : start + MEMBERS_AT_ONCE], context=self._context)
        return bool(missing or extra)

    async def _flag(self, handle: Any, state: Any, record: Record, expiry: Expiry) -> bool:
        is_on = flag_in(record)
        if self._expires_at(state, expiry) if is_on else state is None:
            return False
        await (handle.enable(ttl=self._ttl(expiry)) if is_on else handle.disable(context=self._context))
        return True

    async def _number(self, handle: Any, state: Any, record: Record, expiry: Expiry) -> bool:
        wanted, sign = number_in(record), 1 if type_in(record) == "maxreg" else -1
        adds = state is None or sign * wanted > sign * state.joined
        covers = adds or wanted == state.joined
        if not self._needs_join(state, expiry, adds, covers):
            return False
        if self._resists_expiry(state, expiry):
            await handle.delete(context=self._context)
        await handle.set(wanted, ttl=self._ttl(expiry))
        return True

    async def _sketch(self, handle: Any, state: Any, record: Record, expiry: Expiry) -> bool:
        sketch = sketch_in(record)
        wanted, present = registers_of(sketch), registers_of(state.joined) if state is not None else bytes(REGISTERS)
        union = bytes(map(max, wanted, present))
        if not self._needs_join(state, expiry, adds=union != present, covers=union == wanted):
            return False
        try:
            await self._add_sketch(handle, sketch, expiry)
        except InvalidRequest as error:
            if _NO_SKETCHES not in str(error):
                raise
            self.has_left_out = True
            return False
        if self._resists_expiry(state, expiry):  # delete only now that the node is known to accept sketches
            joined = await handle.entry()
            if joined.exists and joined.state.joined == sketch:
                await handle.delete(context=joined.context)
                await self._add_sketch(handle, sketch, expiry)
        return True

    async def _add_sketch(self, handle: Any, sketch: bytes, expiry: Expiry) -> None:
        await handle._ref.write("add", [[sketch]], None, None, ttl=self._ttl(expiry))

    def _needs_join(self, state: Any, expiry: Expiry, adds: bool, covers: bool) -> bool:
        """Return whether a record `adds` to a joined value, or `covers` all of it and expires at another time."""
        return adds or (covers and not self._expires_at(state, expiry))

    def _resists_expiry(self, state: Any, expiry: Expiry) -> bool:
        """Return whether a joined value must be deleted to get an expiry: a join keeps the later one."""
        return state is not None and expiry is not None and not self._expires_at(state, expiry)

    async def _scores(self, handle: Any, state: Any, record: Record, expiry: Expiry) -> bool:
        wanted, stored, surplus = self._parts(state, record, expiry)
        scores = scores_in(record)
        differing = [one for one in wanted if one not in stored or rank(state.scores[one].value) != rank(scores[one])]
        for member in differing:
            name, score = element_value(member, CBOR), scores[member]
            base = max(-MAX_WHOLE, min(score, MAX_WHOLE)) if type(score) is int else score
            await handle.set(name, base, ttl=self._ttl(wanted[member]))
            if base != score:
                await handle.increment(name, score - base, ttl=self._ttl(wanted[member]))
        for member in surplus:
            await handle.remove(element_value(member, CBOR))
        return bool(differing or surplus)

    async def _fields(self, handle: Any, state: Any, record: Record, expiry: Expiry) -> bool:
        has_written = False
        present = dict(state.shown()) if state is not None else {}
        for inner in fields_in(record):
            own = earliest(expiry_in(inner), expiry)
            if not is_past(own, time.time()):
                field = Field(type_in(inner), key_bytes(name_in(inner, "field")))
                has_written |= await self.write(handle.of_type(*field), present.pop(field, None), inner, own)
        for field in present:
            await handle.of_type(*field).delete()
        return has_written or bool(present)
