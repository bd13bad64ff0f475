"""`PowerLoss`: what a node does after a start that may follow a power loss.

A node sends a write to other replicas while it still syncs it (`write.replication`). So after a power loss
others may hold writes of this node that its disk has lost; it counted in none of their quorums. The node compares all
shards with the others, which brings these writes back, and puts them into its outbox again (`replica.replica`). For a
minute it cannot say that an operation is unknown (`attempts.operations`).

The note of the power loss stays on the disk until all of that is done. `WriteActor` prevents that a dot is used twice.
"""

from crdtkv.node.attempts.operations import Operations
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.repair.anti_entropy import AntiEntropy, Comparisons
from crdtkv.storage import rows
from crdtkv.storage.store import Store


class PowerLoss(Scheduled):
    """The comparisons after one start."""

    def __init__(self, kernel: Kernel, store: Store, anti_entropy: AntiEntropy, operations: Operations) -> None:
        self._step = kernel.step
        self._store = store
        self._anti_entropy = anti_entropy
        self._operations = operations
        self._is_noted = store.get(rows.POWER_LOSS) is not None
        self._comparisons = Comparisons(anti_entropy)

    def next_timer(self) -> float | None:
        """Return when work is due; the ends of comparisons are events."""
        return self._operations.vouches_from_s if self._is_noted and not self._operations.vouches else None

    def run_due(self) -> None:
        """Begin the comparisons, and forget the power loss when all have ended."""
        if not self._is_noted:
            return
        self._comparisons.require(self._anti_entropy.peers)
        if not self._operations.vouches:
            return
        if not self._comparisons.left:
            self._is_noted = False
            self._store.delete(rows.POWER_LOSS)
        elif self._store.get(rows.POWER_LOSS) != rows.IS_PAST:
            self._store.put(rows.POWER_LOSS, rows.IS_PAST)
