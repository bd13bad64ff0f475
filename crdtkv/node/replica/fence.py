"""`CollectionFence`: the number by which a node refuses remote messages from before a collection of tombstones.

A stream may deliver a message again long after all have applied it: when its consumer was lost, or when a publisher's
connection comes back. Its entries may be older than a tombstone that was collected since, and would bring back what was
deleted. So a batch carries the fence that its node had when it was sent, and a node refuses a batch whose fence is
lower than its own minus one. That loses nothing: the sender keeps its outbox rows until they are confirmed, and sends
them again under its present fence.

The collection of tombstones (`tombstone_gc`) raises the fence of all nodes together, by one, and only when all nodes
have the one before that hold the keys in question. A node of another data center may miss some, and searches then. A
node that has no fence yet, or has lost it with its disk, *searches* for it (`tombstone_gc.lost_fence`). It asks all
other nodes, and takes part again when one has told its own, or when nobody has one. Meanwhile it applies messages only
of the data centers whose nodes have answered that they have no fence either, and that have none.

While a node has no other data centers, tombstones are collected without raising its fence. But the stream of its data
center may keep older messages, and deliver them to a data center that is added later. So the first other data center
raises the fence by more than one.

Sources: Fraser, "Practical lock-freedom" (2004), section 5.2.3 (epoch-based reclamation); Kleppmann, "How to do
distributed locking" (2016) (fencing tokens).
"""

from collections.abc import Sequence

from crdtkv.storage import rows
from crdtkv.storage.store import Store

_NUMBER_BYTES = 8
#: What a row begins with: nothing before the fence of a node; a mark if it searches (the number is the lowest that it
#: may take), and another one if there are no other data centers.
_KNOWN, _SEARCHING, _ALONE = b"", b"?", b"."
#: By how much a fence is raised when the first other data center is added. Nodes may differ by one, and accept batches
#: that were sent under the fence before theirs.
_FIRST_PEER = 3
#: Numbers from here on are nonsense: a fence is raised a few times an hour.
NUMBER_MAX = 1 << 62


class CollectionFence:
    """The fence of one node; `is_known` is False while it searches."""

    def __init__(self, store: Store, has_peers: bool) -> None:
        """Load the stored fence. A node without other data centers needs none."""
        self._store = store
        #: While the node searches: the data centers that have answered that they have no fence.
        self.without: set[str] = set()
        self._has_peers = has_peers
        self._load()

    def follow(self, peers: Sequence[str]) -> None:
        """Load the fence again, in the store's current batch, if the first other data center came or the last went."""
        if bool(peers) != self._has_peers:
            self._has_peers = bool(peers)
            self._load()

    def _load(self) -> None:
        state, number = _parsed(self._store.get(rows.FENCE))
        if self._has_peers and state == _ALONE:
            self.set(number + _FIRST_PEER)
            return
        if not self._has_peers and state == _KNOWN:
            self._store.put(rows.FENCE, _ALONE + number.to_bytes(_NUMBER_BYTES, "big"))
        is_searching = state == _SEARCHING
        self.number = 0 if is_searching else number
        self.is_known = not (is_searching and self._has_peers)
        #: The lowest number that a search may end with.
        self.at_least = number if is_searching else 0
        #: The fence that this disk had when it turned out to be outdated, if any.
        self.outdated: int | None = self.at_least or None

    def applies(self, datacenter: str) -> bool:
        """Return whether this node may apply messages of a data center now."""
        return self.is_known or datacenter in self.without

    def refuses(self, sent_under: int) -> bool:
        """Return whether a message that was sent under a fence may be older than a collection."""
        return sent_under < self.number - 1 if self.is_known else sent_under > 0

    def heard(self, number: int) -> None:
        """Adopt the fence of another node, in the store's current batch; or search, if this one's is outdated."""
        if not self._has_peers or not self.is_known or number <= self.number or number >= NUMBER_MAX:
            return
        if number == self.number + 1:
            self.set(number)
        else:
            # All nodes with the same keys had the fence before it: this disk has lost some, or this node was not asked.
            self._search(number - 1)

    def set(self, number: int) -> None:
        """Set the fence, in the store's current batch."""
        self.number = number
        self.is_known = True
        self.at_least, self.outdated = 0, None
        self.without = set()
        self._store.put(rows.FENCE, number.to_bytes(_NUMBER_BYTES, "big"))

    def lose(self) -> None:
        """Search from now on, in the store's current batch: the fence on this disk may be outdated."""
        if self.is_known or self.at_least:
            self.outdated = max(self.number, self.at_least)
        self._search(self.number - 1)

    def _search(self, at_least: int) -> None:
        self.number = 0
        self.is_known = False
        self.at_least = max(self.at_least, at_least)
        self.without = set()
        self._store.put(rows.FENCE, _SEARCHING + self.at_least.to_bytes(_NUMBER_BYTES, "big"))


def _parsed(row: bytes | None) -> tuple[bytes, int]:
    """Return what a row begins with, and its number."""
    return (row[:-_NUMBER_BYTES], int.from_bytes(row[-_NUMBER_BYTES:], "big")) if row is not None else (_SEARCHING, 0)
