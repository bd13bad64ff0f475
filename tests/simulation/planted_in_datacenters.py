"""Planted bugs of data centers that are added to a running cluster (`planted_bugs`)."""

from collections.abc import Sequence
from typing import Any

from crdtkv.node.replica.comparison_marks import ComparisonMarks
from crdtkv.ring import agreement, joining
from crdtkv.sim.actors import procedures

from .planting import Bug, replaced
from .traits import needs


@needs("bucket_rewind", "lengthy")
def added_data_center_forgotten_with_its_bucket() -> Any:
    """A topology document that was set back and changed since counts, although a node knows of a later addition."""
    return replaced(agreement, "joined", lambda found, known: found)


@needs("many calls", "lengthy", "slow fsyncs", "roomy")
def reads_of_a_data_center_that_is_not_filled() -> Any:
    """A data center answers reads before another one has given it what was written."""
    return replaced(ComparisonMarks, "lacks_entries", lambda self, sharing: False)


def added_data_center_not_marked() -> Any:
    """A data center that is added gets what is written from then on, and nothing older."""

    def wrong(self: ComparisonMarks, peers: Sequence[str]) -> None:
        self.peers = tuple(peers)

    return replaced(ComparisonMarks, "follow", wrong)


def writes_before_a_data_center_is_added():
    """An empty data center takes itself for a founder of the cluster."""
    return replaced(joining, "_is_senior", lambda other, own: False)


def removal_that_does_not_wait():
    """A data center is removed as soon as it refuses clients."""
    return replaced(procedures, "left_to_send", lambda *_: 0)


#: Bug: within how many seeds it must be found, all in runs of the class `added`.
BUGS_OF_DATACENTERS: dict[Bug, int] = {
    added_data_center_forgotten_with_its_bucket: 150,
    reads_of_a_data_center_that_is_not_filled: 150,
    added_data_center_not_marked: 150,
    writes_before_a_data_center_is_added: 50,
}
CLASSES_OF_DATACENTERS: dict[Bug, str] = dict.fromkeys(BUGS_OF_DATACENTERS, "added")
