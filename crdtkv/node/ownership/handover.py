"""`HandoverCall`: gives the home replicas what they lack of one page of entries.

It goes to all home replicas at once: first the digests (`repair.shard_pages`), then the entries that each lacks. A page
counts as handed over when every home replica has all of it on disk. Before cluster version 3 the digests travel with
their keys, as in anti-entropy (`repair.exchange`).
"""

from collections.abc import Callable, Sequence
from typing import Any

from crdtkv.errors import ProtocolError
from crdtkv.merkle.forest import LEAVES
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.repair.listening import ListeningCall
from crdtkv.node.repair.tree_comparison import Digests, TreeComparison, in_messages
from crdtkv.wire.bulk_messages import CheckHeld
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import DigestReply, EntriesTaken, GiveEntries, LeafReply, LeafRequest


class HandoverCall(ListeningCall):
    """One page in flight. `ended` is called once, with whether all home replicas hold it."""

    def __init__(self, kernel: Kernel, comparison: TreeComparison, shard: int, ended: Callable[[bool], None]) -> None:
        super().__init__(kernel)
        self._comparison = comparison
        self._shard = shard
        self._ended = ended
        self._is_bulk = kernel.cluster.features.bulk_pages
        self._digests: list[Any] = []
        #: By home replica: how many answers it owes.
        self._owed: dict[str, int] = {}

    def start(self, homes: Sequence[str], after: bytes, end: bytes | None, digests: Digests) -> None:
        """Send the digests of the entries after a storage key, up to `end`."""
        self.listen()
        self._owed = dict.fromkeys(homes, 1)
        self._digests = [*digests]
        request: Message
        if self._is_bulk:
            request = CheckHeld(self.number, self._shard, after, end, b"".join([row[1] for row in self._digests]))
        else:
            request = LeafRequest(self.number, self._shard, 0, LEAVES - 1, after, end, [*digests], only_gives=True)
        for name in homes:
            self._step.effects.send_when_durable(name, request)

    def answered(self, replica: str, message: Message) -> None:
        """Send the entries that a home replica wants; end when all are stored."""
        if replica not in self._owed:
            return
        self._heard_at = self._step.now.monotonic_s
        if isinstance(message, LeafReply):
            self._give(replica, message.wanted)
        elif isinstance(message, DigestReply):
            self._give(replica, [self._storage_key_at(position) for position in message.different])
        elif not isinstance(message, EntriesTaken):
            return
        elif not message.is_whole:
            self._end(is_whole=False)
            return
        self._owed[replica] -= 1
        if not any(self._owed.values()):
            self._end(is_whole=True)

    def lost(self, replica: str) -> None:
        """Fail if a home replica is lost, or refuses."""
        if self._owed.get(replica):
            self._end(is_whole=False)

    def fail(self) -> None:
        """End the handover: the page is not handed over."""
        self._end(is_whole=False)

    def _storage_key_at(self, position: object) -> object:
        if type(position) is not int or not 0 <= position < len(self._digests):
            raise ProtocolError(f"a page of {len(self._digests)} entries has no position {position!r:.40}")
        return self._digests[position][0]

    def _give(self, replica: str, wishes: Sequence[object]) -> None:
        """Send the entries that a home replica wants."""
        for entries in in_messages(filter(None, map(self._comparison.wished, wishes))):
            self._owed[replica] += 1
            self._step.effects.send_when_durable(replica, GiveEntries(self.number, self._shard, entries))

    def _end(self, is_whole: bool) -> None:
        self._owed = {}
        self.end()
        self._ended(is_whole)
