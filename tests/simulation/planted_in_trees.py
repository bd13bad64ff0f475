"""Planted bugs of Merkle trees that have grown (`planted_bugs`)."""

from typing import Any

from crdtkv.node.repair.tree_comparison import ComparedTrees
from crdtkv.node.replica.summaries import StoredTrees
from crdtkv.wire.node_messages import LeafReply, SegmentsRequest

from .planting import Bug, replaced
from .traits import needs


def segments_of_a_new_tree_not_stored() -> Any:
    """Only the leaves of a tree get snapshots."""
    snapshot = StoredTrees._snapshot

    def wrong(self: StoredTrees, shard: int, page: int) -> None:
        if page < 0:
            snapshot(self, shard, page)

    return replaced(StoredTrees, "_snapshot", wrong)


@needs("segments")
def differing_segments_not_reported() -> Any:
    """A node answers that all segments are equal."""

    def wrong(self: ComparedTrees, request: SegmentsRequest) -> LeafReply:
        return LeafReply(request.id, request.shard, [], [], True)

    return replaced(ComparedTrees, "reply", wrong)


#: Bug: within how many seeds it must be found.
BUGS_OF_TREES: dict[Bug, int] = {segments_of_a_new_tree_not_stored: 50, differing_segments_not_reported: 300}
