"""`NodeCore`: one node, as a function from events to effects.

A host (the asyncio server, or the simulator) passes everything that has happened since the last step. The core handles
it, commits once, and returns the messages to send, grouped by destination. This batches without a timer: the next batch
of events collects while one step runs and its commit is synced.

The core owns no clock, socket, thread or log. `next_timer` returns when the core needs a step without an event.
"""

import json
from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any

from crdtkv.config.model import ClusterConfig
from crdtkv.errors import CrdtkvError, InsufficientStorage, InvalidRequest, StorageError
from crdtkv.node.admin.status import Health, health_of, status_of, without_keys
from crdtkv.node.admin.survey import Surveys
from crdtkv.node.assembly import NodeSettings, assemble
from crdtkv.node.coordinate.admission import ADMITTED, Admission
from crdtkv.node.dispatch import Dispatch
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import (
    BusDown,
    BusMessage,
    BusUp,
    ClientGone,
    ConsumerIdle,
    DatacenterReached,
    DiskSpace,
    Durable,
    Event,
    Now,
    Peer,
    PeerClock,
    PeerDown,
    PeerNodes,
    PeerUp,
    Published,
    Received,
    StandingElsewhere,
    StreamMessage,
    TopologyChanged,
)
from crdtkv.node.kernel.stats import Stats
from crdtkv.node.replica.comparison_marks import GIVE
from crdtkv.ring.topology import PeerDatacenter, Topology
from crdtkv.storage.store import Store
from crdtkv.wire.client_messages import (
    BackupRequest,
    DatacenterRequest,
    EntriesReply,
    ErrorReply,
    GetRequest,
    InspectRequest,
    MutateRequest,
    RepairRequest,
    RingRequest,
    ScanRequest,
    StatusReply,
    StatusRequest,
    SurveyRequest,
    TopologyReply,
    TopologyRequest,
    UpgradeRequest,
    WaitRequest,
    WatchRequest,
)
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.datacenter_messages import BusSender, GeoWrite, RightsWanted
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import (
    ApplyEntries,
    DigestRead,
    DropTombstones,
    FindOperation,
    GiveEntries,
    HandOff,
    KeepHint,
    LeafRequest,
    ReadPartition,
    ReadReplica,
    RightsRequest,
    RootsRequest,
    TombstonesRequest,
    WriteReplica,
    WriteReplicas,
)

#: Bytes that a status for another data center counts as, because its work exceeds its size.
STATUS_BYTES = 1024 * 1024
#: How many addresses of another data center a client gets.
ADDRESSES_MAX = 5


