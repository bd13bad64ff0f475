"""`Holdings`: the memory that requests of clients hold while they are in progress, and answers until their fsync.

Only large things are counted; the number of requests in flight bounds the others.
"""

from collections import deque
from typing import Final

#: The size from which on a request, an entry or a page is counted.
LARGE_BYTES: Final = 2048
FULL_TEXT: Final = "the node's memory for large requests is in use: back off and retry"


class Holdings:
    """Sizes by token. Several requests may hold one token, such as the key of an entry that they share."""

    def __init__(self) -> None:
        self.request_bytes = 0
        self.unsynced_bytes = 0
        #: By token: its size, and how often it is held.
        self._held: dict[object, tuple[int, int]] = {}
        self._unsynced: deque[tuple[int, int]] = deque()

    def size_of(self, token: object) -> int:
        """Return the size of a token, 0 if nobody holds it."""
        return self._held.get(token, (0, 0))[0]

    def hold(self, token: object, size: int) -> None:
        """Count a token once, with the largest of its sizes."""
        before, count = self._held.get(token, (0, 0))
        self._held[token] = (max(before, size), count + 1)
        self.request_bytes += max(0, size - before)

    def release(self, token: object) -> None:
        """Undo one `hold`."""
        size, count = self._held.pop(token)
        if count > 1:
            self._held[token] = (size, count - 1)
        else:
            self.request_bytes -= size

    def await_commit(self, commit: int, size: int) -> None:
        """Count answers that leave when a commit is durable."""
        self._unsynced.append((commit, size))
        self.unsynced_bytes += size

    def durable(self, commit: int) -> None:
        """Note that the answers up to a commit have left."""
        while self._unsynced and self._unsynced[0][0] <= commit:
            self.unsynced_bytes -= self._unsynced.popleft()[1]
