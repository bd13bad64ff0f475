"""`Transactions`: `MULTI` queues the commands of a connection, and `EXEC` runs them.

Commands for one key run on a draft of it, and are committed as one write if it is unchanged (`atomic`). If it has
changed, they run again, unless it was watched. Commands for several keys are a batch: other clients see its writes one
by one and may write in between. As in Redis, a command that is refused when it is queued aborts all of them, and one
that fails when it runs affects no other.
"""

import asyncio
from collections.abc import Callable
from typing import NamedTuple

from crdtkv.errors import Forbidden, InvalidRequest, ValueTooLarge
from crdtkv.resp.connections.commands import Database
from crdtkv.resp.families.calls import Call
from crdtkv.resp.families.key_commands import atomic_commands_on
from crdtkv.resp.protocol.replies import OK, Failure, NoArray, Reply, Status
from crdtkv.resp.protocol.table import BLIND_WRITES, Arguments, Command, Table
from crdtkv.resp.scripting.scripts import Scripts, check_cluster
from crdtkv.resp.stored.atomic import drafted
from crdtkv.resp.stored.draft import OVERFULL, STEPS_AT_ONCE, Draft, Overfull, SecondKey, second_key

#: The most memory of one queue; each argument counts as `_ARGUMENT_BYTES` more than it has.
QUEUE_BYTES_MAX = 64 * 1024 * 1024
_ARGUMENT_BYTES = 100
_AT_ONCE = ("multi", "exec", "discard", "watch", "quit", "reset")
_NOT_QUEUED = ("auth", "hello", "subscribe", "psubscribe", "unsubscribe", "punsubscribe")
_WITHOUT_KEYS = {"acl", "client", "command", "config", "echo", "info", "ping", "publish", "pubsub", "select", "time"}
_OF_DATABASE = {"dbsize", "flushdb", "keys", "scan", "script"}
#: Blind writes that keep losing against other clients become a batch once they have run so many commands in vain.
_WASTED_MAX = 600
#: A longer transaction is committed alone: a run in a group that fails would count as wasted.
_GROUPED_MAX = 16
#: The writes that leave a counter a counter, as Python programs expect to find it.
_OF_COUNTERS = {
    "incr", "incrby", "decr", "decrby", "del", "unlink", "expire", "pexpire", "expireat", "pexpireat", "persist",
    "getex", "getdel",
}  # fmt: skip


class _Watched(NamedTuple):
    database: Database
    key: bytes
    entries: dict[str, bytes]


