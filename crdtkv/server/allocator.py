"""Keeps the C allocator from holding much more memory than the node uses.

glibc gives each thread its own arena, and memory that is freed in one arena cannot serve another. Cache blocks are
allocated by dozens of reader threads and freed in any order, so in time each arena grows to its own peak.
"""

import ctypes
import os
import platform

#: `mallopt` parameters, from malloc.h.
_M_ARENA_MAX = -8
ARENAS = 1


def share_arenas() -> None:
    """Limit glibc's arenas, unless `MALLOC_ARENA_MAX` does; call it before any thread starts."""
    if platform.libc_ver()[0] == "glibc" and "MALLOC_ARENA_MAX" not in os.environ:
        ctypes.CDLL(None).mallopt(_M_ARENA_MAX, ARENAS)
