"""`Summaries`: stores what a start would otherwise compute from all entries: Merkle trees and the tombstone count.

Like the key index, they are kept only at a cluster version that older releases refuse to run under. A start discards
them if the node has a new incarnation, because a disk that lost data may have lost any of it. It also does so if a
bucket with entries was added to or removed from the configuration, because that changes which entries a tree covers.
"""

import json

from crdtkv.merkle.forest import MerkleForest
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.replica.key_index import matching
from crdtkv.node.replica.stored_trees import StoredTrees
from crdtkv.node.replica.tombstones import Tombstones
from crdtkv.storage import rows
from crdtkv.storage.store import Store

#: Summaries of another format are discarded.
_FORMAT = 2


class Summaries:
    """The summaries of one store. Creating it loads the trees into `forest`."""

    def __init__(self, cluster: ClusterView, store: Store, forest: MerkleForest, incarnation: int) -> None:
        self._cluster = cluster
        self._store = store
        self._trees = StoredTrees(store, forest)
        self._incarnation = incarnation
        first_shards = _first_shards(cluster)
        self._basis = json.dumps([[_FORMAT, incarnation], first_shards]).encode()
        #: The stored tombstone count; None until summaries are stored.
        self._count: int | None = None
        stored = store.get(rows.SUMMARY_BASIS)
        before: dict[str, int] = {} if stored is None else json.loads(stored)[1]
        #: The first shards, then and now, of the buckets with entries here that have changed while the node was down.
        self.regrouped = [
            (before[name], first)
            for name, first in first_shards.items()
            if before.get(name, first) != first and matching(store, rows.KEY_INDEX, (name.encode() + b"\0",), 0) is None
        ]
        if stored is not None and _still_holds(store, stored, incarnation, first_shards) and self._trees.load():
            self._count = int.from_bytes(store.get(rows.TOMBSTONE_COUNT) or b"", "big")
            store.put(rows.SUMMARY_BASIS, self._basis)
        elif stored is not None:
            store.delete(rows.SUMMARY_BASIS)
        self.tombstones = Tombstones(store, self._count)

    def follow(self) -> None:
        """Note the present shards of the buckets; the same step discards the trees that this makes wrong."""
        self._basis = json.dumps([[_FORMAT, self._incarnation], _first_shards(self._cluster)]).encode()
        if self._count is not None:
            self._store.put(rows.SUMMARY_BASIS, self._basis)

    def save(self) -> None:
        """Add the step's changes to its commit; no entry may be written between this and the commit."""
        if self._count is None:
            if not self._cluster.features.key_index:
                return
            self._trees.reset()
            self._store.put(rows.SUMMARY_BASIS, self._basis)
        self._trees.save()
        count = len(self.tombstones)
        if count != self._count:
            self._count = count
            self._store.put(rows.TOMBSTONE_COUNT, count.to_bytes(8, "big"))


def _first_shards(cluster: ClusterView) -> dict[str, int]:
    names = sorted({*cluster.buckets, *[name.decode() for name in cluster.shards.void]})
    return {name: cluster.shards.first_of(name.encode()) for name in names}


def _still_holds(store: Store, basis: bytes, incarnation: int, first_shards: dict[str, int]) -> bool:
    earlier, before = json.loads(basis)
    changed = [name for name in {**before, **first_shards} if before.get(name) != first_shards.get(name)]
    prefixes = tuple([name.encode() + b"\0" for name in changed])
    return earlier == [_FORMAT, incarnation] and (
        not changed or matching(store, rows.KEY_INDEX, prefixes, 0) is not None
    )
