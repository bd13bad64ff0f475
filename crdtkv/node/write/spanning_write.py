"""`SpanningWrite`: joins the local and the remote outcome of a write whose level spans data centers."""

from collections.abc import Callable

from crdtkv.errors import CrdtkvError, WriteTimeout
from crdtkv.node.kernel.requester import Requester
from crdtkv.node.kernel.step import Step


class SpanningWrite:
    """A write that waits for this data center and for others; it ends once."""

    def __init__(self, step: Step, here: str, requester: Requester, then: Callable[[list[str]], None]) -> None:
        self._step = step
        self._here = here
        self._requester = requester
        self._then = then
        self._is_here = False
        self._elsewhere: list[str] | None = None
        self._is_over = False

    def here(self) -> None:
        """Note that enough replicas of this data center have the write."""
        self._is_here = True
        self._progress()

    def elsewhere(self, datacenters: list[str]) -> None:
        """Note the other data centers that have the write."""
        self._elsewhere = datacenters
        self._progress()

    def failed(self, error: CrdtkvError) -> None:
        """Answer with the first error."""
        if not self._is_over:
            self._is_over = True
            if isinstance(error, WriteTimeout) and error.missing and not self._is_here:
                error = WriteTimeout(error.received - 1, error.required, [self._here, *error.missing])
            self._requester.refuse(self._step, error)

    def _progress(self) -> None:
        if self._is_here and self._elsewhere is not None and not self._is_over:
            self._is_over = True
            self._then(self._elsewhere)
