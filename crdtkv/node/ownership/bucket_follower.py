"""`BucketFollower`: brings the parts of a running node in line with its buckets, in the step in which they change.

When the keys of a bucket change their shards, the trees that had them, or should have them, are built again. Until then
these shards take part in no comparison, so a learner or a ring change cannot finish without them.
"""

from collections.abc import Callable

from crdtkv.node.handoff.hints import Hints
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.repair.anti_entropy import AntiEntropy
from crdtkv.node.replica.bucket_layout import BucketLayout
from crdtkv.node.replica.comparison_marks import ComparisonMarks
from crdtkv.node.replica.declarations import follow_declarations
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.node.replica.key_index import matching
from crdtkv.node.replica.outbox import Outbox
from crdtkv.storage import rows
from crdtkv.storage.store import Store


class BucketFollower:
    """The reactions of one node; `listeners` are called after each change of its buckets."""

    def __init__(
        self,
        kernel: Kernel,
        store: Store,
        layout: BucketLayout,
        keys: KeyCheck,
        held: HeldShards,
        anti_entropy: AntiEntropy,
        marks: ComparisonMarks,
        outbox: Outbox,
        hints: Hints,
        listeners: list[Callable[[], None]],
    ) -> None:
        self._cluster = kernel.cluster
        self._store = store
        self.layout = layout
        self._keys = keys
        self._held = held
        self._anti_entropy = anti_entropy
        self._marks = marks
        self._outbox = outbox
        self._hints = hints
        self._listeners = listeners
        self._drop_hints(frozenset(self._cluster.closed))

    def follow(self) -> None:
        """Follow a new topology document, or the end of a purge, in the store's current batch."""
        if self._cluster.ring.topology.buckets:
            self._follow_catalog()
        self._held.follow()

    def _follow_catalog(self) -> None:
        cluster, shards = self._cluster, self._cluster.shards
        names = [definition.name.encode() for definition in cluster.ring.topology.buckets]
        firsts = [shards.first_of(name) for name in names]
        layouts, closed = shards.layouts, cluster.closed
        self.layout.follow()
        is_regrouped = firsts != [shards.first_of(name) for name in names]
        shards.were_regrouped = shards.were_regrouped or is_regrouped
        moved = [
            (first, shards.first_of(name))
            for name, first in zip(names, firsts, strict=True)
            if first != shards.first_of(name) and matching(self._store, rows.KEY_INDEX, (name + b"\0",), 0) is None
        ]
        self._keys.follow(frozenset(cluster.buckets))
        self._drop_hints(cluster.closed - closed)
        for before, after in moved:
            self._held.regroup(before, after)
        if is_regrouped or layouts != shards.layouts or closed != cluster.closed:
            self._outbox.follow_buckets()
            outdated = sorted({first for pair in moved for first in pair})
            self._anti_entropy.regroup([first + one for first in outdated for one in range(shards.partitions)])
        follow_declarations(cluster, self._store, cluster.buckets, self._marks, self._held)
        for listener in self._listeners:
            listener()

    def _drop_hints(self, buckets: frozenset[bytes]) -> None:
        if buckets:
            for hint in self._hints.of_buckets(buckets):
                self._hints.delivered(hint)
