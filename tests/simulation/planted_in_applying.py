"""Planted bugs of applying entries of another data center (`planted_bugs`)."""

from typing import Any

from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.quorum_calls.replicating import ApplyCall
from crdtkv.node.replica import replica
from crdtkv.node.write.replica_writes import ReplicaWrites
from crdtkv.wire.node_messages import APPLY_WIDTH, ApplyEntries

from .planting import Bug, replaced
from .traits import needs


def with_quorums_of_one(owner: Any, name: str) -> Any:
    """Let one replica suffice for the calls that a method begins."""
    right = getattr(owner, name)

    def wrong(*arguments: Any, **options: Any) -> None:
        with replaced(Replicas, "required", lambda self, is_for_all: 1):
            right(*arguments, **options)

    return replaced(owner, name, wrong)


def applied_when_one_node_has_it() -> Any:
    """A message is confirmed when this node alone has its entries."""
    return with_quorums_of_one(ApplyCall, "__init__")


@needs("data centers", "three replicas", "large batches", "many calls")
def replica_that_applies_the_first_entry_only() -> Any:
    """A replica acknowledges all entries of a message, and stores one."""
    apply = ReplicaWrites.apply_entries

    def wrong(self: ReplicaWrites, node: str, request: ApplyEntries) -> None:
        apply(self, node, request._replace(rows=request.rows[:APPLY_WIDTH]))

    return replaced(ReplicaWrites, "apply_entries", wrong)


@needs("data centers", "three replicas", "delete", "expiring")
def results_adopted_whatever_was_merged() -> Any:
    """Any result of a merge may be adopted: a tombstone, one that expires, or evidence that a node has lost data."""
    return replaced(replica, "may_adopt_merge", lambda *_: True)


#: Bug: within how many seeds it must be found.
BUGS_OF_APPLYING: dict[Bug, int] = {
    applied_when_one_node_has_it: 150,
    replica_that_applies_the_first_entry_only: 150,
    results_adopted_whatever_was_merged: 150,
}
