"""`Room`: the memory that a group of links may use together: those with clients, or those with other nodes.

A link holds bytes that the other side has not read yet and, from a client, the received part of an incomplete frame.
One link gets at most half of the room, so that one that is stalled does not stop the others.
"""

#: The most unsent bytes of one link, however large the room is.
MAX_UNSENT_BYTES = 64 * 1024 * 1024
MAX_UNSENT_TO_CLIENT_BYTES = 32 * 1024 * 1024


class Room:
    """Bytes held by links; every link updates its share, and sets it to 0 at its end."""

    def __init__(self, total_bytes: int = 1 << 62, link_bytes: int = MAX_UNSENT_BYTES) -> None:
        self._total_bytes = total_bytes
        self.link_bytes = min(link_bytes, total_bytes // 2)
        self.held_bytes = 0

    @property
    def left_bytes(self) -> int:
        """The bytes that may still be held; negative above the bound."""
        return self._total_bytes - self.held_bytes
