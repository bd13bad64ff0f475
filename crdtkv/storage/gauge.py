"""`Gauge`: tells a node which uses of its store would block, so that it can postpone them.

Every answer is a hint. A wrong one costs time, never correctness: the store serves any read or write at any moment.
"""

from typing import Protocol


class Gauge(Protocol):
    """The state of the disk under a store."""

    @property
    def is_slow(self) -> bool:
        """Whether reads that miss the store's caches have lately waited for the disk."""
        ...

    def is_cold(self, row: bytes) -> bool:
        """Return whether reading a row would wait for the disk; asked only while `is_slow`.

        Raises:
            StorageError: the disk could not be read.
        """
        ...

    def is_stalled(self) -> bool:
        """Return whether the store has fallen so far behind its writes that new ones should wait."""
        ...

    def page_rows(self, limit: int) -> int:
        """Return how many entries, up to `limit`, one scan may read without waiting long for the disk."""
        ...


class NeverBlocks:
    """The gauge of a store in memory."""

    is_slow = False

    def is_cold(self, row: bytes) -> bool:
        """Return False."""
        return False

    def is_stalled(self) -> bool:
        """Return False."""
        return False

    def page_rows(self, limit: int) -> int:
        """Return the limit."""
        return limit
