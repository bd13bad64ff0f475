"""`Keyspace`: the keys of a bucket as Redis has them, with one type each. All commands for keys are written against it.

It has two forms. `StoredKeys` sends each read and write to the cluster. A `Draft` holds one key in memory, for a script
or for any other change that is committed as one write (`atomic`).

The store keeps the values of each type apart. So a command uses the value of its own type if there is one, and reads
the other types only if there is none, to answer `WRONGTYPE`. A command that replaces a key deletes the other types.
A key that has several types nevertheless, from an earlier gateway or from concurrent writes, stays readable as each.

A write whose effect or reply depends on a read carries a guard (`crdt.guards`). If that fails, the whole command is
repeated (`calls.Call`), so a command must not write anything before its guarded write.
"""

import contextlib
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeVar

from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import ANSWER, EXISTS, EXPIRY, guard_of
from crdtkv.crdt.queries import Query
from crdtkv.errors import CrdtkvError
from crdtkv.features import Features
from crdtkv.resp.stored.string_values import has_note, text_of
from crdtkv.resp.stored.values import chunks

if TYPE_CHECKING:
    from crdtkv.resp.stored.draft import Draft

#: The types of Redis by type here. Of a key with several, `TYPE` names the first.
TYPES: Final = {
    "register": "string", "counter": "string", "set": "set", "hll": "string", "board": "zset", "map": "hash",
}  # fmt: skip
STRINGS: Final = ("register", "counter")
COLLECTIONS: Final = ("set", "board", "map")

Guard = list[Any] | None
#: An operation and its arguments.
Step = list[Any]
IS_THERE: Final = guard_of(EXISTS, None, True)
IS_ABSENT: Final = guard_of(EXISTS, None, False)

T = TypeVar("T")


class WrongType(CrdtkvError):
    """The key has a value of another type; nothing was written."""

    code = "wrongtype"

    def __init__(self, message: str = "Operation against a key holding the wrong kind of value") -> None:
        super().__init__(message)


class Incomplete(CrdtkvError):
    """A command of several writes has made only some of them."""

    code = "incomplete"


class Seen(NamedTuple):
    """The result of a query, and the guard of a write that relies on it."""

    found: Any
    guard: Guard


