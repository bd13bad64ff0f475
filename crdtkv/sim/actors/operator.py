"""`Operator`: changes the rings and the bucket of the simulated cluster, and runs its `procedures`.

`no-lost-write`: a data center refuses writes before it is added, whether it is new or was removed.
"""

import json

from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.events import Received
from crdtkv.ring.catalog import SERVING, definition_in
from crdtkv.ring.lives import new_life
from crdtkv.sim.actors.procedures import LOOKS_EVERY_S, STRAY_WRITE, Procedures
from crdtkv.sim.plan.bucket_changes import CHANGING_BUCKET
from crdtkv.sim.world.host import SimNode
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.sim.world.stored import violated
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import MutateReply, RingRequest
from crdtkv.wire.codec import decode_frame

ACCEPTS_EVERY_S = 10.0
#: How often a change of a ring is requested again while it is refused.
TRIES = 60
#: The weights that a node may get.
WEIGHTS = (0.0, 0.0, 0.0, 0.5, 1.0, 1.0, 3.0)
#: The lowest identity of a cluster that was founded after the run had begun.
_LATER_LIFE = new_life(1, 0, ()).id


class Operator:
    """The operator of a run."""

    name = "operator"

    def __init__(self, world: SimWorld) -> None:
        self._world = world
        self.datacenter = world.plan.newcomer
        self.procedures = Procedures(world, self.name)
        #: The nodes whose weights are requested, again while another change is under way or a node is down.
        self._reweighing: dict[str, tuple[int, int]] = {}

    @property
    def is_busy(self) -> bool:
        """Whether it has yet to finish a procedure, or to get a change of a ring."""
        return bool(self._reweighing or self.procedures)

    # What the world reports (`Endpoint`):

    def connect(self) -> None:
        """See `Endpoint.connect`: it reaches every node."""

    def receive(self, sender: str, payload: bytes) -> None:
        """Note an answer: what was asked for is durable."""
        for message in decode_frame(payload).messages:
            if isinstance(message, MutateReply):
                violated("no-lost-write", f"{sender} acknowledges a write, although its data center was not added yet")
            elif getattr(message, "id", 0) == STRAY_WRITE.id:
                self._world.count("refused_before_added")
            else:
                self.procedures.answered.add(sender)

    def node_started(self, node: SimNode) -> None:
        """See `Endpoint.node_started`."""

    def node_stopped(self, node: SimNode) -> None:
        """See `Endpoint.node_stopped`."""

    def rebuild(self, datacenter: str) -> None:
        """Prepare the restart of a lost data center, which has forgotten the newcomer's removal and addition."""
        for node in self._world.nodes.values():
            if node.place.datacenter == datacenter and self._world.newcomer_known_s <= self._world.now:
                node.config = self._world.config

    def reweigh(self, node: str, strength: float) -> None:
        """Give a node another weight, chosen by `strength` (0 to 1), as soon as that can begin."""
        is_idle = not self._reweighing
        self._reweighing.pop(node, None)
        self._reweighing[node] = round(1000 * WEIGHTS[int(strength * len(WEIGHTS)) % len(WEIGHTS)]), TRIES
        if is_idle:
            self._reweigh_next()

    def _reweigh_next(self) -> None:
        """Request the next weight; request it again later if it is not on its way."""
        node, (weight, tries) = next(iter(self._reweighing.items()))
        datacenter = self._world.nodes[node].place.datacenter
        running = [one for one in self._world.nodes.values() if one.place.datacenter == datacenter and one.is_up]
        known = self._world.topology_of(datacenter).node(node) if running else None
        if not tries or (known is not None and known.weight_after * 1000 == weight):
            del self._reweighing[node]
        else:
            self._reweighing[node] = weight, tries - 1
            self._request(datacenter, RingRequest(0, "weight", weights=[[node, weight]]))
        if self._reweighing:
            self._world.scheduler.after(LOOKS_EVERY_S, self._reweigh_next)

    def accept_losses(self) -> None:
        """From now on, accept the loss of shards and buckets that no other data center has supplied in time."""
        self._world.scheduler.after(ACCEPTS_EVERY_S, self._accept_losses)

    def _accept_losses(self) -> None:
        for node in self._world.nodes.values():
            if node.core is not None and node.core.parts.enrollment.lost.shards:
                node.put(Received(node.number_of(self.name), 0, [RingRequest(0, "accept-loss")]))
            if node.core is not None and node.core.topology.restores.is_active:
                self._abandon(node, node.core)
        self.accept_losses()

    def _abandon(self, node: SimNode, core: NodeCore) -> None:
        """End the wait for the buckets that no other data center serves; any other wait must end by itself."""
        cluster, restores = core.parts.kernel.cluster, core.topology.restores
        members = {*self._world.plan.datacenters} - {self._world.plan.newcomer}
        is_all_lost = len(members) == 1 or core.topology.life.cluster >= _LATER_LIFE
        lost = [name for name in restores.unfilled if name in restores.begun or not _is_served_elsewhere(cluster, name)]
        if (wanted := restores.changed(end=lost, ends_wait=is_all_lost)) != restores:
            options = json.dumps(wanted.fields).encode()
            request = BucketRequest(0, "restores", "", options, node.place.node, core.topology.epoch)
            node.put(Received(node.number_of(self.name), 0, [request]))

    def change_bucket(self, name: str, change: str) -> None:
        """Ask a node once for a change of `plan.bucket_changes`."""
        node, (action, _, options) = self._world.nodes[name], change.partition(" ")
        if node.core is not None and node.place.datacenter != self._world.hidden:
            request = BucketRequest(0, action, CHANGING_BUCKET, options.encode(), name, node.core.topology.epoch)
            node.put(Received(node.number_of(self.name), 0, [request]))

    def abort(self, datacenter: str) -> None:
        """Take back the change of a ring that is under way."""
        self._request(datacenter, RingRequest(0, "abort"))

    def _request(self, datacenter: str, request: RingRequest) -> None:
        """Send a request to a node that runs."""
        for node in self._world.nodes.values():
            if node.place.datacenter == datacenter and node.is_up and not node.is_paused:
                node.put(Received(node.number_of(self.name), 0, [request]))
                return


def _is_served_elsewhere(cluster: ClusterView, bucket: str) -> bool:
    definition = definition_in(cluster.ring.topology.buckets, bucket)
    if definition is None or definition.is_dropped:
        return True
    return any(definition.holding(name).role == SERVING for name in cluster.peers)
