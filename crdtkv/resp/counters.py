"""`INCR` and its kin.

A key without a value becomes a counter, whose increments from all data centers add up. A string that `SET` has written
stays a string, and is incremented by a conditional write.

`handover` keeps increments exact while another command turns the counter into a string.
"""

from functools import partial
from typing import Any

from crdtkv.errors import InvalidRequest
from crdtkv.resp.handover import create, increment
from crdtkv.resp.keyspace import Keyspace, WrongType, others
from crdtkv.resp.numbers import fraction, fractional_sum, integer, sum_of
from crdtkv.resp.replies import Reply
from crdtkv.resp.strings import Strings
from crdtkv.resp.table import Arguments, Table, rewrites, writes

_STRINGS = ("register", "counter")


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
        found: dict[str, Any] = await keyspace.states(key, _STRINGS)
        if not found:
            if other := await keyspace.states(key, others(*_STRINGS)):
                raise InvalidRequest("value is not an integer or out of range") if "hll" in other else WrongType()
            return await create(keyspace, key, amount)
        if "register" not in found:
            sum_of(found["counter"].value, amount)
            return await increment(keyspace, key, found["counter"], amount)
        async with keyspace.turn(key):
            old = await self._strings.rewrite(key, lambda old: b"%d" % _added(old, amount))
        return _added(old, amount)

    async def _incrbyfloat(self, arguments: Arguments) -> Reply:
        add = partial(fractional_sum, amount=fraction(arguments[1]))
        return add(await self._strings.rewrite(arguments[0], add))


def _added(text: bytes | None, amount: int) -> int:
    return sum_of(0 if text is None else integer(text), amount)
