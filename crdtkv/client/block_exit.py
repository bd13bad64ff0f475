"""`block_exit` and `holder_of`: tell whether a `with` block is still running, even if its exit method never ran.

A signal handler can raise at the first instruction of `__exit__`, before any `try` in it. But a `with` statement looks
up the exit method before it calls the enter method, and keeps what it got until the block is left, in whatever way. So
each lookup returns a new object, and a weak reference to that lives as long as the block.

The references have no callbacks, which would swallow the exceptions of signal handlers.
"""

import threading
import weakref
from collections.abc import Callable
from functools import partial
from typing import Any, TypeVar, cast

F = TypeVar("F", bound=Callable[..., Any])

#: `exit` is a weak reference to the exit method that this thread has looked up last.
_last = threading.local()


class _BlockExit:
    def __init__(self, method: Callable[..., Any]) -> None:
        self._method = method

    def __get__(self, manager: object, _: type | None = None) -> Callable[..., Any]:
        if manager is None:
            return self._method
        bound = partial(self._method, manager)
        _last.exit = weakref.ref(bound)
        return bound


def block_exit(method: F) -> F:
    """Decorate the exit method of a context manager whose enter method calls `holder_of`."""
    return cast(F, _BlockExit(method))


def holder_of(manager: object) -> Callable[[], object]:
    """Return a weak reference to the block that is being entered; without a `with` statement, to the manager."""
    bound = _last.exit() if hasattr(_last, "exit") else None
    return weakref.ref(bound if bound is not None and bound.args[0] is manager else manager)
