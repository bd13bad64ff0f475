"""`OperatorRequests`: answers requests for the topology and status, and starts repairs and cluster changes."""

import json
from collections.abc import Callable
from typing import Any

from crdtkv.config.model import ClusterConfig
from crdtkv.errors import CrdtkvError, InvalidRequest
from crdtkv.node.admin import bucket_status
from crdtkv.node.admin.survey import Surveys
from crdtkv.node.assembly import Parts
from crdtkv.node.kernel.events import (
    Peer,
)
from crdtkv.node.read.replica_reads import inspected
from crdtkv.node.replica.comparison_marks import GIVE
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import (
    BackupRequest,
    DatacenterRequest,
    ErrorReply,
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
        details = Details(addresses, buckets, cluster.ring_version, cluster.ring.topology.cluster_version)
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
        if request.change == "accept-loss":
            self._parts.enrollment.lost.accept()
        else:
            self._parts.ring_requests.requested(request)

    def _back_up(self, peer: Peer, request: BackupRequest) -> None:
        self._parts.kernel.step.effects.backups.append((peer, request))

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
