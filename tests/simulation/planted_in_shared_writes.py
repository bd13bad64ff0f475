"""Planted bugs of writes that share a call (`planted_bugs`)."""

from collections.abc import Collection, Iterable, Sequence
from typing import Any

from crdtkv.node.write import replication
from crdtkv.node.write.replication import PutCall
from crdtkv.quorum.tally import Joint, Tally, tally_of

from .planting import Bug, replaced


def shared_call_that_needs_one_answer_less() -> Any:
    """The writes of a call end when one replica less has stored them than their level requires."""

    def wrong(replicas: Iterable[str], required: int, joint: Joint | None) -> Tally:
        return tally_of(replicas, required - 1, joint)

    return replaced(replication, "tally_of", wrong)


def divided_write_counts_silent_replicas() -> Any:
    """When a call is divided, each write counts the replicas that were sent it, whether they have answered or not."""
    resume = PutCall.resume

    def wrong(self: PutCall, number: int, stored: Sequence[str], waiting: Collection[str], *others: Any) -> None:
        resume(self, number, [*stored, *waiting], waiting, *others)

    return replaced(PutCall, "resume", wrong)


#: Bug: within how many seeds it must be found.
BUGS_OF_SHARED_WRITES: dict[Bug, int] = {
    shared_call_that_needs_one_answer_less: 150,
    divided_write_counts_silent_replicas: 150,
}

CLASSES_OF_SHARED_WRITES: dict[Bug, str] = dict.fromkeys(BUGS_OF_SHARED_WRITES, "bursts")
