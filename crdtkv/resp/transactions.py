"""`Transactions`: `MULTI` queues the commands of a connection, and `EXEC` runs them one after the other.

It is a batch, not an isolated transaction: other clients see its writes one by one and may write in between. As in
Redis, a command that is refused when it is queued aborts all of them, and one that fails when it runs affects no other.
"""

from crdtkv.errors import InvalidRequest
from crdtkv.resp.commands import Call
from crdtkv.resp.replies import OK, Failure, Reply, Status
from crdtkv.resp.table import Arguments, Command, Table

#: The most memory of one queue; each argument counts as `_ARGUMENT_BYTES` more than it has.
QUEUE_BYTES_MAX = 64 * 1024 * 1024
_ARGUMENT_BYTES = 100
_NOT_QUEUED = ("auth", "hello", "subscribe", "psubscribe", "unsubscribe", "punsubscribe")


class Transactions:
    """The transaction state of one connection."""

    def __init__(self) -> None:
        self._queue: list[Call] | None = None
        self._bytes = 0
        self._is_aborted = False
        self.table: Table = {
            "multi": Command(self._multi, 1),
            "exec": Command(self._exec, 1),
            "discard": Command(self._discard, 1),
        }

    def intercept(self, call: Call | Failure) -> Call | Status | Failure:
        """Return a call that is to run now, or the answer to one that was queued or refused."""
        if self._queue is None or (isinstance(call, Call) and call.name in (*self.table, "quit", "reset")):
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
        """Forget the open transaction, if there is one."""
        self._queue = None

    async def _multi(self, _: Arguments) -> Reply:
        if self._queue is not None:
            raise InvalidRequest("MULTI calls can not be nested")
        self._queue, self._bytes, self._is_aborted = [], 0, False
        return OK

    async def _exec(self, _: Arguments) -> Reply:
        queue = self._close("EXEC")
        if self._is_aborted:
            return Failure("EXECABORT Transaction discarded because of previous errors.")
        return [await call.run() for call in queue]

    async def _discard(self, _: Arguments) -> Reply:
        self._close("DISCARD")
        return OK

    def _close(self, name: str) -> list[Call]:
        queue, self._queue = self._queue, None
        if queue is None:
            raise InvalidRequest(f"{name} without MULTI")
        return queue
