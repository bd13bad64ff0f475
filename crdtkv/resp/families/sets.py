"""Sets: add-wins sets. A member that a Python program stored as a number is found under its text."""

from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.guards import ANSWER, guard_of
from crdtkv.crdt.queries import Query
from crdtkv.errors import CrdtkvError
from crdtkv.resp.protocol.arguments import count_of, drawn, random_options, scan_options, syntax_error
from crdtkv.resp.protocol.replies import Reply
from crdtkv.resp.protocol.table import TWO_KEYS, Arguments, Table, reads, rewrites, writes
from crdtkv.resp.stored.keyspace import Guard, Keyspace
from crdtkv.resp.stored.stored_keys import StoredKeys
from crdtkv.resp.stored.values import chunks, shown_member, spellings, stored


class Sets:
    """The commands for one set."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "sadd": writes(-3, self._sadd),
            "srem": writes(-3, self._srem),
            "spop": rewrites("set", -2, self._spop),
            "smove": writes(4, self._smove, TWO_KEYS),
            "smembers": reads(2, self._smembers),
            "sismember": reads(3, self._sismember),
            "smismember": reads(-3, self._smismember),
            "scard": reads(2, self._scard),
            "srandmember": reads(-2, self._srandmember),
            "sscan": reads(-3, self._sscan),
        }

    async def _sadd(self, arguments: Arguments) -> Reply:
        key, names = arguments[0], [*dict.fromkeys(arguments[1:])]
        held, guard = await self._held(key, names)
        # A member that exists is added again, so that it survives a concurrent removal elsewhere.
        members = [found[0] if found else stored(name) for name, found in zip(names, held, strict=True)]
        await self._write(key, "add", members, guard)
        return held.count([])

    async def _srem(self, arguments: Arguments) -> Reply:
        held, guard = await self._held(arguments[0], [*dict.fromkeys(arguments[1:])])
        await self._write(arguments[0], "remove", [member for members in held for member in members], guard)
        return sum(map(bool, held))

    async def _spop(self, arguments: Arguments) -> Reply:
        key, *options = arguments
        if options[1:]:
            raise syntax_error()
        count = count_of(options[0]) if options else None
        state = await self._keyspace.whole("set", key)
        members = drawn(state.members if state is not None else [], count)
        guard = guard_of(ANSWER, Query((), "has", (*members,)), [True] * len(members))
        await self._write(key, "remove", members, guard if len(members) <= MAX_ELEMENTS else None)
        names = map(shown_member, members)
        return set(names) if options else next(names, None)

    async def _smove(self, arguments: Arguments) -> Reply:
        source, destination, name = arguments
        [members], guard = await self._held(source, [name])
        if members or await self._keyspace.size("set", source):
            await self._keyspace.size("set", destination)
        if members and source != destination:
            await self._move(source, destination, members, guard)
        return int(bool(members))

    async def _smembers(self, arguments: Arguments) -> Reply:
        return await members_of(self._keyspace, arguments[0])

    async def _sismember(self, arguments: Arguments) -> Reply:
        return (await self._smismember(arguments))[0]

    async def _smismember(self, arguments: Arguments) -> list[Reply]:
        held, _ = await self._held(arguments[0], arguments[1:])
        return [int(bool(members)) for members in held]

    async def _scard(self, arguments: Arguments) -> Reply:
        return await self._keyspace.size("set", arguments[0])

    async def _srandmember(self, arguments: Arguments) -> Reply:
        count, _ = random_options(arguments[1:])
        names = drawn([*await members_of(self._keyspace, arguments[0])], count)
        return next(iter(names), None) if count is None else [*names]

    async def _sscan(self, arguments: Arguments) -> Reply:
        """Return all matching members as one page, as Redis does for a small set."""
        members = await members_of(self._keyspace, arguments[0])
        matches = scan_options(arguments[1 : None if members else 2]).matches
        return [b"0", [*filter(matches, sorted(members))]]

    async def _held(self, key: bytes, names: Arguments) -> tuple[list[list[bytes]], Guard]:
        """Return for each name the encoded members of the set that Redis shows as that name."""
        spelled = [spellings(name) for name in names]
        found, guard = await self._keyspace.about("set", key, "has", [one for members in spelled for one in members])
        has = iter(found)
        return [[member for member in members if next(has)] for members in spelled], guard

    async def _write(self, key: bytes, operation: str, members: list[bytes], guard: Guard) -> None:
        await self._keyspace.write_all("set", key, [[operation, *some] for some in chunks(members)], guard)

    async def _move(self, source: bytes, destination: bytes, members: list[bytes], guard: Guard) -> None:
        """Add members first, so that no failure loses them; take those adds back if the source keeps its own."""
        keyspace = self._keyspace
        held, unchanged = await keyspace.about("set", destination, "has", members)
        assert isinstance(keyspace, StoredKeys)  # a draft has one key
        added = await keyspace.change("set", destination, ["add", *members], unchanged)
        try:
            await self._write(source, "remove", members, guard)
        except CrdtkvError as error:
            if not error.maybe_applied and not any(held):
                await keyspace.withdraw(destination, members, added)
            raise


async def members_of(keyspace: Keyspace, key: bytes) -> set[bytes]:
    """Return the members of a set. Raises `WrongType`."""
    state = await keyspace.whole("set", key)
    return set() if state is None else set(map(shown_member, state.members))
