"""`EarlyRetries`: limits how many tentative writes are retried at a time because their node is suspected.

A busy node is silent too. A retry costs more than its write and fences the attempt before it, so retrying everything in
flight would make a slow cluster slower, until writes time out. The limit therefore starts low and grows by one for each
write that has ended without the node. It doubles in each round if the other nodes are fast, and stays if they are not.

This resembles the slow start of TCP.
"""

from crdtkv.client.core.window import Waiter

FIRST_LIMIT = 64
#: A write with a shorter timeout cannot wait for its round, and is exempt.
LIMITED_FROM_S = 1.0


class EarlyRetries:
    """The writes that were given up at one node, and that it has not answered yet, by request id."""

    __slots__ = ("_writes",)

    def __init__(self) -> None:
        self._writes: dict[int, Waiter] = {}

    def __contains__(self, number: int) -> bool:
        """Return whether a request is one of these writes."""
        return number in self._writes

    def room(self) -> int:
        """Return how many more writes may be retried now."""
        ended = sum(write.is_over for write in self._writes.values())
        running = len(self._writes) - ended
        return max(0, FIRST_LIMIT + ended - running)

    def add(self, number: int, write: Waiter) -> None:
        """Note that a write is retried."""
        self._writes[number] = write

    def has_ended(self, number: int) -> bool:
        """Return whether a request is one of these writes, and has ended without the node."""
        return number in self._writes and self._writes[number].is_over

    def discard(self, number: int) -> None:
        """Drop a request that the node has answered, or is no longer expected to."""
        self._writes.pop(number, None)
