"""`Recorder`: a client that records its operations and their results, for the same checkers as the simulator."""

import asyncio
import itertools
import time
from collections import Counter
from collections.abc import Sequence
from random import Random
from typing import Any

from crdtkv.checking.history import Operation
from crdtkv.checking.levels import read_and_write_quorum
from crdtkv.client.client import Client
from crdtkv.client.internal import executor_of
from crdtkv.client.values import values_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.intents import plain_context
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError, Unavailable
from crdtkv.ids import DEFAULT_BUCKET, identity_of
from crdtkv.quorum.level import level_named

TYPES = ("register", "lww", "counter")


def levels_of(replicas: int) -> tuple[str, ...]:
    """Return the levels that a recorder uses in turn, by default."""
    explicit = ("2,2", "1,3") if replicas == 3 else ()
    return ("ANY", "ONE", "SLOPPY_QUORUM", "LOCAL_QUORUM", "LOCAL_QUORUM", "LOCAL_ALL", *explicit)


class Recorder:
    """Workers of one client on a few hot keys, until stopped. Every value written is unique in the whole process."""

    _numbers = itertools.count()

    def __init__(
        self,
        client: Client,
        prefix: str,
        seed: int,
        workers: int = 4,
        keys: int = 3,
        levels: Sequence[str] = (),
        types: Sequence[str] = TYPES,
        timeout_s: float = 2.0,
        pause_s: float = 0.002,
        bucket: str = DEFAULT_BUCKET,
    ) -> None:
        self.client = client
        self._bucket = bucket
        self._replicas = executor_of(client).view.factor_of(bucket.encode() + b"\0")
        self._levels = levels or levels_of(self._replicas)
        self._types = types
        self._timeout_s = timeout_s
        self._pause_s = pause_s
        self._keys = [f"{prefix}:{number}" for number in range(keys)]
        self._random = Random(seed)  # noqa: S311 - a load, no secret
        self._workers = workers
        self._contexts: dict[bytes, Any] = {}
        self._is_over = False
        self._succeeded = 0
        self._tasks: list[asyncio.Task[None]] = []
        self._changed = asyncio.Event()
        self.history: list[Operation] = []
        #: How many calls have failed with each error.
        self.errors: Counter[str] = Counter()

    async def __aenter__(self) -> "Recorder":
        self._tasks = [asyncio.create_task(self._work()) for _ in range(self._workers)]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._is_over = True
        await asyncio.gather(*self._tasks)

    async def more(self, count: int, patience_s: float = 60) -> None:
        """Wait until that many more calls have succeeded."""
        goal = self._succeeded + count
        async with asyncio.timeout(patience_s):
            while self._succeeded < goal:
                self._changed.clear()
                await self._changed.wait()

    async def read_everything(self) -> None:
        """Read every key at `LOCAL_ALL`, twice: what the second reads return counts as final.

        Raises:
            Unavailable: a key could not be read.
        """
        for kind in ("get", "final"):
            for type_tag in self._types:
                for key in self._keys:
                    operation = await self._call(kind, type_tag, key, None, "LOCAL_ALL")
                    if operation.outcome != "ok":
                        raise Unavailable(self._replicas, 0)

    async def _work(self) -> None:
        random = self._random
        while not self._is_over:
            type_tag, key, level = random.choice(self._types), random.choice(self._keys), random.choice(self._levels)
            chance = random.random()
            if chance < 0.4:
                await self._call("get", type_tag, key, None, level)
            elif chance < 0.45 and "LINEARIZABLE" not in self._levels:
                await self._call("delete", type_tag, key, None, level)
            elif type_tag == "counter":
                await self._call("increment", type_tag, key, random.randint(-3, 9), level)
            else:
                await self._call("put", type_tag, key, f"v{next(self._numbers)}", level)
            self._changed.set()
            await asyncio.sleep(self._pause_s)

    async def _call(self, kind: str, type_tag: str, key: str, argument: Any, level_name: str) -> Operation:
        level = level_named(level_name)
        reads, writes = read_and_write_quorum(level_name, self._replicas)
        identity = identity_of(self._bucket, type_tag, key)
        operation = Operation(
            client=f"{self.client.datacenter} client",
            datacenter=self.client.datacenter,
            kind=kind,
            type=type_tag,
            key=key,
            began=time.monotonic(),
            argument=argument,
            level=level_name,
            reads=reads,
            writes=writes,
            replicas=self._replicas,
        )
        self.history.append(operation)
        executor = executor_of(self.client)
        try:
            if kind in ("get", "final"):
                encoded = await executor.entry(identity, level, self._timeout_s)
                self._read(operation, identity, encoded)
            else:
                seen = None
                if type_tag == "register" and self._random.random() < 0.4 and identity in self._contexts:
                    seen = self._contexts[identity]
                    operation.seen = plain_context(seen)
                arguments: list[object] = {"put": [cbor.encode_value(argument)], "delete": []}.get(kind, [argument])
                wire = seen.to_wire() if seen is not None else None
                reply = await executor.mutate(identity, kind, arguments, wire, level, self._timeout_s)
                operation.dot, operation.timestamp = (reply.actor, reply.counter), reply.timestamp
            operation.outcome = "ok"
            self._succeeded += 1
        except CrdtkvError as error:
            self.errors[type(error).__name__] += 1
            operation.outcome = "info" if error.maybe_applied else "fail"
        operation.ended = time.monotonic()
        return operation

    def _read(self, operation: Operation, identity: bytes, encoded: bytes | None) -> None:
        operation.values, operation.context = [], {}
        if encoded is None:
            return
        entry = Entry.from_bytes(encoded)
        operation.context = plain_context(entry.context)
        operation.timestamp = entry.state.newest()
        operation.values = values_of(entry.state)
        if operation.type == "register":
            self._contexts[identity] = entry.context
