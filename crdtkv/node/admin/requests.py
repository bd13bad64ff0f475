"""`OperatorRequests`: answers requests for the topology and status, and starts repairs and cluster changes."""

import json
from collections.abc import Callable, Collection
from typing import Any, ClassVar

from crdtkv.config.model import ClusterConfig
from crdtkv.errors import CrdtkvError, InvalidRequest, Unavailable
from crdtkv.node.admin import bucket_status
from crdtkv.node.assembly import Parts
from crdtkv.node.geo_replication import archive_feed
from crdtkv.node.geo_rpc.bus_link import AllNodes
from crdtkv.node.geo_rpc.ring_labels import deciding_rings, forwarded_rings
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.events import (
    Peer,
)
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.standing import OUTSIDE
from crdtkv.node.read.replica_reads import inspected
from crdtkv.node.replica.comparison_marks import GIVE
from crdtkv.ring.lives import MEMBER
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import (
    BackupRequest,
    DatacenterRequest,
    EntriesReply,
    ErrorReply,
    InspectRequest,
    RepairRequest,
    RingRequest,
    StatusReply,
    StatusRequest,
    SurveyRequest,
    TopologyReply,
    TopologyRequest,
    UpgradeRequest,
)
from crdtkv.wire.compat.topology import Details
from crdtkv.wire.messages import Message

ANSWER_S = 1.5
#: The largest status; those of nodes have some kilobytes.
STATUS_BYTES_MAX = 1024 * 1024
ENTRY_BYTES_MAX = 64 * 1024

Then = Callable[[bytes], None]


class Surveys:
    """One node asks all nodes of all data centers for their status, or for their entry of a key, for operators.

    The document is `{"asked": node, "datacenters": {datacenter: {node: answer}}}`; a node that has not answered within
    `ANSWER_S` has none (null). A status is the JSON text that the node has sent: a node of another data center may send
    anything, so it is for the reader to check. An entry is `[bytes, hexadecimal text]`: `[0, null]` if the node holds
    none, and without the text if the entry has more than `ENTRY_BYTES_MAX`. Only data centers that hold the bucket are
    asked.

    The surveys of one node. A request for the status of all during a survey gets the result of that survey.
    """

    def __init__(self, kernel: Kernel, nodes: AllNodes) -> None:
        self._cluster = kernel.cluster
        self._kernel = kernel
        self._nodes = nodes
        self._asking: list[Then] = []

    def of_status(self, own: bytes, then: Then) -> None:
        """Ask all nodes for their status; `own` is that of this one."""
        self._asking.append(then)
        if len(self._asking) == 1:
            nodes = self._nodes
            _Question(self._kernel, nodes, StatusRequest, _status_in, self._end).ask(own.decode(), nodes.elsewhere)

    def of_key(self, key: PlacedKey, own: bytes | None, then: Then) -> None:
        """Ask all nodes for their entry of a key; `own` is that of this one."""
        placement = self._cluster.shards.placement_of(key.shard)
        elsewhere = [
            node
            for node in self._nodes.elsewhere
            if placement is not None and placement.includes(self._cluster.peer_of[node])
        ]

        def request(number: int) -> Message:
            return InspectRequest(number, key.identity)

        question = _Question(self._kernel, self._nodes, request, _entry_in, lambda found: then(self._document(found)))
        question.ask(_shown(own), elsewhere)

    def _end(self, found: dict[str, Any]) -> None:
        document = self._document(found)
        asking, self._asking = self._asking, []
        for then in asking:
            then(document)

    def _document(self, found: dict[str, Any]) -> bytes:
        by_datacenter: dict[str, dict[str, Any]] = {}
        for node in sorted(found):
            datacenter = self._cluster.peer_of.get(node, self._cluster.datacenter)
            by_datacenter.setdefault(datacenter, {})[node] = found[node]
        ordered = {name: by_datacenter[name] for name in sorted(by_datacenter)}
        return json.dumps({"asked": self._cluster.node, "datacenters": ordered}).encode()


