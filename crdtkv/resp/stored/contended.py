"""A command such as `ZPOPMIN` runs alone if its turn comes soon, and otherwise in a group (`groups`).

Alone, it reads only what it needs, but waits for one write of each command before it. A group reads the whole
collection, and loses against any write of another gateway.
"""

import asyncio
from collections.abc import Awaitable, Callable
from itertools import count
from typing import Final

from crdtkv.errors import InvalidRequest, ValueTooLarge
from crdtkv.resp.stored.draft import Draft
from crdtkv.resp.stored.keyspace import Keyspace, T, WrongType

#: How long a command waits for a turn of its own.
PATIENCE_S: Final = 0.25
#: After so many runs in groups, it waits for one after all.
RUNS_MAX: Final = 4
#: With more members or fields, a draft costs more than the writes that a group saves.
SIZE_MAX: Final = 5000


async def in_turn(
    keys: Keyspace, type_tag: str, key: bytes, kind: str, command: Callable[[Keyspace], Awaitable[T]]
) -> T:
    """See `Keyspace.in_turn`."""
    patience, runs = asyncio.timeout(PATIENCE_S if keys.features.sequences else None), count(1)

    async def change(draft: Draft) -> T:
        if next(runs) > RUNS_MAX:
            raise InvalidRequest("other clients keep changing the key")
        draft.is_conditional = False
        return await command(draft)

    try:
        async with patience, keys.turn(key):
            patience.reschedule(None)
            return await command(keys)
    except TimeoutError:
        if not patience.expired():
            raise
    try:
        if await keys.ask(type_tag, key, "size") <= SIZE_MAX:
            return await keys.atomically(key, change, kind=kind)
    except (InvalidRequest, ValueTooLarge, WrongType) as error:  # a draft shows no collection beneath a string
        if error.maybe_applied:
            raise
    async with keys.turn(key):
        return await command(keys)
