"""Hashes: maps with a register for each field, or a counter for one that `HINCRBY` has made."""

from typing import Any

from crdtkv.client.values import fields_of
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.map import ANY_TYPE, Map
from crdtkv.errors import InvalidRequest
from crdtkv.ids import key_bytes
from crdtkv.resp.arguments import drawn, pairs, random_options, scan_options
from crdtkv.resp.keyspace import Guard, Keyspace
from crdtkv.resp.numbers import fraction, fractional_sum, integer, sum_of
from crdtkv.resp.replies import OK, Pairs, Reply
from crdtkv.resp.table import Arguments, Table, reads, rewrites, writes
from crdtkv.resp.values import bytes_of, chunks, shown_value, stored

#: The change of one field: `[type, name, operation, argument…]`.
Step = list[object]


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
            "hincrbyfloat": rewrites(4, self._hincrbyfloat),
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
        steps = [step for name, held in zip(new, types, strict=True) for step in _put(name, new[name], held)]
        await change_fields(self._keyspace, key, steps, guard)
        return int(types.count([]))

    async def _hmset(self, arguments: Arguments) -> Reply:
        await self._hset(arguments)
        return OK

    async def _hsetnx(self, arguments: Arguments) -> Reply:
        key, name, value = arguments
        [held], guard = await self._keyspace.about("map", key, "types", [name])
        if not held:
            await change_fields(self._keyspace, key, _put(name, value, held), guard)
        return int(not held)

    async def _hdel(self, arguments: Arguments) -> Reply:
        key, names = arguments[0], [*dict.fromkeys(arguments[1:])]
        types, guard = await self._keyspace.about("map", key, "types", names)
        held = {name: tags for name, tags in zip(names, types, strict=True) if tags}
        fields = self._keyspace.ref("map", key)
        if fields.changes_several:
            await self._keyspace.write_each(
                fields, "update", [[[], "remove", *some] for some in chunks([*held])], guard
            )
        else:
            await change_fields(self._keyspace, key, [[tag, name, "delete"] for name in held for tag in held[name]])
        return len(held)

    async def _hincrby(self, arguments: Arguments) -> Reply:
        key, name, amount = arguments[0], arguments[1], integer(arguments[2])
        [held], guard = await self._keyspace.about("map", key, "types", [name])
        if held in ([], ["counter"]):
            if held:
                sum_of(int(await self._hget([key, name]) or 0), amount)
            step = [["counter", name], "increment", amount]
            return int(await self._keyspace.write(self._keyspace.ref("map", key), "update", step, guard))
        async with self._keyspace.turn(key):
            found, guard = await self._fields(key, [name])
            try:
                number = integer(shown_value(found[name][-1]) if found else b"0")
            except InvalidRequest:
                raise InvalidRequest("hash value is not an integer") from None
            await self._replace(key, name, b"%d" % sum_of(number, amount), found, guard)
        return number + amount

    async def _hincrbyfloat(self, arguments: Arguments) -> Reply:
        key, name, amount = arguments[0], arguments[1], fraction(arguments[2])
        found, guard = await self._fields(key, [name])
        total = fractional_sum(shown_value(found[name][-1]) if found else None, amount)
        await self._replace(key, name, total, found, guard)
        return total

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
        return {} if state is None else {bytes_of(name): bytes_of(value) for name, value in fields_of(state).items()}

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
        found: dict[bytes, list[Any]] = {}
        for some in chunks([*names]):
            found |= (await self._fields(key, some))[0]
        return [shown_value(found[name][-1]) if name in found else None for name in names]

    async def _fields(self, key: bytes, names: Arguments) -> tuple[dict[bytes, list[Any]], Guard]:
        """Return the states of fields by name, sorted by type: the last hides a counter that was made concurrently."""
        encoded, guard = await self._keyspace.query("map", key, "fields", ANY_TYPE, *names)
        fields = Entry.from_bytes(encoded).state
        assert isinstance(fields, Map)
        found: dict[bytes, list[Any]] = {}
        for field, state in fields.shown():
            found.setdefault(field.name, []).append(state)
        if not found:
            await self._keyspace.size("map", key)
        return found, guard

    async def _replace(
        self, key: bytes, name: bytes, value: bytes, found: dict[bytes, list[Any]], guard: Guard
    ) -> None:
        held = [state.type_tag for state in found.get(name, ())]
        await change_fields(self._keyspace, key, _put(name, value, held), guard)


async def change_fields(keyspace: Keyspace, key: bytes, steps: list[Step], guard: Guard = None) -> None:
    """Change fields of a map, in as few operations as the cluster allows."""
    fields = keyspace.ref("map", key)
    parts: list[list[object]]
    if fields.changes_several and len(steps) > 1:
        parts = [[[], "batch", *some] for some in chunks(steps, MAX_ELEMENTS)]
    else:
        parts = [[step[:2], *step[2:]] for step in steps]
    await keyspace.write_each(fields, "update", parts, guard)


def _put(name: bytes, value: bytes, held: list[str]) -> list[Step]:
    """Return the steps that make a field a register; `held` are its present types."""
    replaced: list[Step] = [[type_tag, name, "delete"] for type_tag in held if type_tag != "register"]
    return [["register", name, "put", stored(value)], *replaced]
