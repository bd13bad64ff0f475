"""What holds of all durable entries, on whatever node, for ever.

- `canonical-entries`: entries of a key with equal contexts have equal bytes.
- `unique-dots`: a dot names one operation.

Both hold of durable entries only: a dot that a power loss has taken before any other node received it may be used
again.
"""

from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.generations import Key
from crdtkv.sim.world.stored import parse, violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage.memory import Batch


class DurableEntries(Monitor):
    """Compares every durable entry with all earlier ones of its key."""

    def __init__(self, world: WorldView) -> None:
        super().__init__(world)
        self._bytes_of: dict[tuple[Key, bytes], bytes] = {}
        self._claimed: dict[tuple[Key, object], object] = {}

    def durable(self, node: NodeView, batch: Batch) -> None:
        """Check the entries of a durable batch."""
        for row, value in batch.items():
            if row[:1] != b"d" or value is None:
                continue
            key, stored = Key.synced(node, row, batch), parse(value)
            for dot, claim in stored.claims:
                if self._claimed.setdefault((key, dot), claim) != claim:
                    violated("unique-dots", f"{key}: {dot} is {self._claimed[key, dot]!r} and {claim!r}")
            known = self._bytes_of.setdefault((key, stored.seen), value)
            if known != value:
                violated(
                    "canonical-entries", f"{key}: equal contexts {stored.vector}, but {known.hex()} and {value.hex()}"
                )
