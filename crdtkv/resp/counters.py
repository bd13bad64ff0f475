"""`INCR` and its kin.

A key without a value becomes a counter, whose increments from all data centers add up. A string that `SET` has written
stays a string, and is incremented by a conditional write.

A command that writes a string deletes the counter afterward, and accounts for all that it has counted (`strings`). So
an increment needs only a guard that the counter still exists. One that creates the counter may come too late for that
command, so it looks for a string afterward.
"""

import asyncio
import contextlib
from functools import partial

from crdtkv.errors import InvalidRequest
from crdtkv.resp.keyspace import IS_THERE, Keyspace, WrongType, others
from crdtkv.resp.numbers import fraction, fractional_sum, integer, sum_of
from crdtkv.resp.replies import Reply
from crdtkv.resp.strings import Strings
from crdtkv.resp.table import Arguments, Table, rewrites, writes
from crdtkv.resp.values import shown_value

_STRINGS = ("register", "counter")
#: How often, and after which pause, a new counter is found beside a string before nobody else is expected to delete it.
LOOKS = 50
PAUSE_S = 0.02


class Counters:
    """The commands that add to a string."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._keyspace = keyspace
        self._strings = Strings(keyspace)
        self.table: Table = {
            "incr": writes(2, partial(self._incr, 1)),
            "decr": writes(2, partial(self._incr, -1)),
            "incrby": writes(3, partial(self._incr, 1)),
            "decrby": writes(3, partial(self._incr, -1)),
            "incrbyfloat": rewrites(3, self._incrbyfloat),
        }

    async def _incr(self, sign: int, arguments: Arguments) -> Reply:
        keyspace, key = self._keyspace, arguments[0]
        amount = sum_of(0, sign * integer(arguments[1])) if arguments[1:] else sign
        found = await keyspace.states(key, _STRINGS)
        if not found and (found := await keyspace.states(key, others(*_STRINGS))):
            raise InvalidRequest("value is not an integer or out of range") if "hll" in found else WrongType()
        if "register" not in found:
            sum_of(int(shown_value(found["counter"])) if found else 0, amount)
            guard = IS_THERE if found and keyspace.has_guards else None
            total: int = await keyspace.write(keyspace.ref("counter", key), "increment", [amount], guard)
            if guard is None and await self._stays_hidden(key):
                text = await self._strings.absorb(key)
                with contextlib.suppress(InvalidRequest):
                    total = integer(text or b"")
            return total
        async with keyspace.turn(key):
            old = await self._strings.rewrite(key, lambda old: b"%d" % _added(old, amount))
        return _added(old, amount)

    async def _stays_hidden(self, key: bytes) -> bool:
        """Return whether a string hides the counter, once the writer of the string has had time to delete that.

        The string may already include the count, which only its writer knows.
        """
        for _ in range(LOOKS):
            if len(await self._keyspace.states(key, _STRINGS)) < 2:
                return False
            await asyncio.sleep(PAUSE_S)
        return True

    async def _incrbyfloat(self, arguments: Arguments) -> Reply:
        add = partial(fractional_sum, amount=fraction(arguments[1]))
        return add(await self._strings.rewrite(arguments[0], add))


def _added(text: bytes | None, amount: int) -> int:
    return sum_of(0 if text is None else integer(text), amount)