class _Question(Call):
    """One question to the nodes that are not known to be down; `then` gets the answers by node, None for no answer."""

    is_background: ClassVar[bool] = True

    def __init__(
        self,
        kernel: Kernel,
        nodes: AllNodes,
        request: Callable[[int], Message],
        read: Callable[[Message], Any],
        then: Callable[[dict[str, Any]], None],
    ) -> None:
        super().__init__(kernel)
        self._now_s = kernel.step.now.monotonic_s
        self._nodes = nodes
        self._request = request
        self._read = read
        self._then = then
        self._found: dict[str, Any] = {}
        self._waiting: set[str] = set()

    def ask(self, own: object, elsewhere: Collection[str]) -> None:
        """Ask the nodes of this data center, and these of others; `own` is the answer of this node."""
        self.enter()
        self._found = {self._cluster.node: own, **dict.fromkeys(self._nodes.here), **dict.fromkeys(elsewhere)}
        self._waiting = {*elsewhere, *filter(self._cluster.is_alive, self._nodes.here)}
        for node in sorted(self._waiting):
            self._nodes.send(node, self._request(self.number))
        self.set_timer(self._now_s + ANSWER_S, "deadline")
        self._end_if_done()

    def answered(self, replica: str, message: Message) -> None:
        """Note the answer of a node."""
        if replica in self._waiting:
            self._found[replica] = self._read(message)
            self.lost(replica)

    def lost(self, replica: str) -> None:
        """Do not wait for a node whose link broke, or that refused."""
        self._waiting.discard(replica)
        self._end_if_done()

    def timer(self, purpose: str) -> None:
        """End without the nodes that are late."""
        self._waiting.clear()
        self._end_if_done()

    def _end_if_done(self) -> None:
        if not self._waiting and self.number:
            self.end()
            self.number = 0
            self._then(self._found)


def _status_in(message: Message) -> str | None:
    if not isinstance(message, StatusReply) or len(message.document) > STATUS_BYTES_MAX:
        return None
    return message.document.decode(errors="replace")


def _entry_in(message: Message) -> list[object] | None:
    if not isinstance(message, EntriesReply) or len(message.entries) != 1:
        return None
    entry = message.entries[0]
    return _shown(entry) if entry is None or isinstance(entry, bytes) else None


def _shown(entry: bytes | None) -> list[object]:
    if entry is None:
        return [0, None]
    return [len(entry), entry.hex() if len(entry) <= ENTRY_BYTES_MAX else None]


#: How many addresses of another data center a client gets.
ADDRESSES_MAX = 5


