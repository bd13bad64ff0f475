"""`Comparisons`: the full comparisons for which one part of a node waits."""

from crdtkv.node.repair.anti_entropy import AntiEntropy


class Comparisons:
    """A part states in every step what it requires, and asks what is `left`; the end of a comparison is an event."""

    def __init__(self, anti_entropy: AntiEntropy) -> None:
        self._anti_entropy = anti_entropy
        self.peers: list[str] = []
        #: What the comparisons were begun for; None before that.
        self.since: int | None = None

    def require(self, peers: list[str], since: int = 0) -> bool:
        """Compare all shared shards with these nodes, anew if they or `since` have changed; return whether anew."""
        if (self.since, self.peers) == (since, peers):
            return False
        self.since, self.peers = since, peers
        for peer in peers:
            self._anti_entropy.begin_full_comparison(peer)
        return True

    def forget(self) -> None:
        """Let the next `require` begin anew."""
        self.since = None

    @property
    def left(self) -> list[str]:
        """The nodes with which shards are still to be compared."""
        left = self._anti_entropy.full_comparisons
        return [peer for peer in self.peers if peer in left]
