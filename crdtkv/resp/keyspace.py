"""`Keyspace`: the keys of a bucket as Redis has them, with one type each.

The store keeps the values of each type apart. So a command uses the value of its own type if there is one, and reads
the other types only if there is none, to answer `WRONGTYPE`. A command that replaces a key deletes the other types.
A key that has several types nevertheless, from an earlier gateway or from concurrent writes, stays readable as each.

A write whose effect or reply depends on a read carries a guard (`crdt.guards`). If that fails, the whole command is
repeated (`commands.Call`), so a command must not write anything before its guarded write.
"""

import asyncio
import contextlib
import random
from collections.abc import AsyncIterator, Iterable, Sequence
from typing import Any, Final, NamedTuple

from crdtkv.client.arguments import ttl_ms
from crdtkv.client.bucket import Bucket
from crdtkv.client.core.guarded import GuardedWrite
from crdtkv.client.core.reading import Read
from crdtkv.client.core.writing import Mutation
from crdtkv.client.value_ref import ValueRef
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.deadlines import SET_EXPIRY
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import ANSWER, EXISTS, guard_of
from crdtkv.crdt.queries import Query
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError
from crdtkv.quorum.level import LOCAL_QUORUM, ConsistencyLevel
from crdtkv.resp.values import chunks
from crdtkv.wire.client_messages import MutateReply

#: The types of Redis by type here. Of a key with several, `TYPE` names the first.
TYPES: Final = {
    "register": "string", "counter": "string", "set": "set", "hll": "string", "board": "zset", "map": "hash",
}  # fmt: skip
COLLECTIONS: Final = ("set", "board", "map")
#: How often a command is tried while other gateways keep changing its key.
ATTEMPTS_MAX: Final = 200

Guard = list[Any] | None
IS_THERE: Final = guard_of(EXISTS, None, True)
IS_ABSENT: Final = guard_of(EXISTS, None, False)


class WrongType(CrdtkvError):
    """The key has a value of another type; nothing was written."""

    code = "wrongtype"

    def __init__(self, message: str = "Operation against a key holding the wrong kind of value") -> None:
        super().__init__(message)


class TryAgain(CrdtkvError):
    """Other clients have changed the key before each attempt to write it."""

    code = "tryagain"


class Seen(NamedTuple):
    """The result of a query, and the guard of a write that relies on it."""

    found: Any
    guard: Guard