class OperatorRequests:
    """`handlers` maps each request type to its handler; `status` returns the status of the node."""

    def __init__(self, parts: Parts, config: ClusterConfig, status: Callable[[], dict[str, Any]]) -> None:
        self._parts = parts
        self._config = config
        self._status = status
        self._surveys = Surveys(parts.kernel, parts.all_nodes)
        self.handlers: dict[type, Callable[[Peer, Any], None]] = {
            TopologyRequest: self._show_topology,
            SurveyRequest: self._show_all,
            StatusRequest: self._show_status,
            RepairRequest: self._repair,
            DatacenterRequest: lambda peer, request: self._change(peer, request, parts.datacenter_changes.requested),
            RingRequest: lambda peer, request: self._change(peer, request, self._change_ring),
            UpgradeRequest: lambda peer, request: self._change(peer, request, parts.ring_requests.upgrade),
            BucketRequest: lambda peer, request: self._change(peer, request, parts.bucket_changes.requested),
            BackupRequest: self._back_up,
        }

    def _show_topology(self, peer: Peer, request: TopologyRequest) -> None:
        config, cluster = self._config, self._parts.kernel.cluster
        addresses = {
            name: [(node.host, node.port) for node in described.nodes[:ADDRESSES_MAX]]
            for name, described in cluster.peers.items()
        }
        buckets = bucket_status.bucket_descriptions(self._parts)
        forwarded = forwarded_rings(cluster, self._parts.bus.unreached)
        details = Details(addresses, buckets, cluster.ring_version, cluster.ring.topology.cluster_version, forwarded)
        details = details._replace(deciders=deciding_rings(cluster))
        if cluster.features.lives:
            life = cluster.ring.topology.life
            details = details._replace(datacenter_id=life.id, cluster_id=life.cluster if life.state == MEMBER else "")
        reply = TopologyReply(
            request.id,
            # Addresses of NATS servers may contain passwords, and are not for clients.
            cluster.ring.topology.for_clients().to_json(),
            bucket_status.routed_buckets(cluster),
            [*sorted([cluster.datacenter, *cluster.peers])],
            config.limits.entry_kib * 1024,
            details.to_wire(),
        )
        self._parts.kernel.step.effects.send(peer, reply)

    def _show_status(self, peer: Peer, request: StatusRequest | RepairRequest) -> None:
        self._parts.kernel.step.effects.send(peer, StatusReply(request.id, self._status_document()))

    def _show_all(self, peer: Peer, request: SurveyRequest) -> None:
        step = self._parts.kernel.step

        def show(document: bytes) -> None:
            step.answer(peer, StatusReply(request.id, document), is_durable=not request.identity)

        if not request.identity:
            self._surveys.of_status(self._status_document(), show)
            return
        try:
            key = self._parts.keys.from_client(request.identity)
            if not self._parts.kernel.cluster.factor(key.shard):
                raise InvalidRequest("this data center does not store the bucket: open the dashboard in one that does")
        except CrdtkvError as error:
            step.effects.send(peer, ErrorReply.of(request.id, error))
        else:
            self._surveys.of_key(key, inspected(key, self._parts.local.read(key)[0]), show)

    def _repair(self, peer: Peer, request: RepairRequest) -> None:
        if request.datacenter is None:
            for node in self._parts.anti_entropy.peers:
                self._parts.anti_entropy.begin_full_comparison(node, request.partition)
        elif request.datacenter in self._parts.marks.peers:
            self._parts.marks.set(request.datacenter, GIVE)
        self._show_status(peer, request)

    def _change_ring(self, request: RingRequest) -> None:
        standing = self._parts.kernel.cluster.standing
        if request.change == "accept-loss":
            self._parts.enrollment.lost.accept()
        elif standing in OUTSIDE:  # a new node would not be among those that are joining
            raise standing.refusal(1)
        else:
            self._parts.ring_requests.requested(request)

    def _back_up(self, peer: Peer, request: BackupRequest) -> None:
        effects = self._parts.kernel.step.effects
        if request.action in ("create", "stage") and self._parts.old_copy.may_revive:
            reason = "the node's disk is an old copy that may hold deleted keys: retry when it has enrolled"
            effects.send(peer, ErrorReply.of(request.id, Unavailable.because(reason)))
            return
        if request.action not in archive_feed.ACTIONS:
            effects.backups.append((peer, request))
            return
        try:
            document = self._parts.archive_feed.answer(request.action, request.name)
        except InvalidRequest as error:
            effects.send(peer, ErrorReply.of(request.id, error))
        else:
            effects.send_when_durable(peer, StatusReply(request.id, document))

    def _change(self, peer: Peer, request: Any, requested: Callable[[Any], None]) -> None:
        """Change the topology document, as an operator has requested."""
        try:
            requested(request)
        except CrdtkvError as error:
            self._parts.kernel.step.effects.send(peer, ErrorReply.of(request.id, error))
        else:
            self._parts.kernel.step.effects.send_when_durable(peer, StatusReply(request.id, self._status_document()))

    def _status_document(self) -> bytes:
        return json.dumps(self._status()).encode()
