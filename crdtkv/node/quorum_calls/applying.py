"""`ApplyCall`: writes the entries of a message from another data center to the home replicas that they share.

All entries go in one message, and are acknowledged together (`ApplyEntries`). An entry that this node has just merged
is sent as it is stored now, with the digest of the entry that it was merged into: a replica that holds that very entry
stores the result unread, as it does with the writes of a coordinator here (`Replica.receive`).
"""

from collections.abc import Sequence
from typing import NamedTuple

from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.errors import CrdtkvError
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.quorum_calls.replicating import Failed, ReplicateCall, Then
from crdtkv.quorum.tally import tally_of
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import ApplyEntries, ReplicaWritten


class AppliedEntry(NamedTuple):
    """An entry for the home replicas. `base_digest` is as in `Write`, `newest` the highest timestamp in the entry."""

    key: PlacedKey
    entry: bytes
    base_digest: bytes
    newest: HybridTimestamp


class ApplyCall(ReplicateCall):
    """The entries of one message for the same home replicas, in flight."""

    def __init__(
        self, kernel: Kernel, local: LocalCopy, homes: Replicas, required: int, then: Then, failed: Failed
    ) -> None:
        cluster = kernel.cluster
        alive = [name for name in homes.nodes if cluster.is_alive(name)]
        counted = [name for name in alive if name in homes.counted and name not in cluster.uncounted]
        super().__init__(kernel, local, tally_of(counted, required, homes.joint(required)), cluster.node in homes.nodes)
        self._homes = homes
        self._then = then
        self._failed = failed
        self._keys: list[PlacedKey] = []
        self._rows: list[object] = []

    def keys(self) -> list[PlacedKey]:
        """Return the keys of the entries."""
        return self._keys

    def start(self, entries: Sequence[AppliedEntry], deadline_s: float) -> None:
        """Send the entries to all home replicas that are alive; this node has stored them if it is one of them."""
        cluster = self._cluster
        self._keys = [entry.key for entry in entries]
        self._rows = [
            item for key, entry, base_digest, newest in entries for item in (key.identity, entry, base_digest, newest)
        ]
        self.enter(deadline_s)
        for name in self._homes.nodes:
            if name == cluster.node:
                self._tally.ok(name)
            elif cluster.is_alive(name):
                self._waiting.add(name)
                self.send_to(name)
            else:
                self.remember(name)
        self.progress()

    def answered(self, replica: str, message: Message) -> None:
        """Count the acknowledgment of a replica."""
        if replica in self._waiting and isinstance(message, ReplicaWritten):
            self.stored(replica)

    def send_to(self, replica: str) -> None:
        """Send all entries."""
        self._step.effects.send_when_durable(replica, ApplyEntries(self.number, self._rows))

    def succeeded(self) -> None:
        """Tell the caller."""
        self._then()

    def failed(self, error: CrdtkvError) -> None:
        """Give the caller the error."""
        self._failed(error)