class Keyspace:
    """The keys of one bucket."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self.bucket = bucket
        self.ref = bucket._scope.ref
        self._scope = bucket._scope
        self._executor = self._scope.executor
        #: By key: its lock, and the number of commands that hold or await it.
        self._turns: dict[bytes, tuple[asyncio.Lock, int]] = {}

    @property
    def has_guards(self) -> bool:
        """Whether the cluster checks guards."""
        return self._executor.view.features.guards

    def level(self, type_tag: str) -> ConsistencyLevel:
        """Return the level for reading, deleting or expiring a type; only registers support `LINEARIZABLE`."""
        level = self._scope.level(None)
        return LOCAL_QUORUM if level.is_linearizable and type_tag != "register" else level

    def reading(self, type_tag: str, key: bytes, level: ConsistencyLevel | None = None) -> "asyncio.Future[Any]":
        """Begin to read the bytes of an entry. Unlike a task, the future costs next to nothing."""
        read = Read(self.ref(type_tag, key).identity, level or self.level(type_tag), self._executor.timeout_s)
        return self._executor.host.begin(read)

    def shown(self, encoded: bytes | None) -> Any:
        """Return the state in the result of `reading`, None if the key has no value."""
        if encoded is None:
            return None
        state = Entry.from_bytes(encoded).state
        self._executor.observations.observe(state.newest())
        return None if state.is_empty else state

    async def states(self, key: bytes, types: Sequence[str]) -> dict[str, CausalState]:
        """Return the values that a key has among some types, by type. It reads them whole."""
        found = await asyncio.gather(*[self.reading(type_tag, key) for type_tag in types])
        return {tag: state for tag, one in zip(types, found, strict=True) if (state := self.shown(one)) is not None}

    async def values(self, key: bytes, types: Sequence[str]) -> dict[str, CausalState]:
        """Like `states`, for types that include counters, but do not miss a key whose counter becomes a string.

        Its string can be read before it is written, and its counter after it is deleted.
        """
        read = dict(zip(types, await asyncio.gather(*[self.reading(tag, key) for tag in types]), strict=True))
        found = {tag: state for tag, one in read.items() if (state := self.shown(one)) is not None}
        return found if found or read.get("counter") is None else await self.states(key, ["register"])

    async def check_absent(self, key: bytes, *known: str) -> None:
        """Raise `WrongType` if a key has a value of a type other than those `known` to have none."""
        if await self.values(key, others(*known)):
            raise WrongType

    async def types_of(self, key: bytes) -> list[str]:
        """Return the types of a key in the order of `TYPES`, without transferring a collection."""
        refs = [self.ref(tag, key) for tag in COLLECTIONS]
        found, *sizes = await asyncio.gather(
            self.values(key, others(*COLLECTIONS)),
            *[ref.query("size", (), self.level(ref.type_tag), None) for ref in refs],
        )
        present = {*found, *(tag for tag, size in zip(COLLECTIONS, sizes, strict=True) if size)}
        return [tag for tag in TYPES if tag in present]

    async def type_of(self, key: bytes) -> str | None:
        """Return the first type of a key, None if it has no value."""
        if self.shown(await self.reading("register", key)) is not None:
            return "register"
        return next(iter(await self.types_of(key)), None)

    async def whole(self, type_tag: str, key: bytes) -> Any:
        """Return the state of a collection, None if the key has no value. Raises `WrongType`."""
        _, state = await self.ref(type_tag, key).read(None, None)
        if state is not None and not state.is_empty:
            return state
        await self.check_absent(key, type_tag)
        return None

    async def size(self, type_tag: str, key: bytes) -> int:
        """Return the number of members or fields. Raises `WrongType`."""
        size: int = await self.ref(type_tag, key).query("size", (), None, None)
        if not size:
            await self.check_absent(key, type_tag)
        return size

    async def query(self, type_tag: str, key: bytes, kind: str, *arguments: object) -> Seen:
        """Ask a collection, without a check of the key's type."""
        query = Query((), kind, arguments)
        found = await self.ref(type_tag, key).query(kind, arguments, None, None)
        return Seen(found, guard_of(ANSWER, query, found))

    async def about(self, type_tag: str, key: bytes, kind: str, names: list[bytes], probe: str = ANSWER) -> Seen:
        """Ask about members or fields; more than one request can name have no guard. Raises `WrongType`."""
        found: list[Any] = []
        for some in chunks(names):
            found += await self.ref(type_tag, key).query(kind, some, None, None)
        if all(one is None or one is False or one == [] for one in found):
            await self.size(type_tag, key)
        return Seen(found, guard_of(probe, Query((), kind, (*names,)), found) if len(names) <= MAX_ELEMENTS else None)

    async def write(
        self,
        ref: ValueRef,
        operation: str,
        arguments: Sequence[object],
        guard: Guard = None,
        ttl_s: float | None = None,
    ) -> Any:
        """Carry out an operation as `change` does, and return its number, if it has one."""
        reply = await self.change(ref, operation, arguments, guard, ttl_s)
        return cbor.decode_value(reply.value) if reply.value is not None else None

    async def change(
        self, ref: ValueRef, operation: str, arguments: Sequence[object], guard: Guard, ttl_s: float | None = None
    ) -> MutateReply:
        """Carry out an operation on a key.

        Raises:
            GuardFailed: nothing was written. Below the cluster version that has guards, they are left out.
        """
        executor = self._executor
        level = self.level(ref.type_tag) if operation in ("delete", SET_EXPIRY) else self._scope.level(None)
        if guard is None or not self.has_guards:
            return await executor.mutate(ref.identity, operation, [*arguments], None, level, None, ttl_ms(ttl_s))
        mutation = Mutation(operation, [*arguments], guard, ttl_ms(ttl_s))
        write = GuardedWrite(ref.identity, mutation, level, executor.timeout_s, executor.observations)
        reply: MutateReply = await executor.host.run(write)
        return reply

    async def write_each(self, ref: ValueRef, operation: str, parts: Iterable[Sequence[object]], guard: Guard) -> None:
        """Carry out one operation for each list of arguments, in order; the guard applies to the first."""
        for arguments in parts:
            await self.write(ref, operation, arguments, guard)
            guard = None

    async def delete(self, key: bytes, types: Iterable[str]) -> None:
        """Delete the values of some types, the first type last, because it may hide another."""
        for type_tag in reversed([*types]):
            await self.write(self.ref(type_tag, key), "delete", [])

    async def clear(self, key: bytes, types: Sequence[str]) -> None:
        """Delete the values that a key has among some types."""
        if types:
            await self.delete(key, await self.states(key, types))

    @contextlib.asynccontextmanager
    async def turn(self, key: bytes) -> AsyncIterator[None]:
        """Let one command at a time work on a key. It is for commands that would all fail each other's guards."""
        lock, count = self._turns.get(key) or (asyncio.Lock(), 0)
        self._turns[key] = lock, count + 1
        try:
            async with lock:
                yield
        finally:
            count = self._turns.pop(key)[1]
            if count > 1:
                self._turns[key] = lock, count - 1


async def attempts() -> AsyncIterator[None]:
    """Yield for each attempt of a write that may lose a race, after growing random pauses; then raise `TryAgain`."""
    for number in range(ATTEMPTS_MAX):
        if number > 1:
            await asyncio.sleep(random.uniform(0, 0.001 * min(number, 20)))  # noqa: S311 - no secret
        yield
    raise TryAgain("other clients keep changing the key: retry")


def others(*types: str) -> list[str]:
    """Return all types but these."""
    return [type_tag for type_tag in TYPES if type_tag not in types]
