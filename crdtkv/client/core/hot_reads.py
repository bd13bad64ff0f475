"""`HotReads`: the keys that many clients read, as nodes have named them (`SpreadReads`).

A client reads a key at one home replica, so that one node can answer many of its reads at once. One node is not enough
for a key that everybody reads: for a while, reads of such a key go to all its home replicas (`Routing.spread`), and
those that one client begins at the same time share a request (`reading.SharedRead`).
"""

from typing import Any

#: How long a key stays hot after two reads of this client have shared a request. Nodes see few of its reads by then.
STAYS_HOT_S = 5.0


class HotReads:
    """The hot keys. `until_s` is empty if there are none, which is asked for each read."""

    __slots__ = ("unsent", "until_s")

    def __init__(self) -> None:
        self.until_s: dict[bytes, float] = {}
        #: The `SharedRead`s that further reads may join, by identity, level, timeout and query.
        self.unsent: dict[tuple[bytes, str, float, object], Any] = {}

    def learn(self, identity: bytes, now_s: float, for_s: float) -> None:
        """Count a key as hot for some seconds."""
        self.until_s = {key: until_s for key, until_s in self.until_s.items() if until_s > now_s}
        self.until_s[identity] = now_s + for_s

    def keep_hot(self, identity: bytes, now_s: float) -> None:
        """Note that two reads of a hot key share a request."""
        self.until_s[identity] = max(self.until_s[identity], now_s + STAYS_HOT_S)

    def includes(self, identity: bytes, now_s: float) -> bool:
        """Return whether a key is hot now."""
        until_s = self.until_s.get(identity)
        if until_s is None:
            return False
        if until_s <= now_s:
            del self.until_s[identity]
            return False
        return True
