"""`AwaitedFills`: ends the wait of a rebuilt data center for the buckets that need no restore (`Restores.unfilled`).

A bucket needs none once a holder that serves it has filled this node. That holder may have been rebuilt as well, a
moment ago, so only a document of it that was read after the fill counts. If all other holders refuse the bucket,
only a restore ends the wait: one that leaves this data center out must not make their empty fill count.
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
        begun = tuple(sorted({*restores.begun, *filter(self._is_lost_everywhere, unfilled)}))
        if (unfilled, begun) == (restores.unfilled, restores.begun):
            return own
        wanted = replace(restores, serial=restores.serial + 1, begun=begun, unfilled=unfilled)
        return replace(own, epoch=own.epoch + 1, restores=wanted)

    def _has(self, datacenter: str, name: str) -> bool:
        """Return whether another data center has all that is left of a bucket."""
        if name not in self._cluster.buckets:
            return True
        is_ruled_out = name in self._cluster.ring.topology.restores.begun
        return not is_ruled_out and self._holds(datacenter, name) and not self._refuses(datacenter, name)

    def _is_lost_everywhere(self, name: str) -> bool:
        holders = [one for one in self._cluster.peers if name in self._cluster.buckets and self._holds(one, name)]
        return bool(holders) and all(self._refuses(one, name) for one in holders)

    def _holds(self, datacenter: str, name: str) -> bool:
        definition = definition_in(self._cluster.ring.topology.buckets, name)
        if definition is not None and definition.is_moved:
            return definition.holding(datacenter).role == SERVING
        return self._cluster.buckets[name].placement.includes(datacenter)

    def _refuses(self, datacenter: str, name: str) -> bool:
        other = self._cluster.peer_topologies.get(datacenter)
        return other is not None and other.restores.refuses(name)
