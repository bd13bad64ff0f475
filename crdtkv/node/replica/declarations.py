"""`follow_declarations`: catches up on a bucket whose entries this node stored before it declared the bucket.

While a bucket is undeclared, its entries go to no other data center: comparisons skip them, and a node that hands one
over drops its outbox row. Nodes also assume the default replicas for them. So a node that gets such a bucket marks
the data centers that hold it for a comparison, and has the entries handed over of which it is no replica after all.
"""

from collections.abc import Iterable

from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.replica.comparison_marks import GIVE, ComparisonMarks
from crdtkv.node.replica.held_shards import HeldShards
from crdtkv.node.replica.key_index import matching
from crdtkv.storage import rows
from crdtkv.storage.store import Store


def follow_declarations(
    cluster: ClusterView, store: Store, buckets: Iterable[str], marks: ComparisonMarks, held: HeldShards
) -> None:
    """Note the buckets that this node has now, and what follows from them, in the store's current batch."""
    names, before = sorted([name.encode() for name in buckets]), store.get(rows.DECLARED_BUCKETS)
    if before == b"\0".join(names):
        return
    store.put(rows.DECLARED_BUCKETS, b"\0".join(names))
    if before is None:
        return
    for name in names:
        first = cluster.shards.first_of(name)
        # Without an index, the bucket may have entries.
        is_late = name not in before.split(b"\0") and matching(store, rows.KEY_INDEX, (name + b"\0",), 0) is None
        if is_late and first in cluster.placements:
            for datacenter in cluster.holders(first):
                marks.set(datacenter, GIVE)
            held.add_placement(first)
