"""`Operator`: adds a data center to the simulated cluster, as `crdtkv datacenter add` does, and changes rings.

It sends the same requests to the nodes, again while a node does not answer or does not follow. Between two steps it
may pause, so that faults strike there. Clients use the new data center from the start, except in runs that lose data.

`no-lost-write`: a data center refuses writes before it is added, whether it is new or was removed.
"""

from collections.abc import Iterable
from random import Random

from crdtkv.ids import DEFAULT_BUCKET, identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.sim.plan.bucket_changes import CHANGING_BUCKET
from crdtkv.sim.world.host import SimNode
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.sim.world.stored import violated
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import DatacenterRequest, MutateReply, MutateRequest, RingRequest
from crdtkv.wire.codec import decode_frame

ACCEPTS_EVERY_S = 10.0
LOOKS_EVERY_S = 0.5
PAUSES_S = (0.2, 0.5, 0.5, 2.0)
#: How often a change of a ring is requested again while it is refused.
TRIES = 60
#: The weights that a node may get.
WEIGHTS = (0.0, 0.0, 0.0, 0.5, 1.0, 1.0, 3.0)
#: A write to a data center that was not added. All other requests have the id 0.
STRAY_WRITE = MutateRequest(1, identity_of(DEFAULT_BUCKET, "register", "stray"), "put", [b"v"], None, 0, "ONE", 100)


class Operator:
    """The operator of a run; it adds the plan's newcomer, if there is one."""

    name = "operator"

    def __init__(self, world: SimWorld) -> None:
        self._world = world
        self._random = Random(f"operator {world.plan.seed}")
        datacenter = self.datacenter = world.plan.newcomer
        self._new = [node for node in world.nodes.values() if node.place.datacenter == datacenter]
        self._old = [node for node in world.nodes.values() if node.place.datacenter != datacenter]
        self._steps = [self._write_early, self._fill, self._add, self._fill, self._admit]
        #: The nodes that have answered in this step.
        self._answered: set[str] = set()
        #: The nodes whose weights are requested, again while another change is under way or a node is down.
        self._reweighing: dict[str, tuple[int, int]] = {}

    @property
    def is_busy(self) -> bool:
        """Whether it has yet to add the newcomer, or to get a change of a ring."""
        return bool(self._reweighing or (self.datacenter and self._steps))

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
                self._answered.add(sender)

    def node_started(self, node: SimNode) -> None:
        """See `Endpoint.node_started`."""

    def node_stopped(self, node: SimNode) -> None:
        """See `Endpoint.node_stopped`."""

    def begin(self) -> None:
        """Take the next step, or the same again, and go on until all are done."""
        pause_s = LOOKS_EVERY_S
        if self._steps[0]():
            pause_s = self._random.choice(PAUSES_S)
            del self._steps[0]
            self._answered = set()
        if self._steps:
            self._world.scheduler.after(pause_s, self.begin)

    def rebuild(self, datacenter: str) -> None:
        """Prepare the restart of a lost data center, which has forgotten the newcomer's removal and addition."""
        lost = [node for node in self._old if node.place.datacenter == datacenter]
        if self._add not in self._steps:
            for node in lost:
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
        """From now on, accept the loss of shards that no other data center has supplied in time."""
        self._world.scheduler.after(ACCEPTS_EVERY_S, self._accept_losses)

    def _accept_losses(self) -> None:
        for node in self._world.nodes.values():
            if node.core is not None and node.core.parts.enrollment.lost.shards:
                node.put(Received(node.number_of(self.name), 0, [RingRequest(0, "accept-loss")]))
        self.accept_losses()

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

    def _write_early(self) -> bool:
        """Send a write to the new nodes, unless a lost disk may have made them provisional; return True."""
        if not self._world.plan.loses_data:
            request = STRAY_WRITE._replace(begin_by_ms=int(1000 * self._world.now) + STRAY_WRITE.timeout_ms)
            for node in self._new:
                node.put(Received(node.number_of(self.name), 0, [request]))
        return True

    def _fill(self) -> bool:
        """Let all new nodes fetch what the others hold; return whether all have answered."""
        silent = [node for node in self._new if node.place.node not in self._answered]
        self._ask(silent, "fill")
        return not silent

    def _add(self) -> bool:
        """Tell the nodes that do not know it; return whether there are none."""
        strangers = [
            node for node in self._old if node.core is None or node.is_paused or self.datacenter not in node.core.peers
        ]
        described = self._world.config.description_of(self.datacenter, self._old[0].place.datacenter)
        nodes: list[object] = [[node.name, node.host, node.port] for node in described.nodes]
        self._ask(strangers, "add", described.nats_url, nodes)
        if not strangers:
            self._world.newcomer_known_s = self._world.now
            for datacenter in self._world.config.peers_of(self.datacenter):
                self._world.nats.pull(datacenter)  # it may have published since the first of them knew it
        return not strangers

    def _admit(self) -> bool:
        """Let clients connect, if a node of every data center can tell them of it."""
        running = {node.place.datacenter for node in self._world.nodes.values() if node.is_up}
        if len(running) < len(self._world.plan.datacenters):
            return False
        self._world.note(f"{self.datacenter} was added")
        self._world.count("datacenters_added")
        self._world.admit()
        return True

    def _ask(self, asked: Iterable[SimNode], change: str, url: str = "", nodes: list[object] | None = None) -> None:
        for node in asked:
            request = DatacenterRequest(0, change, self.datacenter, url, nodes)
            node.put(Received(node.number_of(self.name), 0, [request]))
