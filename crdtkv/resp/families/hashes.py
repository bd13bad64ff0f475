"""Hashes: maps with a register for each field, or a counter for one that `HINCRBY` has made.

A name that has both is one field, as for a key (`string_values`).
"""

from collections.abc import Callable
from typing import Any

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.crdt.deltas import KEEP
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.map import ANY_TYPE, Map
from crdtkv.errors import InvalidRequest
from crdtkv.ids import key_bytes
from crdtkv.resp.protocol.arguments import drawn, pairs, random_options, scan_options
from crdtkv.resp.protocol.numbers import fraction, fractional_sum, integer, is_float, sum_of
from crdtkv.resp.protocol.replies import OK, Pairs, Reply
from crdtkv.resp.protocol.table import Arguments, Table, reads, writes
from crdtkv.resp.stored.keyspace import STRINGS, Guard, Keyspace, Step
from crdtkv.resp.stored.string_values import (
    String,
    absorbed,
    incremented,
    is_number,
    overwritten,
    stored_form,
    string_of,
    text_of,
)
from crdtkv.resp.stored.values import chunks, shown_value, stored

#: By name and type.
Fields = dict[bytes, dict[str, Any]]


class Hashes:
    """The commands for hashes."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "hset": writes(-4, self._hset),
            "hmset": writes(-4, self._hmset),
            "hsetnx": writes(4, self._hsetnx),
            "hdel": writes(-3, self._hdel),
            "hincrby": writes(4, self._hincrby),
            "hincrbyfloat": writes(4, self._hincrbyfloat),
            "hget": reads(3, self._hget),
            "hmget": reads(-3, self._hmget),
            "hstrlen": reads(3, self._hstrlen),
            "hexists": reads(3, self._hexists),
            "hlen": reads(2, self._hlen),
            "hgetall": reads(2, self._hgetall),
            "hkeys": reads(2, self._hkeys),
            "hvals": reads(2, self._hvals),
            "hrandfield": reads(-2, self._hrandfield),
            "hscan": reads(-3, self._hscan),
        }

    async def _hset(self, arguments: Arguments) -> Reply:
        key, new = arguments[0], {key_bytes(name): value for name, value in pairs(arguments[1:])}
        types, guard = await self._keyspace.about("map", key, "types", [*new])
        held = dict(zip(new, types, strict=True))
        await self._set(key, new, held, guard)
        return int(types.count([]))

    async def _hmset(self, arguments: Arguments) -> Reply:
        await self._hset(arguments)
        return OK

    async def _hsetnx(self, arguments: Arguments) -> Reply:
        key, name, value = arguments
        return await self._keyspace.exclusively(key, lambda keyspace: Hashes(keyspace)._claim(key, name, value))

    async def _claim(self, key: bytes, name: bytes, value: bytes) -> Reply:
        [held], guard = await self._keyspace.about("map", key, "types", [name])
        if not held:
            await self._set(key, {name: value}, {name: held}, guard)
        return int(not held)

    async def _hdel(self, arguments: Arguments) -> Reply:
        key, names = arguments[0], [*dict.fromkeys(arguments[1:])]
        types, guard = await self._keyspace.about("map", key, "types", names)
        held = {name: tags for name, tags in zip(names, types, strict=True) if tags}
        if self._keyspace.features.several_at_once:
            steps = [["update", [], "remove", *some] for some in chunks([*held])]
            await self._keyspace.write_all("map", key, steps, guard)
        else:
            await self._change(key, [[tag, name, "delete"] for name in held for tag in held[name]])
        return len(held)

    async def _hincrby(self, arguments: Arguments) -> Reply:
        key, name, amount = arguments[0], arguments[1], integer(arguments[2])
        [held], guard = await self._keyspace.about("map", key, "types", [name])
        if held in ([], ["counter"]):
            if held:
                sum_of(int(await self._hget([key, name]) or 0), amount)
            step = ["update", ["counter", name], "increment", amount]
            return int(await self._keyspace.write("map", key, step, guard))

        def add(old: bytes) -> bytes:
            return b"%d" % sum_of(integer(old, "hash value is not an integer"), amount)

        return int(await self._count(key, name, add))

    async def _hincrbyfloat(self, arguments: Arguments) -> Reply:
        key, name, amount = arguments[0], arguments[1], fraction(arguments[2], "value is NaN or Infinity")

        def add(old: bytes) -> bytes:
            if not is_float(old):
                raise InvalidRequest("hash value is not a float")
            return fractional_sum(old, amount)

        return await self._count(key, name, add)

    async def _hget(self, arguments: Arguments) -> bytes | None:
        [value] = await self._values(*arguments)
        return value

    async def _hmget(self, arguments: Arguments) -> Reply:
        return [*await self._values(*arguments)]

    async def _hstrlen(self, arguments: Arguments) -> Reply:
        return len(await self._hget(arguments) or b"")

    async def _hexists(self, arguments: Arguments) -> Reply:
        return int(any((await self._keyspace.about("map", arguments[0], "types", arguments[1:])).found))

    async def _hlen(self, arguments: Arguments) -> Reply:
        return await self._keyspace.size("map", arguments[0])

    async def _hgetall(self, arguments: Arguments) -> dict[bytes, Any]:
        state = await self._keyspace.whole("map", arguments[0])
        return {} if state is None else {name: _shown(states) for name, states in fields_by_name(state).items()}

    async def _hkeys(self, arguments: Arguments) -> Reply:
        return [*await self._hgetall(arguments)]

    async def _hvals(self, arguments: Arguments) -> Reply:
        return [*(await self._hgetall(arguments)).values()]

    async def _hrandfield(self, arguments: Arguments) -> Reply:
        count, with_values = random_options(arguments[1:], b"WITHVALUES")
        found = drawn([*(await self._hgetall(arguments)).items()], count)
        if count is None:
            return found[0][0] if found else None
        return Pairs(found) if with_values else [name for name, _ in found]

    async def _hscan(self, arguments: Arguments) -> Reply:
        """Return all matching fields as one page, as Redis does for a small hash."""
        fields = await self._hgetall(arguments)
        matches = scan_options(arguments[1 : None if fields else 2]).matches
        return [b"0", [part for pair in fields.items() if matches(pair[0]) for part in pair]]

    async def _values(self, key: bytes, *names: bytes) -> list[bytes | None]:
        found, _ = await self._all_fields(key, [*names])
        return [_shown(found[name]) if name in found else None for name in names]

    async def _all_fields(self, key: bytes, names: Arguments) -> tuple[Fields, CausalContext]:
        """Return some fields, and a context that all of them have seen."""
        found: Fields = {}
        contexts = []
        for some in chunks(names):
            fields, entry, _ = await self._fields(key, some)
            found |= fields
            contexts.append(entry.context)
        return found, contexts[0] if contexts else EMPTY

    async def _fields(self, key: bytes, names: Arguments) -> tuple[Fields, Entry, Guard]:
        encoded, guard = await self._keyspace.query("map", key, "fields", ANY_TYPE, *names)
        entry = Entry.from_bytes(encoded)
        assert isinstance(entry.state, Map)
        if entry.state.is_empty:
            await self._keyspace.check_type("map", key)
        return fields_by_name(entry.state), entry, guard

    async def _set(self, key: bytes, new: dict[bytes, bytes], held: dict[bytes, list[str]], guard: Guard) -> None:
        """Write fields that have the types `held`. Only the note of a number depends on what was there."""
        old, read = await self._all_fields(key, [name for name in new if is_number(new[name])])
        values = {name: overwritten(_string_of(old.get(name, {})), None, stored(new[name]), read) for name in new}
        await self._change(key, [step for name in new for step in _put(name, values[name], held[name])], guard)

    async def _count(self, key: bytes, name: bytes, function: Callable[[bytes], bytes]) -> bytes:
        """Increment a field to a function of it, as a register."""
        return await self._keyspace.in_turn(
            "map", key, "hincrby", lambda on: Hashes(on)._count_now(key, name, function)
        )

    async def _count_now(self, key: bytes, name: bytes, function: Callable[[bytes], bytes]) -> bytes:
        keyspace = self._keyspace
        found, entry, guard = await self._fields(key, [name])
        states, read = found.get(name, {}), entry.context
        old = _shown(states) if states else b"0"
        before = _string_of(states)
        if not states.keys() <= {*STRINGS}:
            before = overwritten(None, None, stored(old), read)
        after = incremented(before, function(old), read, keyspace.datacenter, keyspace.now_ms)
        steps = field_steps(keyspace, _put(name, after, [*states]))
        if keyspace.features.kept_field_expiry and keyspace.may_expire(entry):
            steps = [[KEEP, name, *step] for step in steps]
        await keyspace.write_all("map", key, steps, guard)
        return after.text

    async def _change(self, key: bytes, changes: list[Step], guard: Guard = None) -> None:
        await self._keyspace.write_all("map", key, field_steps(self._keyspace, changes), guard)


def field_steps(keyspace: Keyspace, changes: list[Step]) -> list[Step]:
    """Return as few operations as the cluster allows for changes of fields, each `[type, name, operation, …]`."""
    if keyspace.features.several_at_once and len(changes) > 1:
        return [["update", [], "batch", *some] for some in chunks(changes)]
    return [["update", change[:2], *change[2:]] for change in changes]


def fields_by_name(state: Map) -> Fields:
    """Return the visible fields of a map."""
    found: Fields = {}
    for field, inner in sorted(state.shown(), key=lambda pair: pair[0].name):
        found.setdefault(field.name, {})[field.type_tag] = inner
    return found


def _string_of(states: dict[str, Any]) -> String | None:
    """Return a field for a write that makes it a register alone."""
    string = string_of(states.get("register"), states.get("counter"))
    return None if string is None else absorbed(string, states.get("counter"))


def _shown(states: dict[str, Any]) -> bytes:
    """Return the value of a name. Of other types than a string's, the last in the alphabet hides the others."""
    last = max(states)
    return (
        (text_of(states.get("register"), states.get("counter")) or b"")
        if last in STRINGS
        else shown_value(states[last])
    )


def _put(name: bytes, value: String, held: list[str]) -> list[Step]:
    """Return the changes that make a field a register; `held` are its present types."""
    replaced = [[type_tag, name, "delete"] for type_tag in held if type_tag != "register"]
    return [["register", name, "put", stored_form(value)], *replaced]
