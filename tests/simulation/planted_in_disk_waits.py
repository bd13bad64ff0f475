"""Planted bugs in rows that are read in the background."""

from typing import Any

from crdtkv.storage.read_ahead import ReadAhead

from .planting import Bug, replaced


def row_read_before_a_write_is_used_after_it() -> Any:
    """A write does not mark the row as stale that is being read."""
    return replaced(ReadAhead, "written", lambda self, row: None)


#: Bug: within how many seeds it must be found.
BUGS_OF_DISK_WAITS: dict[Bug, int] = {row_read_before_a_write_is_used_after_it: 50}