class Keyspace(ABC):
    """The keys of one bucket."""

    @property
    @abstractmethod
    def features(self) -> Features:
        """What the cluster can do."""

    @property
    @abstractmethod
    def datacenter(self) -> str:
        """The data center of the gateway."""

    @property
    @abstractmethod
    def now_ms(self) -> int:
        """The Unix time of the cluster, as far as the gateway knows it."""

    @property
    @abstractmethod
    def default_ttl_s(self) -> float:
        """The default time to live of the bucket, 0 if it has none."""

    @property
    def lifts(self) -> bool:
        """Whether the expiry of a key replaces the times to live of its members, because they have the default."""
        return self.features.lifting and bool(self.default_ttl_s)

    @abstractmethod
    async def states(self, key: bytes, types: Sequence[str]) -> dict[str, Any]:
        """Return the values that a key has among some types, by type, in the order of `TYPES`. It reads them whole."""

    @abstractmethod
    async def types_of(self, key: bytes) -> list[str]:
        """Return the types of a key in the order of `TYPES`, without transferring a collection."""

    @abstractmethod
    async def ask(self, type_tag: str, key: bytes, kind: str, *arguments: object) -> Any:
        """Return the result of a query (`crdt.queries`)."""

    @abstractmethod
    async def write(
        self, type_tag: str, key: bytes, step: Step, guard: Guard = None, ttl_s: float | None = None
    ) -> Any:
        """Carry out an operation, and return its number, if it has one.

        Raises:
            GuardFailed: nothing was written. Below the cluster version that has guards, they are left out.
        """

    @abstractmethod
    async def write_all(self, type_tag: str, key: bytes, steps: list[Step], guard: Guard = None) -> None:
        """Carry out operations on a collection, in one write if the cluster can. Raises as `write` does."""

    @abstractmethod
    async def put(self, key: bytes, encoded: bytes, ttl_s: float | None) -> None:
        """Write a string without a condition, and delete the values of other types."""

    @abstractmethod
    async def increment(self, key: bytes, amount: int) -> int | None:
        """Add to the counter of a key and return its value; None, and add nothing, if it is to be a string."""

    @abstractmethod
    async def atomically(
        self, key: bytes, change: Callable[["Draft"], Awaitable[T]], overwrites: bool = False, kind: object = None
    ) -> T:
        """Run `change` on a draft of a key, and commit its effects; again if the key has changed meanwhile.

        If it `overwrites`, its effects do not depend on the old value of a collection, which may then change.
        Changes of the same `kind` may share a draft (`groups`), so they must not rely on its snapshot.
        """

    @abstractmethod
    async def exclusively(self, key: bytes, claim: Callable[["Keyspace"], Awaitable[T]]) -> T:
        """Run a command that must have one winner worldwide if the bucket has a deciding data center."""

    async def each(self, keys: Iterable[bytes], act: Callable[[bytes], Awaitable[T]]) -> dict[bytes, T]:
        """Return the result of `act` for each distinct key."""
        return {key: await act(key) for key in dict.fromkeys(keys)}

    def turn(self, *_keys: bytes) -> contextlib.AbstractAsyncContextManager[None]:
        """Hold back the other writes of this gateway to some keys, which would fail the guards of the caller."""
        return contextlib.nullcontext()

    async def in_turn(self, type_tag: str, key: bytes, kind: str, command: Callable[["Keyspace"], Awaitable[T]]) -> T:
        """Run a command on a collection, whose guard would fail beside another command of its `kind`."""
        return await command(self)

    async def string(self, key: bytes, other_types: Sequence[str] = (*TYPES,)[1:]) -> bytes | None:
        """Return a string, None if the key has none. Raises `WrongType` if it has another one of `other_types`."""
        register = (await self.states(key, STRINGS[:1])).get("register")
        if register is None:
            return string_in(await self.states(key, other_types))
        counter = (await self.states(key, STRINGS[1:])).get("counter") if has_note(register) else None
        return text_of(register, counter)

    async def check_absent(self, key: bytes, *known: str) -> None:
        """Raise `WrongType` if a key has a value of a type other than those `known` to have none."""
        if await self.states(key, others(*known)):
            raise WrongType

    async def check_type(self, type_tag: str, key: bytes) -> None:
        """Raise `WrongType` if a key has a value, but no collection of this type."""
        await self.size(type_tag, key)

    async def take(self, key: bytes, *section: object) -> list[Any] | None:
        """Remove the members of a `range` query and return them with their scores; None if that takes two steps."""
        return None

    async def type_of(self, key: bytes) -> str | None:
        """Return the first type of a key, None if it has no value."""
        return "register" if await self.states(key, STRINGS[:1]) else next(iter(await self.types_of(key)), None)

    async def has_become_string(self, key: bytes, types: list[str]) -> bool:
        """Return whether a key that had these types was a counter, and is a string now.

        No guard covers both, so whoever has written a counter asks this, and applies its command to the string as well.
        """
        return types[:1] == ["counter"] and bool(await self.states(key, STRINGS[:1]))

    async def whole(self, type_tag: str, key: bytes) -> Any:
        """Return the state of a collection, None if the key has no value. Raises `WrongType`."""
        state = (await self.states(key, [type_tag])).get(type_tag)
        if state is None:
            await self.check_absent(key, type_tag)
        return state

    async def size(self, type_tag: str, key: bytes) -> int:
        """Return the number of members or fields. Raises `WrongType`."""
        size: int = await self.ask(type_tag, key, "names" if type_tag == "map" and self.features.sequences else "size")
        if not size:
            await self.check_absent(key, type_tag)
        return size

    async def query(self, type_tag: str, key: bytes, kind: str, *arguments: object) -> Seen:
        """Ask a collection, without a check of the key's type."""
        found = await self.ask(type_tag, key, kind, *arguments)
        return Seen(found, guard_of(ANSWER, Query((), kind, arguments), found))

    async def about(self, type_tag: str, key: bytes, kind: str, names: list[bytes], probe: str = ANSWER) -> Seen:
        """Ask about members or fields; more than one request can name have no guard. Raises `WrongType`."""
        found: list[Any] = []
        for some in chunks(names):
            found += await self.ask(type_tag, key, kind, *some)
        if all(one is None or one is False or one == [] for one in found):
            await self.check_type(type_tag, key)
        return Seen(found, guard_of(probe, Query((), kind, (*names,)), found) if len(names) <= MAX_ELEMENTS else None)

    def may_expire(self, fields: Entry) -> bool:
        """Return whether the result of a query for fields may have an expiry."""
        return bool(fields.expiries)

    async def is_taken(self, key: bytes) -> bool:
        """Return whether a key is certainly a string, if finding out is quicker than a draft."""
        return False

    async def expiry(self, type_tag: str, key: bytes) -> Seen:
        """Read a node's time, and the end and the cutoff of a value, in Unix milliseconds."""
        found = await self.ask(type_tag, key, "expiry")
        return Seen(found, guard_of(EXPIRY, None, found[1:]))

    async def lasts(self, type_tag: str, key: bytes) -> bool:
        """Return whether a value for which `expiry` has found no end exists without one."""
        return await self.type_of(key) == type_tag

    async def delete(self, key: bytes, types: Iterable[str]) -> None:
        """Delete the values of some types, the first type last, because it may hide another."""
        for type_tag in reversed([*types]):
            await self.write(type_tag, key, ["delete"])


def string_in(found: dict[str, Any]) -> bytes | None:
    """Return the string among the values of a key. Raises `WrongType`."""
    text = text_of(found.get("register"), found.get("counter"))
    if text is None and "hll" in found:
        raise WrongType("the bytes of a HyperLogLog cannot be read or changed: use PFCOUNT")
    if text is None and found:
        raise WrongType
    return text


def others(*types: str) -> list[str]:
    """Return all types but these."""
    return [type_tag for type_tag in TYPES if type_tag not in types]


def left_over(error: CrdtkvError) -> Incomplete:
    """Return the error of a command that has replaced a value, and failed to delete the old one."""
    return Incomplete(f"the key was written, but may still have an earlier value of another type: {error}")
