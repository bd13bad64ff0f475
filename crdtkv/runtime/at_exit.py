"""Functions that run after the `atexit` functions of a program, if it registers those after it imports crdtkv."""

import atexit
from collections.abc import Callable

last: list[Callable[[], None]] = []


@atexit.register
def _run() -> None:
    for function in last:
        function()
