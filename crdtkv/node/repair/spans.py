"""Spans and `Bookmarks`: the key ranges in which two replicas may differ, and how far exchanges have compared them.

An exchange is bounded, but a shard's differences, and even one leaf, are not. So a shard is compared in a *pass* from
its first key to its last, which may take many exchanges. A bookmark says where the next one continues. The shard counts
as compared when a pass ends that has left nothing out; each side then holds what the other held when the pass began.
With a full disk on either side, a pass may only have *shown* this node all that the other held.

Bookmarks live in memory, and are dropped whenever a caller needs a comparison "from now on".
"""

from collections.abc import Iterable
from typing import NamedTuple

from crdtkv.merkle.forest import LEAVES
from crdtkv.merkle.segments import LEAF_WIDTH, boundary
from crdtkv.wire.compat.repair import Span

#: If more leaves than this differ in a tree without segments, all from the first to the last are one span.
MANY_LEAVES = LEAVES // 4
#: So few leaves often differ only by writes in flight. They are compared again before their entries are read.
FEW_LEAVES = 8
#: Before any monotonic time.
NEVER_S = -1e18


def spans_of(partition: int, partitions: int, firsts: list[int], width: int, is_divisible: bool) -> list[Span]:
    """Return the spans of `width` positions that begin at `firsts`; neighbors that are not divisible are joined."""
    found: list[Span] = []
    for first in firsts:
        after, end = boundary(partition, first, partitions), boundary(partition, first + width, partitions)
        if not is_divisible and found and found[-1].end == after:
            after = found.pop().after
        found.append(Span(after, end, width if is_divisible else 0))
    return found


def leaf_spans(partition: int, partitions: int, leaves: list[int], is_divisible: bool) -> list[Span]:
    """Return the spans of differing leaves, given in ascending order."""
    if not is_divisible and len(leaves) > MANY_LEAVES:
        return spans_of(
            partition, partitions, [leaves[0] * LEAF_WIDTH], (leaves[-1] + 1 - leaves[0]) * LEAF_WIDTH, False
        )
    return spans_of(partition, partitions, [leaf * LEAF_WIDTH for leaf in leaves], LEAF_WIDTH, is_divisible)


class Bookmark(NamedTuple):
    """An unfinished pass: it has compared the keys up to `after`, and `is_whole` if it has left nothing out."""

    after: bytes = b""
    is_whole: bool = True
    began_s: float = NEVER_S
    is_shown: bool = True


class Bookmarks:
    """The unfinished passes of one node: at most one for each peer and shard."""

    def __init__(self) -> None:
        self._epoch = 0
        self._by_peer: dict[str, dict[int, Bookmark]] = {}
        self._completed: dict[str, dict[int, float]] = {}
        self._shown: dict[str, dict[int, float]] = {}

    def completed(self, peer: str) -> dict[int, float]:
        """Return by shard when the last complete pass with a peer began, for an exchange to update."""
        return self._completed.setdefault(peer, {})

    def known_until_s(self, peer: str, shard: int) -> float:
        """Return the monotonic time up to which this node holds all that a peer has held of a shard."""
        return self.completed(peer).get(shard, NEVER_S)

    def shown(self, peer: str) -> dict[int, float]:
        """As `completed`, for the shards whose last pass has left out only entries that one side could not store."""
        return self._shown.setdefault(peer, {})

    def shown_until_s(self, peer: str, shard: int) -> float:
        """As `known_until_s`, but this node may have refused some entries for lack of space (`replica.reserve`)."""
        return max(self.known_until_s(peer, shard), self.shown(peer).get(shard, NEVER_S))

    def in_turn(self, peer: str, shards: list[int]) -> list[int]:
        """Order the shards of an exchange so that those that cannot be made equal do not keep the others waiting."""
        if self.shown(peer).keys().isdisjoint(shards):
            return shards
        return sorted(shards, key=lambda shard: self.shown_until_s(peer, shard))

    def of(self, peer: str, epoch: int) -> dict[int, Bookmark]:
        """Return the bookmarks for a peer, by shard, for an exchange to update. A new epoch drops all of them."""
        if epoch != self._epoch:
            self._epoch, self._by_peer = epoch, {}
        return self._by_peer.setdefault(peer, {})

    def restart(self, peer: str, shards: Iterable[int]) -> None:
        """Make the next passes over these shards begin at their first keys, whatever an exchange in flight finds."""
        kept = dict(self._by_peer.get(peer, {}))
        for shard in shards:
            kept.pop(shard, None)
        self._by_peer[peer] = kept
