"""`RENAME` and `COPY`, and giving a key a whole new value.

The keys are on different nodes, so `RENAME` takes two writes. It copies the value, and deletes the source only if that
is unchanged; otherwise it copies again. Wherever a gateway fails, one of the keys has every write. If it cannot delete
the source, it gives the destination its old value back.
"""

from functools import partial
from typing import Any, NamedTuple

from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.map import Map
from crdtkv.crdt.register import Register
from crdtkv.errors import CrdtkvError, InvalidRequest
from crdtkv.resp.families.hashes import field_steps, fields_by_name
from crdtkv.resp.families.sorted_sets import score_steps
from crdtkv.resp.protocol.arguments import syntax_error
from crdtkv.resp.protocol.replies import OK, Reply
from crdtkv.resp.protocol.table import TWO_KEYS, Arguments, Table, writes
from crdtkv.resp.stored.draft import Draft, Lifetime, Snapshot
from crdtkv.resp.stored.keyspace import STRINGS, Incomplete, Keyspace, Step
from crdtkv.resp.stored.string_values import overwritten, stored_form, string_of
from crdtkv.resp.stored.values import chunks


class Value(NamedTuple):
    """The operations that make a value from nothing, and the Unix time in milliseconds at which it expires.

    That is 0 for never, and None for the default of the bucket.
    """

    type_tag: str
    steps: list[Step]
    ends_ms: int | None = None


class _Copy(NamedTuple):
    """The last value that a `RENAME` has written to its destination, and the destination to restore.

    `is_alone` is false if another client has written between two copies: `before` is then what that client has left.
    """

    value: Value
    written: Draft
    before: Snapshot
    is_alone: bool = True

    async def is_in(self, later: Draft) -> bool:
        """Return whether the destination holds this copy, and no write since."""
        found = await _read(later) if self.written.is_last(later) else None
        return found is not None and found.steps == self.value.steps

    async def replaced(self, value: Value, written: Draft) -> "_Copy":
        """Return the next copy."""
        if await self.is_in(Draft(written.snapshot)):
            return self._replace(value=value, written=written)
        return _Copy(value, written, written.snapshot, False)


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
        copy: _Copy | None = None

        async def move(draft: Draft) -> bool | None:
            nonlocal copy
            value = await _read(draft)
            if value is None or source == destination:
                return None if value is None else False
            if copy is None or copy.value != value:
                written = await self._write(destination, value, overwrites or copy is not None)
                if written is None:
                    return False
                copy = _Copy(value, written, written.snapshot) if copy is None else await copy.replaced(value, written)
            await draft.delete(source, [tag for tag in draft.types if tag in STRINGS] or draft.types[:1])
            return True

        async with keyspace.turn(source, destination):
            try:
                is_moved = await keyspace.atomically(source, move)
            except CrdtkvError as error:
                if copy is not None and not error.maybe_applied and not isinstance(error, Incomplete):
                    await self._take_back(copy, error)
                raise
            if is_moved is None:
                if copy is not None:
                    await self._take_back(copy, None)
                raise InvalidRequest("no such key")
        return OK if overwrites else int(is_moved)

    async def _take_back(self, copy: _Copy, cause: CrdtkvError | None) -> None:
        """Restore a destination, unless it was written since: that may be the command that has taken the source."""

        async def restore(draft: Draft) -> bool:
            if not await copy.is_in(draft):
                return False
            await replace(draft, await _read(Draft(copy.before)))
            return copy.is_alone

        try:
            is_restored = await self._keyspace.atomically(copy.written.key, restore)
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
    ttl_s = value.ends_ms and max(1, value.ends_ms - draft.now_ms) / 1000
    if value.type_tag == "register":
        draft.set_string(value.steps[0][1], Lifetime(ttl_s))
        return
    await draft.write_all(value.type_tag, draft.key, value.steps)
    if ttl_s is not None:
        await draft.write(value.type_tag, draft.key, [SET_EXPIRY], None, ttl_s)


async def _read(draft: Draft) -> Value | None:
    if not draft.types:
        return None
    type_tag, draft.reads_expiry = draft.types[0], True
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
    return Value(type_tag, steps, draft.ends_ms or (0 if draft.default_ttl_s else None))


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
