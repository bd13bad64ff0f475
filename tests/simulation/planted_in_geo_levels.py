"""Planted bugs of the levels that count other data centers (`planted_bugs`)."""

from typing import Any

from crdtkv.node.geo_rpc.remote_calls import RemoteRead, RemoteWrite
from crdtkv.node.geo_rpc.remote_service import RemoteService
from crdtkv.node.write.mutation_flow import SpanningWrite
from crdtkv.quorum.level import ConsistencyLevel

from .planted_in_applying import with_quorums_of_one
from .planting import Bug, replaced, together
from .traits import needs


@needs("geo levels")
def acknowledged_when_this_data_center_has_it() -> Any:
    """A write at a level of several data centers does not wait for the others."""

    def wrong(self: SpanningWrite) -> None:
        self._elsewhere = []
        self._is_here = True
        self._progress()

    return replaced(SpanningWrite, "here", wrong)


@needs("geo levels", "three replicas", "slow links")
def acknowledged_when_the_others_have_it() -> Any:
    """A write at a level of several data centers does not wait for its own."""
    elsewhere = SpanningWrite.elsewhere

    def wrong(self: SpanningWrite, datacenters: list[str]) -> None:
        self._is_here = True
        elsewhere(self, datacenters)

    return replaced(SpanningWrite, "elsewhere", wrong)


@needs("geo levels", "three data centers")
def each_means_one() -> Any:
    """`EACH_QUORUM` and `ALL` wait for one other data center."""
    return replaced(
        ConsistencyLevel, "remote_quorum", lambda self, others: min(1, others) if self.spans_datacenters else 0
    )


@needs("geo levels", "disk_full")
def refusal_taken_for_a_confirmation() -> Any:
    """A node that could not store a write elsewhere counts."""
    return replaced(RemoteWrite, "take", lambda self, message: True)


@needs("geo levels", "three replicas", "slow links")
def one_replica_elsewhere_is_enough() -> Any:
    """Another data center confirms what one of its replicas has."""
    return together(with_quorums_of_one(RemoteService, "_store"), with_quorums_of_one(RemoteService, "_read"))


@needs("geo levels", "no data loss")
def entries_from_elsewhere_not_merged() -> Any:
    """A read at a level of several data centers drops what the others hold."""
    take = RemoteRead.take

    def wrong(self: RemoteRead, message: Any) -> bool:
        taken = take(self, message)
        self.entries.clear()
        return taken

    return replaced(RemoteRead, "take", wrong)


#: Bug: within how many seeds it must be found.
BUGS_OF_GEO_LEVELS: dict[Bug, int] = {
    acknowledged_when_this_data_center_has_it: 50,
    acknowledged_when_the_others_have_it: 150,
    each_means_one: 150,
    refusal_taken_for_a_confirmation: 150,
    one_replica_elsewhere_is_enough: 150,
    entries_from_elsewhere_not_merged: 150,
}
