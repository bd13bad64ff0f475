"""How commands that lose a race get through: within a gateway they take turns, and between gateways they try again."""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import Final

from crdtkv.errors import CrdtkvError

#: How often a command is tried while other gateways keep changing its key.
ATTEMPTS_MAX: Final = 200


class TryAgain(CrdtkvError):
    """Other clients have changed the key before each attempt to write it."""

    code = "tryagain"


@dataclass
class _Line:
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    length: int = 0
    holder: object = None


class Turns:
    """The keys that a command holds or awaits."""

    def __init__(self) -> None:
        self._lines: dict[bytes, _Line] = {}

    def __contains__(self, key: bytes) -> bool:
        return key in self._lines

    @contextlib.asynccontextmanager
    async def of(self, key: bytes, *more: bytes) -> AsyncIterator[None]:
        """Hold keys, in the order of arrival; a task may take them again. Sorting them prevents a deadlock."""
        if more:
            first, *rest = sorted([key, *more])
            async with self.of(first), self.of(*rest):
                yield
            return
        line, task = self._lines.get(key) or self._lines.setdefault(key, _Line()), asyncio.current_task()
        if line.holder is task:
            yield
            return
        line.length += 1
        try:
            async with line.lock:
                line.holder = task
                try:
                    yield
                finally:
                    line.holder = None
        finally:
            line.length -= 1
            if not line.length:
                del self._lines[key]


async def attempts() -> AsyncIterator[None]:
    """Yield for each attempt of a write that may lose a race, after growing random pauses; then raise `TryAgain`."""
    for number in range(ATTEMPTS_MAX):
        if number > 1:
            await asyncio.sleep(random.uniform(0, 0.001 * min(number, 20)))  # noqa: S311 - no secret
        yield
    raise TryAgain("other clients keep changing the key: retry")
