"""`CatchUps`: lets one write bring a replica up to date for all writes of its key that are in flight.

A replica that is behind refuses every partial delta on its way, and each refusal could cost the whole entry. Links keep
order. So if another write has sent the replica more since a delta left, the same delta will now probably fit.
"""

from typing import Final

#: The most pairs of replica and key that are remembered; one more starts over.
PAIRS_MAX: Final = 256


class CatchUps:
    """Numbers the messages of one coordinator that were extended for a replica; `count` is the last number."""

    def __init__(self) -> None:
        self.count = 0
        self._last: dict[tuple[str, bytes], int] = {}

    def note(self, replica: str, storage_key: bytes) -> None:
        """Note that a replica is sent the recent changes of a key, or its whole entry."""
        if len(self._last) >= PAIRS_MAX:
            self._last.clear()
        self.count += 1
        self._last[replica, storage_key] = self.count

    def any_since(self, count: int, replica: str, storage_key: bytes) -> bool:
        """Return whether a replica was sent more of a key since `count` had this value."""
        return self._last.get((replica, storage_key), 0) > count
