"""`Transactions`: refuses `MULTI` together with every command up to its `EXEC` or `DISCARD`.

Clients send a whole transaction before they read the first reply. Refusing only `MULTI` would apply its commands while
the client reports a failure.
"""

from crdtkv.resp.commands import NO_TRANSACTIONS
from crdtkv.resp.replies import OK, Failure, Status


class Transactions:
    """The transaction state of one connection."""

    def __init__(self) -> None:
        self._is_open = False

    def intercept(self, name: bytes) -> Status | Failure | None:
        """Return the reply to a command (in lower case) that belongs to a transaction; None if it may run."""
        if name == b"multi":
            self._is_open = True
            return Failure(f"ERR MULTI is not supported: {NO_TRANSACTIONS}")
        if not self._is_open:
            return None
        if name not in (b"exec", b"discard"):
            return Failure("ERR command not applied because MULTI was refused: send DISCARD to continue")
        self._is_open = False
        return OK if name == b"discard" else Failure(f"EXECABORT no command was applied: {NO_TRANSACTIONS}")