class Transactions:
    """The transaction state of one connection; `database` returns the selected one."""

    def __init__(self, database: Callable[[], Database], scripts: Scripts) -> None:
        self._database = database
        self._scripts = scripts
        self._watched: _Watched | None = None
        #: Whether a `WATCH` has failed. A client that does not look at its answer must not get a plain batch.
        self._is_unwatched = False
        self._queue: list[Call] | None = None
        self._bytes = 0
        self._is_aborted = False
        self.table: Table = {
            "multi": Command(self._multi, 1),
            "exec": Command(self._exec, 1),
            "discard": Command(self._discard, 1),
            "watch": Command(self._watch, -2),
            "unwatch": Command(self._unwatch, 1),
        }

    @property
    def is_open(self) -> bool:
        """Whether commands are queued."""
        return self._queue is not None

    def intercept(self, call: Call | Failure) -> Call | Status | Failure:
        """Return a call that is to run now, or the answer to one that was queued or refused."""
        if self._queue is None or (isinstance(call, Call) and call.name in _AT_ONCE):
            return call
        if isinstance(call, Call) and call.name in _NOT_QUEUED:
            call = Failure(f"ERR {call.name.upper()} is not allowed in a transaction")
        if isinstance(call, Call):
            self._bytes += sum(map(len, call.arguments)) + _ARGUMENT_BYTES * (1 + len(call.arguments))
            if self._bytes <= QUEUE_BYTES_MAX:
                self._queue.append(call)
                return Status("QUEUED")
            call = Failure(f"ERR a transaction must not exceed {QUEUE_BYTES_MAX} bytes")
        self._is_aborted = True
        return call

    def reset(self) -> None:
        """Forget the open transaction, if there is one, and the watched key."""
        self._queue, self._watched, self._is_unwatched = None, None, False

    async def _multi(self, _: Arguments) -> Reply:
        if self._queue is not None:
            raise InvalidRequest("MULTI calls can not be nested")
        self._queue, self._bytes, self._is_aborted = [], 0, False
        return OK

    async def _watch(self, arguments: Arguments) -> Reply:
        if self._queue is not None:
            raise InvalidRequest("WATCH inside MULTI is not allowed")
        database, was_unwatched, self._is_unwatched = self._database(), self._is_unwatched, True
        check_cluster(database.keys, "WATCH")
        watched = self._watched or _Watched(database, arguments[0], {})
        for key in arguments:
            if key != watched.key or database is not watched.database:
                raise second_key(watched.key, key)
        if self._watched is None:
            self._watched = watched._replace(entries=(await database.keys.snapshot(watched.key, False)).entries)
        self._is_unwatched = was_unwatched
        return OK

    async def _unwatch(self, _: Arguments) -> Reply:
        self._watched, self._is_unwatched = None, False
        return OK

    async def _exec(self, _: Arguments) -> Reply:
        watched, is_unwatched = self._watched, self._is_unwatched
        queue = self._close("EXEC")
        if self._is_aborted or is_unwatched:
            return Failure("EXECABORT Transaction discarded because of previous errors.")
        if watched is None:
            return await self._run_unwatched(queue)
        if watched.database is not self._database():
            raise InvalidRequest("a watched transaction must run in the database and as the user of its WATCH")

        async def run(draft: Draft) -> Reply:
            if draft.snapshot.entries != watched.entries:
                return NoArray()
            draft.is_exclusive = draft.reads_expiry = True
            return await self._run_on(draft, queue)

        return await watched.database.keys.atomically(watched.key, run)

    async def _run_unwatched(self, queue: list[Call]) -> Reply:
        """Run the commands as one write if they can be; then those that use no key, such as `PUBLISH`."""
        on_keys = [call for call in queue if call.name not in _WITHOUT_KEYS]
        named = {key for call in on_keys for key in _keys_of(call)}
        done: dict[Call, Reply] = {}
        has_one_key = len(named) == 1 and not any(call.name in _OF_DATABASE for call in queue)
        if len(on_keys) > 1 and has_one_key and self._database().keys.features.sequences:
            done = await self._run_atomically(named.pop(), on_keys)
        return [done[call] if call in done else await call.run() for call in queue]

    async def _run_atomically(self, key: bytes, queue: list[Call]) -> dict[Call, Reply]:
        """Return the replies; none if nothing was applied, and the commands may run as a batch."""
        keys, writes = self._database().keys, {call.name for call in queue if call.command.flag == "write"}
        is_blind = all(call.name in BLIND_WRITES for call in queue)
        sees_old_value, runs = not is_blind and queue[0].name not in ("set", "setex", "psetex"), 0

        async def run(draft: Draft) -> list[Reply]:
            nonlocal runs
            if is_blind and (runs - 1) * len(queue) > _WASTED_MAX:
                raise InvalidRequest("other clients keep changing the key")
            draft.keeps_counter, draft.is_conditional = writes <= _OF_COUNTERS, False
            replies = await self._run_on(draft, queue)
            runs += draft.is_valid
            if Failure(f"ERR {OVERFULL}") in replies:
                raise Overfull(OVERFULL)  # that script may fit alone
            draft.is_conditional |= sees_old_value and bool(draft.steps_of("register"))
            return replies

        is_partial = not any(call.name.startswith("eval") for call in queue)
        try:
            if writes:
                replies = await keys.atomically(key, run, kind=_kind_of(queue), is_partial=is_partial)
            else:
                _, replies = await drafted(keys, key, run, is_partial)
        except (SecondKey, Forbidden, Overfull):
            return {}
        except (InvalidRequest, ValueTooLarge):
            if is_blind:
                return {}
            raise
        return dict(zip(queue, replies, strict=True))

    async def _run_on(self, draft: Draft, queue: list[Call]) -> list[Reply]:
        """Run commands on a draft. Raises `InvalidRequest` if it cannot be committed."""
        table = atomic_commands_on(draft) | self._scripts.commands_on(draft) | {"unwatch": self.table["unwatch"]}
        for name in {call.name for call in queue} - table.keys():
            raise InvalidRequest(f"{name.upper()} is not allowed in a watched transaction")
        replies: list[Reply] = []
        for call in queue:
            replies.append(await Call(call.name, table[call.name], call.arguments).run())
            if draft.is_overfull:
                raise Overfull(OVERFULL)
            if len(replies) % STEPS_AT_ONCE == 0:
                await asyncio.sleep(0)
        if draft.other_key is not None:
            raise second_key(draft.key, draft.other_key)
        return replies

    async def _discard(self, _: Arguments) -> Reply:
        self._close("DISCARD")
        return OK

    def _close(self, name: str) -> list[Call]:
        queue = self._queue
        if queue is None:
            raise InvalidRequest(f"{name} without MULTI")
        self.reset()
        return queue


def _kind_of(queue: list[Call]) -> tuple[str, ...] | None:
    """Return what the transactions of a group have in common. A script in one could fail for lack of room."""
    if len(queue) > _GROUPED_MAX or any(call.name.startswith("eval") for call in queue):
        return None
    return tuple(call.name for call in queue)


def _keys_of(call: Call) -> Arguments:
    """Return the keys that a call names; of a script, the first one. A draft notices any other."""
    return call.arguments[2:3] if call.name.startswith("eval") and call.arguments[1] != b"0" else call.keys
