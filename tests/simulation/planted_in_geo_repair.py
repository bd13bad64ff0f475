"""Planted bugs of anti-entropy between data centers (`planted_bugs`)."""

from typing import Any

from crdtkv.node.geo_replication.anti_entropy import Session
from crdtkv.node.repair.exchange import ExchangeCall, Findings
from crdtkv.node.replica.comparison_marks import ComparisonMarks

from .planting import Bug, replaced
from .traits import needs


@needs("small outbox", "no comparisons", "spare nodes")
def mark_cleared_after_the_first_exchange() -> Any:
    """A session counts as done after one exchange, whatever is left."""
    note = Session.note

    def wrong(self: Session, findings: Findings) -> None:
        note(self, findings)
        self._not_given = set()
        self.left = {}

    return replaced(Session, "note", wrong)


@needs("small outbox", "no comparisons")
def mark_cleared_although_it_was_set_again() -> Any:
    """A session clears its mark, also if rows were dropped while it compared."""
    return replaced(ComparisonMarks, "times_set", lambda self, datacenter: 0)


@needs("data centers", "small outbox", "no comparisons", "no data loss")
def exchange_that_only_takes() -> Any:
    """A node takes what it lacks, and gives nothing."""
    return replaced(ExchangeCall, "_give", lambda self, partition, wishes: None)


#: Bug: within how many seeds it must be found.
BUGS_OF_GEO_REPAIR: dict[Bug, int] = {
    mark_cleared_after_the_first_exchange: 150,
    mark_cleared_although_it_was_set_again: 300,
    exchange_that_only_takes: 150,
}

CLASSES_OF_GEO_REPAIR: dict[Bug, str] = {
    mark_cleared_although_it_was_set_again: "streams",
    mark_cleared_after_the_first_exchange: "islands",
}
