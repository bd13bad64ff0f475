"""`AttemptFences`: the attempts at operations that this node has promised neither to begin nor to accept.

A retry fences all earlier attempts before it starts afresh. A fence is kept for at least `FENCED_MINUTES` in which
the node runs, and is stored because the promise must survive a restart.

The same table marks operations that are *in doubt*: this node offered them and will never learn the outcome.
A fence before the first attempt marks a retry that is not tentative (`AttemptService.note_retry`).
"""

from collections import deque
from typing import Final

from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.safety_windows import FENCED_MINUTES, MINUTE_S
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all
from crdtkv.wire.compat.attempts import OPERATION_ID_BYTES

#: Follows the operation id in the name of a doubt.
_DOUBT: Final = b"?"


class AttemptFences(Scheduled):
    """The fences of one node. Only retries create them, so the table is empty in a healthy cluster."""

    def __init__(self, kernel: Kernel, store: Store) -> None:
        self._step = kernel.step
        self._store = store
        #: By operation id: the first attempt that is still allowed.
        self._first: dict[bytes, int] = {}
        for row, value in scan_all(store, *rows.ATTEMPT_FENCE_RANGE):
            self._first[rows.fenced_in(row)] = int.from_bytes(value, "big")
        #: The names that were fenced in each of the last minutes, the present one last.
        self._minutes: deque[set[bytes]] = deque([set(self._first)])
        self._minute_ends_at = kernel.step.now.monotonic_s + MINUTE_S

    @property
    def is_empty(self) -> bool:
        """Whether nothing is fenced."""
        return not self._first

    def fence(self, operation_id: bytes, before: int) -> None:
        """Refuse the attempts below a number from now on; the promise holds once the step's commit is durable."""
        if before > self._first.get(operation_id, 0):
            self._first[operation_id] = before
            self._store.put(rows.attempt_fence_row(operation_id), before.to_bytes(8, "big"))
        self._minutes[-1].add(operation_id)

    def refuses(self, request_id: bytes, attempt: int) -> bool:
        """Return whether an attempt is fenced; `request_id` begins with the operation id."""
        return attempt < self._first.get(request_id[:OPERATION_ID_BYTES], 0)

    def doubt(self, operation_id: bytes) -> None:
        """Note that another replica may have accepted an operation from this node."""
        self.fence(operation_id + _DOUBT, 1)

    def is_in_doubt(self, operation_id: bytes) -> bool:
        """Return whether `doubt` was called for an operation."""
        return operation_id + _DOUBT in self._first

    def next_timer(self) -> float | None:
        """Return None: old fences can wait for any step."""
        return None

    def run_due(self) -> None:
        """Drop old fences. A pause of any length counts as one minute."""
        now_s = self._step.now.monotonic_s
        if now_s < self._minute_ends_at:
            return
        self._minute_ends_at = now_s + MINUTE_S
        self._minutes.append(set())
        if len(self._minutes) > FENCED_MINUTES + 1:
            for name in sorted(self._minutes.popleft()):
                if name in self._first and not any(name in later for later in self._minutes):
                    del self._first[name]
                    self._store.delete(rows.attempt_fence_row(name))
