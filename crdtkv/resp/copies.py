"""`RENAME` and `COPY`, and giving a key a whole new value.

The keys are on different nodes, so `RENAME` takes two writes. It copies the value first, so a gateway that fails leaves
both keys, and never neither. Then it takes the source as it is by then, and copies again if that has changed. If it
cannot take the source, it gives the destination its old value back.
"""

from functools import partial
from typing import Any, NamedTuple

from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.map import Map
from crdtkv.crdt.register import Register
from crdtkv.errors import CrdtkvError, InvalidRequest
from crdtkv.resp.arguments import syntax_error
from crdtkv.resp.draft import Draft, Lifetime
from crdtkv.resp.hashes import field_steps, fields_by_name
from crdtkv.resp.keyspace import STRINGS, Incomplete, Keyspace, Step
from crdtkv.resp.replies import OK, Reply
from crdtkv.resp.sorted_sets import score_steps
from crdtkv.resp.string_values import overwritten, stored_form, string_of
from crdtkv.resp.table import TWO_KEYS, Arguments, Table, writes
from crdtkv.resp.values import chunks


class Value(NamedTuple):
    """The operations that make a value from nothing, and the Unix time in milliseconds at which it expires."""

    type_tag: str
    steps: list[Step]
    ends_ms: int | None = None


class Copies:
    """The commands that give a value another key."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "rename": writes(3, partial(self._rename, True), TWO_KEYS),
            "renamenx": writes(3, partial(self._rename, False), TWO_KEYS),
            "copy": writes(-3, self._copy, TWO_KEYS),
        }

    async def _rename(self, overwrites: bool, arguments: Arguments) -> Reply:
        keyspace, (source, destination) = self._keyspace, arguments
        async with keyspace.turn(source, destination):
            value = await keyspace.atomically(source, _read)
            if value is None:
                raise InvalidRequest("no such key")
            copy = None if source == destination else await self._write(destination, value, overwrites)
            if copy is not None:
                await self._finish(source, copy, value)
        return OK if overwrites else int(copy is not None)

    async def _finish(self, source: bytes, copy: Draft, copied: Value) -> None:
        """Take the source of a copy."""
        try:
            taken = await self._keyspace.atomically(source, _take)
        except CrdtkvError as error:
            if not error.maybe_applied and not isinstance(error, Incomplete):
                await self._take_back(copy, error)
            raise
        if taken is None:
            await self._take_back(copy, None)
            raise InvalidRequest("no such key")
        try:
            if taken != copied:
                await self._write(copy.key, taken, True)
        except CrdtkvError as error:
            raise Incomplete(f"the destination lacks the writes that the source got meanwhile: {error}") from None

    async def _take_back(self, copy: Draft, cause: CrdtkvError | None) -> None:
        """Restore a destination, unless it was written since: that may be the command that has taken the source."""

        async def restore(draft: Draft) -> bool:
            if copy.is_last(draft):
                await replace(draft, await _read(Draft(copy.snapshot)))
            return copy.is_last(draft)

        try:
            is_restored = await self._keyspace.atomically(copy.key, restore)
        except CrdtkvError as error:
            is_restored, cause = False, error
        if not is_restored and cause is not None:
            raise Incomplete(f"the value was copied, and the source still has it: {cause}")

    async def _copy(self, arguments: Arguments) -> Reply:
        source, destination, *options = arguments
        if any(option.upper() != b"REPLACE" for option in options):
            raise syntax_error()
        if source == destination:
            raise InvalidRequest("source and destination objects are the same")
        value = await self._keyspace.atomically(source, _read)
        return int(value is not None and await self._write(destination, value, bool(options)) is not None)

    async def _write(self, key: bytes, value: Value, overwrites: bool) -> Draft | None:
        """Write a value unless the key must be new and is not; return the draft that was committed."""

        async def change(draft: Draft) -> Draft | None:
            if draft.types and not overwrites:
                return None
            await replace(draft, value)
            return draft

        return await self._keyspace.atomically(key, change, overwrites)


async def replace(draft: Draft, value: Value | None) -> None:
    """Give a key a new value; an empty collection deletes it."""
    await draft.delete(draft.key, draft.types)
    if value is None or not value.steps:
        return
    ttl_s = None if value.ends_ms is None else max(1, value.ends_ms - draft.now_ms) / 1000
    if value.type_tag == "register":
        draft.set_string(value.steps[0][1], Lifetime(ttl_s))
        return
    await draft.write_all(value.type_tag, draft.key, value.steps)
    if ttl_s is not None:
        await draft.write(value.type_tag, draft.key, [SET_EXPIRY], None, ttl_s)


async def _read(draft: Draft) -> Value | None:
    if not draft.types:
        return None
    type_tag = draft.types[0]
    state: Any = draft.entries[type_tag].state
    steps: list[Step]
    if type_tag == "register":
        assert draft.value is not None
        steps = [["put", draft.value.encoded]]
    elif type_tag == "counter":
        steps = [["increment", state.value]]
    elif isinstance(state, Map):
        steps = field_steps(draft, [_field(name, states) for name, states in fields_by_name(state).items()])
    elif type_tag == "board":
        steps = score_steps(draft, dict(state.ranking()))
    else:
        steps = [["add", *some] for some in chunks(state.members)] if type_tag == "set" else [["add", [state.joined]]]
    return Value(type_tag, steps, draft.ends_ms)


async def _take(draft: Draft) -> Value | None:
    value = await _read(draft)
    await draft.delete(draft.key, [tag for tag in draft.types if tag in STRINGS] or draft.types[:1])
    return value


def _field(name: bytes, states: dict[str, Any]) -> Step:
    """Return the step of a map that makes a field again."""
    for type_tag in states.keys() - STRINGS:
        raise InvalidRequest(f"a hash with a field of type {type_tag} cannot be copied")
    register: Register | None = states.get("register")
    string = string_of(register, states.get("counter"))
    assert string is not None
    if register is None:
        return ["counter", name, "increment", int(string.text)]
    return ["register", name, "put", stored_form(overwritten(None, None, string.encoded))]
