"""`for_each_within`: limits the keys that a command has in flight by their memory as well as their number."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import TypeVar

T = TypeVar("T")

MEMORY_BYTES = 128 << 20


async def for_each_within(
    items: Iterable[T], act: Callable[[T], Awaitable[object]], at_once: int, memory_of: Callable[[T], int]
) -> None:
    """Work like `for_each`, but take no further item while those in progress need `MEMORY_BYTES`."""
    waiting, has_room, used = iter(items), asyncio.Event(), 0

    async def act_on_next() -> bool:
        nonlocal used
        while used >= MEMORY_BYTES:
            has_room.clear()
            await has_room.wait()
        for item in waiting:
            size = memory_of(item)
            used += size
            await act(item)
            used -= size
            has_room.set()
            return True
        return False

    async def work() -> None:
        while await act_on_next():  # a call of its own, so that a waiting worker holds no item
            pass

    async with asyncio.TaskGroup() as group:
        for _ in range(at_once):
            group.create_task(work())
