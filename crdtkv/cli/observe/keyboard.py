"""Single key presses from a terminal, in an asyncio loop."""

import asyncio
import contextlib
import os
import re
import termios
import tty
from collections.abc import Callable, Iterator

#: An escape sequence, or one character. A terminal writes a sequence at once, so an escape byte alone is the Esc key.
_KEY = re.compile(r"\x1b(?:\[[0-?]*[ -/]*[@-~]|O[A-Z])|.", re.DOTALL)
_NAMES = {
    "\x1b[A": "up", "\x1bOA": "up", "\x1b[B": "down", "\x1bOB": "down",
    "\x1b[C": "right", "\x1bOC": "right", "\x1b[D": "left", "\x1bOD": "left",
    "\r": "enter", "\n": "enter", "\x1b": "escape",
}  # fmt: skip


def keys_in(typed: bytes) -> list[str]:
    """Return the keys in what a terminal has sent: their names, or else their characters."""
    return [_NAMES.get(key, key) for key in _KEY.findall(typed.decode(errors="replace"))]


@contextlib.contextmanager
def reading_keys(terminal: int, pressed: Callable[[str], None]) -> Iterator[None]:
    """Report each key without echo, and restore the terminal in the end. A terminal that hangs up presses `q`."""
    loop = asyncio.get_running_loop()

    def read() -> None:
        try:
            typed = os.read(terminal, 1024)
        except OSError:
            typed = b""
        for key in keys_in(typed or b"q"):
            pressed(key)

    settings = termios.tcgetattr(terminal)
    tty.setcbreak(terminal, termios.TCSANOW)
    loop.add_reader(terminal, read)
    try:
        yield
    finally:
        loop.remove_reader(terminal)
        with contextlib.suppress(termios.error):
            termios.tcsetattr(terminal, termios.TCSANOW, settings)
