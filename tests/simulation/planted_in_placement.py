"""Planted bugs of buckets that some data centers do not hold (`planted_bugs`)."""

from collections.abc import Sequence
from typing import Any

from crdtkv.node.geo_rpc import remote_forwarding
from crdtkv.node.geo_rpc.remote_forwarding import RemoteForwarding
from crdtkv.node.kernel.cluster_view import ClusterView, Replicas
from crdtkv.wire.client_messages import MutateRequest

from .planting import Bug, replaced
from .traits import needs


def forwarded_retry_done_without_asking() -> Any:
    """The retry of an operation goes to another data center as a new one."""

    def wrong(self: RemoteForwarding, request: MutateRequest, holders: Sequence[str]) -> MutateRequest:
        return request._replace(tried=None)

    return replaced(RemoteForwarding, "_retried", wrong)


@needs("pause", "counter", "many calls")
def forwarded_operation_begun_at_any_time() -> Any:
    """The node of another data center does not know until when it may begin an operation."""
    return replaced(remote_forwarding, "to_clock_of", lambda request, ahead_s: request._replace(begin_by_ms=0))


def placement_ignored_by_the_ring() -> Any:
    """Every data center has home replicas of every shard, and the same number of them."""

    def wrong(self: ClusterView, shard: int) -> Replicas:
        homes = self.ring.replicas_of(self.shards.partition_of(shard))
        return Replicas(homes, homes, homes, homes)

    return replaced(ClusterView, "_find_replicas", wrong)


#: Bug: within how many seeds it must be found, all in runs of the class `placed`.
BUGS_OF_PLACEMENT: dict[Bug, int] = {
    forwarded_retry_done_without_asking: 300,
    forwarded_operation_begun_at_any_time: 300,
    placement_ignored_by_the_ring: 50,
}
CLASSES_OF_PLACEMENT: dict[Bug, str] = dict.fromkeys(BUGS_OF_PLACEMENT, "placed")
