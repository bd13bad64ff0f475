"""Commands for keys of any type."""

from collections.abc import Awaitable, Callable, Collection
from functools import partial

from crdtkv.errors import CrdtkvError, GuardFailed
from crdtkv.resp.protocol.replies import Reply, Status
from crdtkv.resp.protocol.table import ALL_KEYS, Arguments, Table, reads, writes
from crdtkv.resp.stored.keyspace import IS_THERE, TYPES, Incomplete, Keyspace, T
from crdtkv.resp.stored.turns import attempts


class Keys:
    """The commands for keys."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self.table: Table = {
            "del": writes(-2, partial(delete_keys, keyspace), ALL_KEYS),
            "unlink": writes(-2, partial(delete_keys, keyspace), ALL_KEYS),
            "exists": reads(-2, self._exists, ALL_KEYS),
            "touch": reads(-2, self._exists, ALL_KEYS),
            "type": reads(2, self._type),
        }

    async def _exists(self, arguments: Arguments) -> Reply:
        return sum([await self._keyspace.type_of(key) is not None for key in arguments])

    async def _type(self, arguments: Arguments) -> Reply:
        return Status(TYPES.get(await self._keyspace.type_of(arguments[0]) or "", "none"))


async def delete_keys(keyspace: Keyspace, keys: Arguments) -> Reply:
    """Delete keys; return how many of them this call has deleted."""
    return sum((await write_each(keyspace, keys, partial(_delete, keyspace))).values())


async def write_each(
    keyspace: Keyspace, keys: Collection[bytes], write: Callable[[bytes], Awaitable[T]]
) -> dict[bytes, T]:
    """Write several keys, which is not atomic; `write` returns False if it has changed nothing.

    Raises:
        Incomplete: some were written, and some not.
    """
    written: list[bytes] = []

    async def counted(key: bytes) -> T:
        result = await write(key)
        written.extend([] if result is False else [key])
        return result

    try:
        return await keyspace.each(keys, counted)
    except CrdtkvError as error:
        if written:
            raise Incomplete(f"only {len(written)} of {len(keys)} keys were written: {error}") from None
        raise


async def _delete(keyspace: Keyspace, key: bytes) -> bool:
    """Delete a key; return whether it was this call that deleted it."""
    async for _ in attempts():
        types = await keyspace.types_of(key)
        if not types:
            break
        await keyspace.delete(key, types[1:])
        try:
            await keyspace.write(types[0], key, ["delete"], IS_THERE)
        except GuardFailed:
            continue  # the other delete is not acknowledged yet, and may still fail
        if await keyspace.has_become_string(key, types):
            await keyspace.delete(key, ["register"])
        return True
    return False
