"""`DatacenterChanges`: adds other data centers to the cluster, and removes them, while it runs.

An operator sends the same request to all data centers (`crdtkv datacenter`). Each changes its own topology document
(`ring.peers`), and its nodes follow that. So a request may be repeated, and one that is interrupted is completed by
repeating it.
"""

from crdtkv.config.checks import check_added
from crdtkv.errors import InvalidRequest
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.comparison_marks import ComparisonMarks
from crdtkv.ring.peers import leaving, with_peer, without_peer
from crdtkv.ring.topology import ADDED, DatacenterChange, PeerDatacenter, Topology
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.client_messages import DatacenterRequest


class DatacenterChanges:
    """The changes that one node proposes."""

    def __init__(self, kernel: Kernel, store: Store, marks: ComparisonMarks) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._known_row = rows.DATA_RANGE[0]
        self._marks = marks

    @property
    def has_entries(self) -> bool:
        """Whether this node stores any entry."""
        # From the last one found, or each status would skip all rows that were collected and await a compaction.
        (start, stop), scan = rows.DATA_RANGE, self._store.scan_keys
        found = scan(self._known_row, stop, 1) or scan(start, self._known_row, 1)
        self._known_row = found[0] if found else start
        return bool(found)

    def requested(self, request: DatacenterRequest) -> None:
        """Propose a change to the topology document, or begin to fetch what the other data centers hold.

        Raises:
            InvalidRequest: there is no such change, or it contradicts the cluster.
        """
        known = self._cluster.ring.topology
        if request.change == "fill":
            self._marks.fill(self._cluster)
            return
        wanted = self._wanted(known, request)
        if wanted is not known:
            self._step.effects.held_proposal = Proposal(known, wanted)

    def _wanted(self, known: Topology, request: DatacenterRequest) -> Topology:
        if request.change in ("leave", "stay"):
            return leaving(known, request.change == "leave")
        if request.name == self._cluster.datacenter:
            raise InvalidRequest(
                f"{request.name} is this node's own data center: send the {request.change} request to another one"
            )
        if request.change == "remove":
            return without_peer(known, request.name) if request.name in self._cluster.peers else known
        if request.change == "add":
            described = DatacenterChange.from_fields(request.name, 1, ADDED, request.nats_url, request.nodes or [])
            peer = PeerDatacenter(described.name, described.nats_url, described.nodes)
            check_added(peer)
            if "," in peer.nats_url and not known.features.several_nats_urls:
                raise InvalidRequest("several NATS URLs require cluster version 3: run `crdtkv upgrade` first")
            taken = [
                node.name for node in peer.nodes if known.node(node.name) or self._is_elsewhere(node.name, peer.name)
            ]
            if taken:
                raise InvalidRequest(f"node names must be unique: {taken[0]!r} already exists")
            return with_peer(known, peer)
        raise InvalidRequest(f"unknown data center change {request.change!r:.40}")

    def _is_elsewhere(self, node: str, datacenter: str) -> bool:
        return self._cluster.peer_of.get(node, datacenter) != datacenter
