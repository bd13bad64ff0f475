"""`RingRequests`: begins changes of the ring (`ring.changes`), and raises the cluster version, as operators request."""

from dataclasses import replace

from crdtkv.config.checks import check_added
from crdtkv.errors import InvalidRequest, ProtocolError
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.ring.changes import check_lost, left, requested
from crdtkv.ring.topology import MAX_WEIGHT, PeerDatacenter, PeerNode, RingNode, Topology
from crdtkv.version import CLUSTER_VERSION
from crdtkv.wire.client_messages import RingRequest, UpgradeRequest


class RingRequests:
    """The requests to one node."""

    def __init__(self, kernel: Kernel) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step

    def requested(self, request: RingRequest) -> None:
        """Propose the next topology document.

        Raises:
            InvalidRequest: there is no such change, or it cannot begin now; the text says why.
        """
        known = self._cluster.ring.topology
        wanted = self._wanted(known, request)
        if wanted is known:
            return
        if request.change != "abort":
            check_nodes(self._cluster, wanted)
        try:
            Topology.from_json(wanted.to_json())
        except ProtocolError as error:
            raise InvalidRequest(str(error)) from None
        self._step.effects.held_proposal = Proposal(known, wanted)

    def upgrade(self, request: UpgradeRequest) -> None:
        """Propose a topology document with a later cluster version, which all nodes must support (`crdtkv upgrade`).

        Raises:
            InvalidRequest: this node does not, or the cluster has a later one.
        """
        known = self._cluster.ring.topology
        if not known.cluster_version <= request.version <= CLUSTER_VERSION:
            raise InvalidRequest(
                f"the cluster version must be between {known.cluster_version} and {CLUSTER_VERSION} for "
                f"{self._cluster.node}, not {request.version}: it cannot be lowered, and can be raised only when all "
                "nodes support it"
            )
        if request.version != known.cluster_version:
            wanted = replace(known, epoch=known.epoch + 1, cluster_version=request.version)
            self._step.effects.held_proposal = Proposal(known, wanted)

    def _wanted(self, known: Topology, request: RingRequest) -> Topology:
        added = self._new_node(known, request) if request.change in ("join", "replace") else None
        weights = _weights_in(request.weights)
        if request.change in ("lost", "replace"):
            in_ring = filter(known.node, (request.name, *weights))
            check_lost(in_ring, self._cluster.is_alive)
        wanted = requested(known, request.change, request.name, weights, added)
        return self._without_unstarted(wanted) if request.change in ("abort", "leave") else wanted

    def _without_unstarted(self, wanted: Topology) -> Topology:
        """Remove the nodes that never began their join.

        They hold nothing and cannot leave by themselves, yet tombstones, bucket changes and upgrades wait for them.
        """
        for node in () if wanted.phase else wanted.nodes:
            if not (node.weight or node.weight_back or node.incarnation or self._cluster.is_alive(node.name)):
                wanted = left(wanted, node.name)
        return wanted

    def _new_node(self, known: Topology, request: RingRequest) -> RingNode:
        name = request.by if request.change == "replace" else request.name
        check_added(PeerDatacenter(known.datacenter, "nats://127.0.0.1", (PeerNode(name, request.host, request.port),)))
        if name in self._cluster.peer_of:
            raise InvalidRequest(f"node names must be unique: {name!r} already exists")
        return RingNode(name, request.host, request.port, request.zone, 0.0)


def _weights_in(rows: list[object] | None) -> dict[str, float]:
    """Return weights by node, from `[[name, thousandths]…]`.

    Raises:
        InvalidRequest: they are something else.
    """
    weights: dict[str, float] = {}
    for row in rows or ():
        if type(row) is not list or len(row) != 2 or type(row[0]) is not str or type(row[1]) is not int:
            raise InvalidRequest(f"a weight must be a node name and an integer in thousandths, not {row!r:.80}")
        if not 0 <= row[1] <= 1000 * MAX_WEIGHT:
            raise InvalidRequest(f"a node's weight must be between 0 and {MAX_WEIGHT}, not {row[1] / 1000}")
        weights[row[0]] = row[1] / 1000
    return weights


def check_nodes(cluster: ClusterView, wanted: Topology) -> None:
    """Check that all nodes that must take part in a change are there, and that enough stay.

    Raises:
        InvalidRequest: it is not so.
    """
    known = cluster.ring.topology
    for node in wanted.nodes:
        before = known.node(node.name)
        is_back = before is not None and before.is_absent and not node.is_absent
        # A node that joins may be started later.
        if before is None or node.is_absent or not (node.weight or is_back):
            continue
        if not cluster.is_alive(node.name):
            raise InvalidRequest(
                f"{node.name} is down, and a ring change requires all nodes: start it or, if it is permanently lost, "
                f"run `crdtkv replace {node.name} --with NEW` or `crdtkv leave {node.name} --lost` (list all lost "
                "nodes in one command)"
            )
        # A learner waits for all other replicas, until one of them is known to be lost.
        if node.name in cluster.uncounted and not any(other.is_lost for other in wanted.nodes):
            raise InvalidRequest(f"{node.name} is a learner: wait for it to catch up (`crdtkv status`)")
    holding = sum(node.weight > 0 for node in known.nodes)
    after = sum(node.weight_after > 0 for node in wanted.nodes)
    if after < min(holding, known.replication_factor):
        raise InvalidRequest(
            f"{after} nodes would be left for {known.replication_factor} replicas of each key: add another node first"
        )
