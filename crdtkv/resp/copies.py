"""`RENAME` and `COPY`, and storing a whole value under a key.

The keys are on different nodes, so these take several steps. The source is deleted last, and only if it is unchanged:
a failure can leave both keys, but never neither. A destination that must be new is written under a guard.
"""

from typing import Any

from crdtkv.crdt.counter import Counter
from crdtkv.crdt.guards import STATE, guard_of
from crdtkv.crdt.map import Map
from crdtkv.crdt.register import Register
from crdtkv.errors import GuardFailed, InvalidRequest
from crdtkv.resp.arguments import syntax_error
from crdtkv.resp.expiry import expire, ttl_s_of
from crdtkv.resp.handover import drop_hidden
from crdtkv.resp.hashes import Step, change_fields
from crdtkv.resp.keyspace import IS_ABSENT, TYPES, Guard, Keyspace, attempts
from crdtkv.resp.replies import OK, Reply
from crdtkv.resp.sorted_sets import set_scores
from crdtkv.resp.table import TWO_KEYS, Arguments, Table, writes
from crdtkv.resp.values import chunks


class Copies:
    """The commands that give a value another key."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "rename": writes(3, self._rename, TWO_KEYS),
            "renamenx": writes(3, self._renamenx, TWO_KEYS),
            "copy": writes(-3, self._copy, TWO_KEYS),
        }

    async def _rename(self, arguments: Arguments, guard: Guard = None) -> Reply:
        keyspace, (source, destination) = self._keyspace, arguments
        async for _ in attempts():
            type_tag, state = await self._read(source)
            if source == destination:
                break
            await self._write(source, destination, type_tag, state, guard)
            guard = None
            if type_tag == "register":
                await drop_hidden(keyspace, source)
            try:
                await keyspace.write(keyspace.ref(type_tag, source), "delete", [], guard_of(STATE, None, state))
            except GuardFailed:
                continue
            break
        return OK

    async def _renamenx(self, arguments: Arguments) -> Reply:
        if await self._keyspace.type_of(arguments[1]) and await self._keyspace.type_of(arguments[0]):
            return 0
        await self._rename(arguments, IS_ABSENT)
        return 1

    async def _copy(self, arguments: Arguments) -> Reply:
        source, destination, *options = arguments
        if any(option.upper() != b"REPLACE" for option in options):
            raise syntax_error()
        if source == destination:
            raise InvalidRequest("source and destination objects are the same")
        if not await self._keyspace.type_of(source) or (not options and await self._keyspace.type_of(destination)):
            return 0
        await self._write(source, destination, *await self._read(source), None if options else IS_ABSENT)
        return 1

    async def _read(self, key: bytes) -> tuple[str, Any]:
        for found in (await self._keyspace.values(key, [*TYPES])).items():
            return found
        raise InvalidRequest("no such key")

    async def _write(self, source: bytes, destination: bytes, type_tag: str, state: Any, guard: Guard) -> None:
        keyspace, content = self._keyspace, _content(state)
        ttl_s = await ttl_s_of(keyspace, source, type_tag)
        if ttl_s is None and await keyspace.type_of(source) is None:
            raise InvalidRequest("no such key")  # it has just expired, and its copy never would
        await replace(keyspace, destination, type_tag, content, ttl_s, guard)


async def replace(
    keyspace: Keyspace, key: bytes, type_tag: str, content: Any, ttl_s: float | None = None, guard: Guard = None
) -> None:
    """Give a key a new value in the form of `_content`; an empty collection deletes it.

    With a guard, the key is new: nothing is deleted.
    """
    ref, types = keyspace.ref(type_tag, key), await keyspace.types_of(key) if guard is None else []
    if type_tag == "register":  # readers see the old string or the new one, and nothing in between
        await keyspace.write(ref, "put", [content], guard, ttl_s)
        await keyspace.delete(key, [tag for tag in types if tag != type_tag])
        return
    await keyspace.delete(key, types)
    if type_tag == "set":
        await keyspace.write_each(ref, "add", chunks(content), guard)
    elif type_tag == "board":
        await set_scores(keyspace, key, content, guard)
    elif type_tag == "map":
        await change_fields(keyspace, key, content, guard)
    else:
        await keyspace.write(ref, "increment" if type_tag == "counter" else "add", [content], guard)
    if ttl_s is not None:
        await expire(keyspace, key, [type_tag], ttl_s)


def _content(state: Any) -> Any:
    """Return what has to be written to make a value again."""
    if isinstance(state, Register):
        return state.siblings()[0].value
    if isinstance(state, Counter):
        return state.value
    if isinstance(state, Map):
        return [_step(field.name, inner) for field, inner in state.shown()]
    if state.type_tag == "board":
        return dict(state.ranking())
    return state.members if state.type_tag == "set" else [state.joined]


def _step(name: bytes, state: Any) -> Step:
    if not isinstance(state, Register | Counter):
        raise InvalidRequest(f"a hash with a field of type {state.type_tag} cannot be copied")
    return [state.type_tag, name, "put" if isinstance(state, Register) else "increment", _content(state)]
