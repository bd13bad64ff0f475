"""Planted bugs of nodes after a power loss: other nodes have received writes that their disks have lost."""

from typing import Any

from crdtkv.node.attempts.operations import Operations
from crdtkv.node.replica.write_actor import WriteActor
from crdtkv.node.write.mutation import ClientWrite

from .planting import Bug, replaced
from .traits import needs


@needs("power_loss", "three replicas", "slow fsyncs", "many calls")
def actor_continued_after_a_power_loss() -> Any:
    """A node counts on from what its disk still has."""
    return replaced(WriteActor, "power_lost", lambda self, step, wall_ms: None)


@needs("bcounter", "power_loss", "three replicas", "slow fsyncs")
def rights_used_before_the_fsync() -> Any:
    """A decrement of a bounded counter is sent to other replicas before it is durable where it was made."""
    return replaced(ClientWrite, "is_exclusive", False)


@needs("power_loss", "three replicas", "slow fsyncs", "many calls")
def forgotten_operation_counts_as_unknown() -> Any:
    """After a power loss a node says that it has not seen an operation which others may have of it."""
    return replaced(Operations, "vouches", True)


def returned_write_in_no_outbox() -> Any:
    """A write that a power loss has taken comes back from another replica, and is not sent to other data centers."""
    return replaced(WriteActor, "brings_back", lambda self, known, incoming: False)


#: Bug: within how many seeds it must be found.
BUGS_OF_POWER_LOSSES: dict[Bug, int] = {
    actor_continued_after_a_power_loss: 200,
    rights_used_before_the_fsync: 200,
    forgotten_operation_counts_as_unknown: 200,
    returned_write_in_no_outbox: 200,
}

CLASSES_OF_POWER_LOSSES: dict[Bug, str] = dict.fromkeys(BUGS_OF_POWER_LOSSES, "crashes")