class NodeCore:
    """The decisions of one node."""

    def __init__(self, settings: NodeSettings, store: Store, random: Random, now: Now) -> None:
        self._config = settings.config
        self.started_s = now.monotonic_s
        self.parts = parts = assemble(settings, store, random, now)
        from_client: dict[type, Callable[[Peer, Any], None]] = {
            GetRequest: parts.coordinator.get,
            MutateRequest: parts.mutation_flow.mutate,
            ScanRequest: parts.coordinator.scan,
            WatchRequest: parts.watching.poll,
            TopologyRequest: self._show_topology,
            SurveyRequest: self._show_all,
            StatusRequest: self._show_status,
            RepairRequest: self._repair,
            DatacenterRequest: lambda peer, request: self._change(peer, request, parts.datacenter_changes.requested),
            RingRequest: lambda peer, request: self._change(peer, request, parts.ring_requests.requested),
            UpgradeRequest: lambda peer, request: self._change(peer, request, parts.ring_requests.upgrade),
            InspectRequest: parts.service.inspect,
            WaitRequest: parts.coordinator.wait,
            GeoWrite: parts.remote_service.restore,
            BackupRequest: self._back_up,
        }
        from_node: dict[type, Callable[[str, Any], None]] = {
            ReadReplica: parts.service.read_replica,
            DigestRead: parts.service.compare,
            WriteReplica: parts.service.write_replica,
            WriteReplicas: parts.service.write_replicas,
            ApplyEntries: parts.service.apply_entries,
            KeepHint: parts.service.keep_hint,
            FindOperation: parts.service.find_operation,
            HandOff: parts.service.hand_off,
            ReadPartition: parts.service.read_partition,
            StatusRequest: self._show_status,
            InspectRequest: parts.service.inspect,
            RootsRequest: parts.anti_entropy.asked,
            LeafRequest: parts.anti_entropy.asked,
            GiveEntries: parts.anti_entropy.asked,
            TombstonesRequest: parts.collection.asked,
            DropTombstones: parts.collection.drop,
            RightsRequest: parts.rights.asked,
        }
        self._surveys = Surveys(parts.kernel, parts.all_nodes)
        self.admission = Admission(parts.kernel, from_client)
        self._timed = (self.admission, *parts.scheduled)
        self._dispatch = Dispatch(
            parts.kernel,
            parts.ring,
            self.admission,
            parts.load,
            parts.membership,
            parts.service.acknowledge,
            parts.hot_keys,
            from_client,
            from_node,
        )

    @property
    def topology(self) -> Topology:
        """The topology in use."""
        return self.parts.kernel.cluster.ring.topology

    @property
    def peers(self) -> Mapping[str, PeerDatacenter]:
        """The other data centers of the cluster, by name."""
        return self.parts.kernel.cluster.peers

    @property
    def stats(self) -> Stats:
        """The counters and histograms; hosts count here what happens on links and on the disk."""
        return self.parts.kernel.step.stats

    @property
    def health(self) -> Health:
        """Whether this node should be sent requests, with the reasons."""
        return health_of(self.parts)

    def handle(self, events: Sequence[Event], now: Now) -> Effects:
        """Handle events, commit once, and return the effects.

        Raises:
            StorageError: the disk failed. The process must stop; the outcome of its last writes is unknown.
        """
        parts = self.parts
        effects = parts.kernel.step.begin(now)
        for event in events:
            if type(event) is Received:
                self._dispatch.received(event)
            elif type(event) is ClientGone:
                parts.watching.client_gone(event.client)
                self.admission.forget(event.client)
                parts.kernel.step.times.forget(event.client)
            else:
                self._happened(event)
        self.admission.run_due()
        parts.kernel.calls.fire(now.monotonic_s)
        if effects.new_incarnation is not None:
            parts.membership.new_incarnation(effects.new_incarnation)
            parts.enrollment.new_incarnation(effects.new_incarnation)
        for part in parts.scheduled:
            part.run_due()
        parts.bus.take_answers()
        last_commit = parts.replica.entries.commits.commit()
        effects.after_commit = last_commit if parts.replica.entries.commits.has_undurable else 0
        return effects

    def next_timer(self) -> float | None:
        """Return the monotonic time of the next step that is due without an event, None if none is due."""
        earliest_s = self.parts.kernel.calls.next_timer()
        for part in self._timed:
            at_s = part.next_timer()
            if at_s is not None and (earliest_s is None or at_s < earliest_s):
                earliest_s = at_s
        return earliest_s

    def status(self) -> dict[str, Any]:
        """Return the status of this node; the content of `StatusReply`."""
        return status_of(self.parts, self._config, len(self.admission), self.started_s)

    def _happened(self, event: Event) -> None:
        match event:
            case Durable(commit, took_s):
                self.parts.replica.entries.commits.durable(commit)
                self.parts.kernel.step.times.synced(self.parts.kernel.step.now.monotonic_s, took_s)
            case PeerUp(node):
                self.parts.ring.linked(node)
                self.parts.membership.peer_up(node)
            case PeerClock(node, clock_ahead_s):
                self.parts.kernel.cluster.clocks_ahead_s[node] = clock_ahead_s
            case PeerDown(node):
                self.parts.membership.peer_down(node)
            case TopologyChanged(topology):
                self.parts.ring.follow(topology)
            case DiskSpace(is_sufficient, used_percent):
                self.parts.replica.entries.has_disk_space = is_sufficient
                self.parts.load.disk_used_percent = used_percent
            case _:
                self._happened_on_bus(event)

    def _happened_on_bus(self, event: Event) -> None:
        match event:
            case Published(number, ok, reason):
                self.parts.geo.published(number, ok, reason)
            case StreamMessage(datacenter, handle, payload, sender):
                self.parts.geo.received(datacenter, handle, payload, sender)
            case BusMessage(payload, datacenter):
                self._from_bus(payload, datacenter)
            case ConsumerIdle(datacenter, as_of):
                self.parts.geo.consumer_idle(datacenter, as_of, self._config.geo.republish_after_s)
            case BusUp():
                self.parts.geo.bus_changed(is_up=True)
                self.parts.bus.is_up = True
            case BusDown(reason):
                self.parts.geo.bus_changed(is_up=False, problem=reason)
                self.parts.bus.is_up = False
            case DatacenterReached(datacenter, is_reached):
                self.parts.bus.reached(datacenter, is_reached)
            case PeerNodes():
                self.parts.ring.learn_peer(event)
            case StandingElsewhere():
                self.parts.datacenter_changes.stands(event)

    def _from_bus(self, payload: bytes, datacenter: str) -> None:
        sender = None
        try:
            for message in decode_frame(payload).messages:
                if isinstance(message, BusSender):
                    sender = message
                elif sender is not None:
                    self._from_elsewhere(datacenter, sender, message)
                elif isinstance(message, RightsWanted):
                    self.parts.rights.wanted(datacenter, message)
                else:
                    self.parts.geo.confirmed(datacenter, message)
        except InsufficientStorage:
            pass  # no rights are given; the other node asks again
        except StorageError:
            raise
        except CrdtkvError as error:
            self._dispatch.dropped(error)

    def _from_elsewhere(self, datacenter: str, sender: BusSender, message: Message) -> None:
        """Route a message of a node of another data center; ignore one that does not belong to that data center.

        It may not have been added yet, or was removed.

        Raises:
            CrdtkvError: it is malformed.
        """
        parts, node = self.parts, sender.node
        if not parts.bus.is_of(node, datacenter):
            self.stats.count("geo_messages_of_strangers")
            return
        if isinstance(message, StatusRequest):
            if parts.bus.has_room(node):
                parts.kernel.step.effects.charge(node, STATUS_BYTES)
                document = json.dumps(without_keys(self.status())).encode()
                parts.bus.send(node, StatusReply(message.id, document))
            return
        if isinstance(message, InspectRequest):
            key = parts.keys.from_client(message.identity)
            placement = parts.kernel.cluster.shards.placement_of(key.shard)
            # Entries go to no data center that does not hold their bucket.
            if parts.bus.has_room(node) and placement is not None and placement.includes(datacenter):
                parts.bus.send(node, EntriesReply(message.id, [parts.local.read(key)[0]]))  # held until it is durable
            return
        if parts.collection.received(node, message):
            return
        # A status has no entries, so it may be older than a collection of tombstones.
        if not isinstance(message, StatusReply) and parts.bus.refuses(sender):
            self.stats.count("geo_messages_refused")
        elif isinstance(message, ADMITTED):
            parts.bus.has_forwarded_requests = True
            self.admission.arrived(node, message)
        elif not parts.remote_service.received(node, message):
            parts.geo_anti_entropy.received(node, message)

    def _show_topology(self, peer: Peer, request: TopologyRequest) -> None:
        config, cluster = self._config, self.parts.kernel.cluster
        elsewhere: list[object] = [
            [name, [[node.host, node.port] for node in described.nodes[:ADDRESSES_MAX]]]
            for name, described in cluster.peers.items()
        ]
        reply = TopologyReply(
            request.id,
            # Addresses of NATS servers may contain passwords, and are not for clients.
            self.topology.for_clients().to_json(),
            described_buckets(config),
            [*sorted([cluster.datacenter, *cluster.peers])],
            config.limits.entry_kib * 1024,
            elsewhere,
        )
        self.parts.kernel.step.effects.send(peer, reply)

    def _show_status(self, peer: Peer, request: StatusRequest | RepairRequest) -> None:
        self.parts.kernel.step.effects.send(peer, StatusReply(request.id, self._status_document()))

    def _show_all(self, peer: Peer, request: SurveyRequest) -> None:
        step = self.parts.kernel.step

        def show(document: bytes) -> None:
            step.answer(peer, StatusReply(request.id, document), is_durable=not request.identity)

        if not request.identity:
            self._surveys.of_status(self._status_document(), show)
            return
        try:
            key = self.parts.keys.from_client(request.identity)
            if not self.parts.kernel.cluster.factor(key.shard):
                raise InvalidRequest(
                    "this data center does not hold the bucket: open the page of a node of one that does"
                )
        except CrdtkvError as error:
            step.effects.send(peer, ErrorReply.of(request.id, error))
        else:
            self._surveys.of_key(key, self.parts.local.read(key)[0], show)

    def _repair(self, peer: Peer, request: RepairRequest) -> None:
        if request.datacenter is None:
            for node in self.parts.anti_entropy.peers:
                self.parts.anti_entropy.begin_full_comparison(node, request.partition)
        elif request.datacenter in self.parts.marks.peers:
            self.parts.marks.set(request.datacenter, GIVE)
        self._show_status(peer, request)

    def _back_up(self, peer: Peer, request: BackupRequest) -> None:
        self.parts.kernel.step.effects.backups.append((peer, request))

    def _change(self, peer: Peer, request: Any, requested: Callable[[Any], None]) -> None:
        """Change the topology document, as an operator has requested."""
        try:
            requested(request)
        except CrdtkvError as error:
            self.parts.kernel.step.effects.send(peer, ErrorReply.of(request.id, error))
        else:
            self.parts.kernel.step.effects.send_when_durable(peer, StatusReply(request.id, self._status_document()))

    def _status_document(self) -> bytes:
        return json.dumps(self.status()).encode()


def described_buckets(config: ClusterConfig) -> list[object]:
    """Return the buckets as clients get them (`TopologyReply.buckets`)."""
    return [
        [name, bucket.consistency, [*bucket.placement.datacenters], bucket.placement.replication_factor]
        for name, bucket in config.all_buckets.items()
    ]
