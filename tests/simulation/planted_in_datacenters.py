"""Planted bugs of data centers that are added to a running cluster (`planted_bugs`)."""

from collections.abc import Sequence
from typing import Any

from crdtkv.node.geo_rpc.changes import DatacenterChanges
from crdtkv.node.kernel.cluster_view import ShardMap
from crdtkv.node.replica.comparison_marks import ComparisonMarks
from crdtkv.ring import agreement

from .planting import Bug, replaced


def added_data_center_forgotten_with_its_bucket() -> Any:
    """A topology document that was set back and changed since counts, although a node knows of a later addition."""
    return replaced(agreement, "joined", lambda found, known: found)


def reads_of_a_data_center_that_is_not_filled() -> Any:
    """A data center answers reads before another one has given it what was written."""
    return replaced(ComparisonMarks, "lacks_entries", lambda self, sharing: False)


def added_data_center_not_marked() -> Any:
    """A data center that is added gets what is written from then on, and nothing older."""

    def wrong(self: ComparisonMarks, peers: Sequence[str]) -> None:
        self.peers = tuple(peers)

    return replaced(ComparisonMarks, "follow", wrong)


def writes_in_a_removed_data_center():
    """A node serves clients although it has read that its data center was removed."""
    right = ShardMap.note_removers
    return replaced(ShardMap, "note_removers", lambda self, datacenters: right(self, ()))


def fill_taken_for_stale_data():
    """A node that is added again stops if entries arrive before it sees that the notes of its removal are gone."""
    return replaced(DatacenterChanges, "_may_be_added_again", lambda self, removers: False)


#: Bug: within how many seeds it must be found, all in runs of the class `added`.
BUGS_OF_DATACENTERS: dict[Bug, int] = {
    added_data_center_forgotten_with_its_bucket: 150,
    reads_of_a_data_center_that_is_not_filled: 150,
    added_data_center_not_marked: 150,
    writes_in_a_removed_data_center: 50,
    fill_taken_for_stale_data: 150,
}
CLASSES_OF_DATACENTERS: dict[Bug, str] = dict.fromkeys(BUGS_OF_DATACENTERS, "added")
