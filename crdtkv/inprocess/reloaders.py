"""Passes a directory from a development server's reloader to the process that serves.

A reloader may import the application, and so open its store, before it runs the same application in a child. It never
serves a request itself. No framework announces that, but the stack shows it. So a reloader closes its directories, and
a child waits a moment for one that its parent holds.
"""

import os
import sys
import time
import traceback
from pathlib import Path

#: By module, the function in which a reloader waits for its children.
_SUPERVISING = {
    "werkzeug._reloader": "restart_with_reloader",
    "django.utils.autoreload": "restart_with_reloader",
    "uvicorn.supervisors.basereload": "run",
}
WAIT_S = 4.0
WAIT_TICK_S = 0.05


def is_reloader() -> bool:
    """Return whether this process has become a reloader."""
    return any(module in sys.modules for module in _SUPERVISING) and any(
        _SUPERVISING.get(frame.f_globals.get("__name__", "")) == frame.f_code.co_name
        for innermost in sys._current_frames().values()
        for frame, _ in traceback.walk_stack(innermost)
    )


def wait_for_parent(directory: Path) -> None:
    """Wait while the parent process holds a directory, for at most `WAIT_S`."""
    from crdtkv.storage.directory_lock import holder_of  # noqa: PLC0415 - needs Unix

    for _ in range(int(WAIT_S / WAIT_TICK_S)):
        if not (holder_of(directory) or "").endswith(f"process {os.getppid()}"):
            return
        time.sleep(WAIT_TICK_S)
