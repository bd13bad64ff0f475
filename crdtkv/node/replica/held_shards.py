"""`HeldShards`: the shards of which this disk may store entries.

They are those of this node under the present ring, and those that it held before and has not cleaned up yet
(`ownership.cleanup`). They are stored in the same commit as the topology document, so a restart forgets none.
"""

from crdtkv.encoding import cbor
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.storage import rows
from crdtkv.storage.store import Store


class HeldShards:
    """The shards of one disk; `leftover` are those of which this node is no home replica any more."""

    def __init__(self, cluster: ClusterView, store: Store) -> None:
        self._cluster = cluster
        self._store = store
        stored = store.get(rows.HELD_SHARDS)
        self._held = frozenset(cbor.decode(stored)) if stored is not None else frozenset[int]()
        self.leftover: list[int] = []
        self.follow()

    def follow(self) -> None:
        """Note the shards of this node under the present ring, in the store's current batch."""
        own = frozenset(self._cluster.own_shards())
        self._set(self._held | own)
        self.leftover = sorted(self._held - own)

    def released(self, shard: int) -> None:
        """Note that no entry of a shard is left, in the store's current batch."""
        self._set(self._held - {shard})
        self.leftover.remove(shard)

    def postpone(self, shard: int) -> None:
        """Release a shard after all others."""
        self.leftover.remove(shard)
        self.leftover.append(shard)

    def _set(self, held: frozenset[int]) -> None:
        if held != self._held:
            self._held = held
            self._store.put(rows.HELD_SHARDS, cbor.encode(sorted(held)))
