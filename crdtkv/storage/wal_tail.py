"""Finds and removes the zero-filled tail of a write-ahead log.

After a power loss, a file's length may be durable while its last sectors are not; they read as zeros. Cutting them off
leaves an incomplete last record, which RocksDB tolerates. It still verifies every record before that one.
"""

import contextlib
import os
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

SECTOR_BYTES = 512


class Tail(NamedTuple):
    """The bytes of `log` from `start` to its end, all zero."""

    log: Path
    start: int
    end: int


def zeroed_tail(directory: Path) -> Tail | None:
    """Return the zero-filled sectors at the end of the newest log that has records.

    Older logs do not qualify: cutting one would leave a gap in the commits.
    """
    logs = [path for path in directory.glob("*.log") if path.stem.isdecimal()]
    for log in sorted(logs, key=lambda path: int(path.stem), reverse=True):
        content = log.read_bytes()
        if written := len(content.rstrip(b"\0")):
            start = written + -written % SECTOR_BYTES
            return Tail(log, start, len(content)) if start < len(content) else None
    return None


@contextlib.contextmanager
def cut_off(tail: Tail) -> Iterator[None]:
    """Remove a tail; put it back if the block fails, so that other damage is preserved as it was found."""
    os.truncate(tail.log, tail.start)
    try:
        yield
    except Exception:
        with contextlib.suppress(OSError):
            os.truncate(tail.log, tail.end)
        raise
