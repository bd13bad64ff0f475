"""`Preread`: runs a recurring background job when the rows that it is about to read have been read (`DiskGate`)."""

from collections.abc import Callable
from functools import partial

from crdtkv.node.replica.disk_gate import DiskGate


class Preread:
    """The next round of one job. While it `is_waiting`, the job needs no timer, and `run` does nothing."""

    def __init__(self, gate: DiskGate) -> None:
        self._gate = gate
        self.is_waiting = False

    def run(self, wanted: Callable[[], list[bytes]], job: Callable[[], None]) -> None:
        """Call `job` now, or when the cold ones of the `wanted` rows are read, or not at all if that takes too long.

        Anything may have changed by then, so the job must check its own conditions.
        """
        if self.is_waiting:
            return
        self.is_waiting = self._gate.is_active and self._gate.defers(wanted(), partial(self._resume, job), self._end)
        if not self.is_waiting:
            job()

    def _resume(self, job: Callable[[], None]) -> None:
        self._end()
        job()

    def _end(self) -> None:
        self.is_waiting = False
