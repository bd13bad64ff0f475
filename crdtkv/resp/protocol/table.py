"""`Command`: what the gateway knows of a command besides its meaning: its arguments, and which of them are keys."""

from collections.abc import Awaitable, Callable
from typing import NamedTuple

from crdtkv.resp.protocol.replies import Reply

Arguments = list[bytes]
Handler = Callable[[Arguments], Awaitable[Reply]]
#: The positions of keys as `COMMAND` reports them: the first, the last (-1: the last argument), and the step.
Positions = tuple[int, int, int]

NO_KEYS: Positions = (0, 0, 0)
ONE_KEY: Positions = (1, 1, 1)
TWO_KEYS: Positions = (1, 2, 1)
ALL_KEYS: Positions = (1, -1, 1)


#: The writes that clients send for their effect, and not to learn what a key holds.
BLIND_WRITES = frozenset((
    "set", "setex", "psetex", "mset", "del", "unlink", "expire", "pexpire", "expireat", "pexpireat", "persist", "incr",
    "incrby", "decr", "decrby", "hset", "hmset", "hdel", "hincrby", "hincrbyfloat", "sadd", "srem", "zadd", "zincrby",
    "zrem", "zremrangebyrank", "zremrangebyscore", "zremrangebylex", "pfadd",
))  # fmt: skip


class Command(NamedTuple):
    """One command. `arity` counts the name, as in Redis; a negative one is a minimum."""

    run: Handler
    arity: int
    keys: Positions = NO_KEYS
    flag: str = ""
    #: The type of its key, if calls with the same key wait for each other (`Keyspace.in_turn`).
    takes_turns_on: str = ""

    def takes(self, count: int) -> bool:
        """Return whether the command takes so many arguments, not counting its name."""
        return count + 1 == self.arity or 0 < -self.arity <= count + 1

    def keys_in(self, arguments: Arguments) -> Arguments:
        """Return the keys among the arguments."""
        first, last, step = self.keys
        return arguments[first - 1 : last if last > 0 else None : step] if first else []


#: By name in lower case.
Table = dict[str, Command]


def reads(arity: int, run: Handler, keys: Positions = ONE_KEY) -> Command:
    """Return a command that only reads."""
    return Command(run, arity, keys, "readonly")


def writes(arity: int, run: Handler, keys: Positions = ONE_KEY) -> Command:
    """Return a command that may write."""
    return Command(run, arity, keys, "write")


def rewrites(type_tag: str, arity: int, run: Handler) -> Command:
    """Return a command of one key whose every call changes what the next one reads."""
    return Command(run, arity, ONE_KEY, "write", takes_turns_on=type_tag)
