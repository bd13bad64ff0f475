"""`AwaitedFills`: ends the wait of a rebuilt data center for the buckets that need no restore (`Restores.unfilled`).

A bucket needs none once a holder that serves it has filled this node. That holder may have been rebuilt as well, a
moment ago, so only a document of it that was read after the fill counts.
"""

from dataclasses import replace

from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.replica.comparison_marks import ComparisonMarks
from crdtkv.ring.catalog import SERVING, definition_in
from crdtkv.ring.topology import Topology
from crdtkv.safety_windows import DOCUMENT_READ_S


class AwaitedFills:
    """The view of one node that has finished joining."""

    def __init__(self, cluster: ClusterView, marks: ComparisonMarks, bus: BusLink) -> None:
        self._cluster = cluster
        self._marks = marks
        self._bus = bus
        #: By data center that has filled this node, and was connected ever since: when that was first seen.
        self._filled_at: dict[str, float] = {}

    def advanced(self, own: Topology, now_s: float) -> Topology:
        """Return the document in which filled and dropped buckets wait no more, `own` if there are none."""
        cluster, restores = self._cluster, own.restores
        self._filled_at = {
            name: self._filled_at.get(name, now_s)
            for name, other in cluster.peer_topologies.items()
            if restores.unfilled and cluster.may.vouch and other.life.cluster == own.life.cluster
            if not self._marks.awaits_fill_by(name) and name not in self._bus.unreached
        }
        sources = [name for name, at_s in self._filled_at.items() if now_s >= at_s + DOCUMENT_READ_S]
        unfilled = tuple([name for name in restores.unfilled if not any(self._has(one, name) for one in sources)])
        if unfilled == restores.unfilled:
            return own
        return replace(
            own, epoch=own.epoch + 1, restores=replace(restores, serial=restores.serial + 1, unfilled=unfilled)
        )

    def _has(self, datacenter: str, name: str) -> bool:
        """Return whether another data center has all that is left of a bucket."""
        bucket, other = self._cluster.buckets.get(name), self._cluster.peer_topologies[datacenter]
        if bucket is None:
            return True
        definition = definition_in(self._cluster.ring.topology.buckets, name)
        if definition is not None and definition.is_moved:
            serves = definition.holding(datacenter).role == SERVING
        else:
            serves = bucket.placement.includes(datacenter)
        return serves and not other.restores.refuses(name)
