"""`NodeCore`: one node, as a function from events to effects.

A host (the asyncio server, or the simulator) passes everything that has happened since the last step. The core handles
it, commits once, and returns the messages to send, grouped by destination. This batches without a timer: the next batch
of events collects while one step runs and its commit is synced.

The core owns no clock, socket, thread or log. `next_timer` returns when the core needs a step without an event.
"""

from collections.abc import Callable, Mapping, Sequence
from random import Random
from typing import Any

from crdtkv.errors import CrdtkvError
from crdtkv.node.admin.backlogs import Backlogs
from crdtkv.node.admin.requests import OperatorRequests
from crdtkv.node.admin.status import Health, health_of, status_of
from crdtkv.node.assembly import NodeSettings, assemble
from crdtkv.node.bus_dispatch import BusDispatch
from crdtkv.node.dispatch import Dispatch
from crdtkv.node.geo_rpc.remote_forwarding import FORGOTTEN_S
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import (
    BusMessage,
    ClientGone,
    ClientNamed,
    DiskSpace,
    Durable,
    Event,
    Fetched,
    Now,
    Peer,
    PeerClock,
    PeerDown,
    PeerUp,
    PositionRecorded,
    Received,
    Stopping,
    StreamMessage,
    TopologyChanged,
)
from crdtkv.node.kernel.requester import Withdrawals
from crdtkv.node.kernel.standing import Condition
from crdtkv.node.kernel.stats import Stats
from crdtkv.node.requests.admission import Admission
from crdtkv.node.requests.disk_waits import DiskWaits
from crdtkv.ring.topology import PeerDatacenter, Topology
from crdtkv.storage.gauge import Gauge
from crdtkv.storage.store import Store
from crdtkv.wire.bulk_messages import CheckHeld, FillPage, ReadShard, RestoreEntries
from crdtkv.wire.client_messages import (
    GetRequest,
    InspectRequest,
    MutateRequest,
    QueryRequest,
    RangeRequest,
    ScanRequest,
    StatusRequest,
    WaitRequest,
    WatchRequest,
)
from crdtkv.wire.collection_messages import ForgottenRequest
from crdtkv.wire.conditional_messages import ConditionalRequest
from crdtkv.wire.datacenter_messages import GeoWrite
from crdtkv.wire.messages import Ping, Pong
from crdtkv.wire.node_messages import (
    ApplyEntries,
    ClockReply,
    ClockRequest,
    DigestRead,
    FindOperation,
    GiveEntries,
    HandOff,
    KeepHint,
    LeafRequest,
    LightClients,
    LightClientsWanted,
    PositionNotice,
    PositionRemembered,
    ReadPartition,
    ReadRange,
    ReadReplica,
    RightsRequest,
    RootsRequest,
    SegmentsRequest,
    SettleOffers,
    WriteReplica,
    WriteReplicas,
)
from crdtkv.wire.staleness import Staleness


class NodeCore:
    """The decisions of one node."""

    def __init__(
        self, settings: NodeSettings, store: Store, random: Random, now: Now, gauge: Gauge | None = None
    ) -> None:
        """Build a node on a store. A host that passes the store's `gauge` must carry out `Effects.fetch`."""
        self._config = settings.config
        self.started_s = now.monotonic_s
        #: Returns the status fields that only the host knows.
        self.host_status: Callable[[], dict[str, Any]] = dict
        self.parts = parts = assemble(settings, store, random, now, gauge)
        parts.room.host_status = lambda: self.host_status()  # noqa: PLW0108 - the host sets it later
        self._backlogs = Backlogs(parts)
        operator = OperatorRequests(parts, settings.config, self.status)
        from_client: dict[type, Callable[[Peer, Any], None]] = {
            GetRequest: parts.coordinator.get,
            QueryRequest: parts.coordinator.query,
            MutateRequest: parts.mutation_flow.mutate,
            ConditionalRequest: parts.conditional_requests.begin,
            ScanRequest: parts.coordinator.scan,
            RangeRequest: parts.coordinator.read_range,
            WatchRequest: parts.watching.poll,
            Ping: self._answer_ping,
            **operator.handlers,
            InspectRequest: parts.replica_reads.inspect,
            ForgottenRequest: parts.forgotten.search,
            WaitRequest: parts.coordinator.wait,
            GeoWrite: parts.remote_service.restore,
            RestoreEntries: parts.restoring.restore,
        }
        self.admission = Admission(parts.kernel, from_client, parts.gate, settings.config.limits.pace_backlogs)
        from_node: dict[type, Callable[[str, Any], None]] = {
            ReadReplica: parts.replica_reads.read_replica,
            DigestRead: parts.replica_reads.compare,
            WriteReplica: parts.replica_writes.write_replica,
            WriteReplicas: parts.replica_writes.write_replicas,
            ApplyEntries: parts.replica_writes.apply_entries,
            KeepHint: parts.replica_writes.keep_hint,
            FindOperation: parts.attempts.find_operation,
            SettleOffers: parts.attempts.settle_offers,
            **parts.conditional.handlers,
            HandOff: parts.replica_writes.hand_off,
            ReadRange: parts.replica_reads.read_range,
            ReadPartition: parts.replica_reads.read_partition,
            StatusRequest: operator.handlers[StatusRequest],
            InspectRequest: parts.replica_reads.inspect,
            ForgottenRequest: parts.forgotten.answer,
            RootsRequest: parts.anti_entropy.asked,
            LeafRequest: parts.anti_entropy.asked,
            SegmentsRequest: parts.anti_entropy.asked,
            GiveEntries: parts.anti_entropy.asked,
            FillPage: parts.anti_entropy.asked,
            ReadShard: parts.pages.read,
            CheckHeld: parts.pages.check,
            **parts.collection.handlers,
            RightsRequest: parts.rights.asked,
            PositionNotice: parts.enrollment.position_received,
            PositionRemembered: parts.enrollment.position_received,
            ClockRequest: parts.clocks.received,
            ClockReply: parts.clocks.received,
            LightClientsWanted: self.admission.pace.asked,
            LightClients: self.admission.pace.told,
            Staleness: parts.staleness.received,
        }
        self._timed = (self.admission, parts.gate, parts.continuity, *parts.scheduled)
        self._withdrawals = Withdrawals(parts.kernel.step)
        self._dispatch = Dispatch(
            parts.kernel,
            parts.ring,
            self.admission,
            self._withdrawals,
            parts.load,
            parts.membership,
            parts.replica_writes.acknowledge,
            parts.hot_keys,
            parts.traffic,
            parts.inheritance,
            parts.anti_entropy.queue,
            from_client,
            from_node,
        )
        self._bus = BusDispatch(parts, settings.config, self.admission, self.status, self._dispatch.dropped)
        self._disk_waits = DiskWaits(parts.kernel.step, parts.gate, self._dispatch.received, self._bus.handle)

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

    @property
    def awaits_commit(self) -> bool:
        """Whether `Durable` should cause a step; otherwise it need only precede the next event."""
        return self.parts.own_answers.awaits_commit

    def is_forwarded_to(self, now_s: float) -> bool:
        """Return whether another data center may forward more requests here without a probe."""
        return now_s < self.parts.bus.forwarded_s + FORGOTTEN_S

    @property
    def held_bytes(self) -> int:
        """The size of the large requests that wait or are in progress; a host may stop reading more."""
        return self.admission.held_bytes + self.parts.gate.waiting_bytes

    def handle(self, events: Sequence[Event], now: Now) -> Effects:
        """Handle events, commit once, and return the effects.

        Raises:
            StorageError: the disk failed. The process must stop; the outcome of its last writes is unknown.
        """
        parts = self.parts
        effects = parts.kernel.step.begin(now)
        parts.clocks.follow_time()
        gate = parts.gate
        gate.begin_step()
        for event in events:
            if type(event) is Received:
                if gate.is_active:
                    self._disk_waits.received(event)
                else:
                    self._dispatch.received(event)
            elif type(event) is ClientGone:
                parts.watching.client_gone(event.client)
                parts.staleness.client_gone(event.client)
                self._withdrawals.clients.add(event.client)
                parts.conditional_requests.client_gone(event.client)
                parts.kernel.step.times.forget(event.client)
            else:
                self._happened(event)
        self._withdraw()
        gate.run_due()
        if gate.has_resumed:
            # Keys that were cold here are likely cold at the other replicas: cached keys get messages of their own.
            parts.digest_reads.run_due()
        self.admission.run_due()
        parts.kernel.calls.fire(now.monotonic_s)
        if effects.new_incarnation is not None:
            parts.enrollment.follow_incarnation()
        for part in parts.scheduled:
            try:
                part.run_due()
            except CrdtkvError as error:
                parts.kernel.step.contain(error)
        if effects.new_incarnation is not None:
            parts.enrollment.follow_incarnation()  # a scheduled part may have found the loss
            parts.membership.new_incarnation(effects.new_incarnation)
        parts.bus.take_answers()
        self._backlogs.sample_if_due()
        parts.summaries.save()
        parts.replica.entries.remnants.save(parts.kernel.step.now.wall_ms)
        parts.continuity.run_due()
        last_commit = parts.replica.entries.commits.commit()
        effects.after_commit = last_commit if parts.replica.entries.commits.has_undurable else 0
        if effects.after_commit and effects.held_client_bytes:
            parts.kernel.step.holdings.await_commit(effects.after_commit, effects.held_client_bytes)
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
        own, of_host = status_of(self.parts, self._config, len(self.admission), self.started_s), self.host_status()
        backlogs = self._backlogs.snapshot(own["tombstones"]) | of_host.get("backlogs", {})
        return own | self.parts.enrollment.snapshot | of_host | {"backlogs": backlogs}

    def _answer_ping(self, peer: Peer, ping: Ping) -> None:
        self.parts.kernel.step.effects.send_when_durable(peer, Pong(ping.id))

    def _withdraw(self) -> None:
        """Take the requests whose callers have gone out of every queue."""
        parts, withdrawals = self.parts, self._withdrawals
        if withdrawals.clients or withdrawals.requests:
            self.admission.queues.withdraw(withdrawals)
            parts.gate.withdraw(withdrawals)
            parts.offers.withdraw(withdrawals)
            parts.mutation_flow.turns.withdraw(withdrawals)
            parts.conditional.proposer.withdraw_postponed(withdrawals)
            parts.rights.withdraw(withdrawals)
            parts.watching.withdraw(withdrawals)
            withdrawals.clear()

    def _happened(self, event: Event) -> None:
        match event:
            case Durable(commit, took_s):
                self.parts.replica.entries.commits.durable(commit)
                self.parts.kernel.step.holdings.durable(commit)
                self.parts.kernel.step.times.synced(self.parts.kernel.step.now.monotonic_s, took_s)
            case ClientNamed(client, name):
                self.admission.queues.of(client).name = name
                self.parts.staleness.client_came(client)
            case Fetched():
                self.parts.gate.fetched(event)
            case PeerUp(node):
                self.parts.continuity.linked(node)
                self.parts.ring.linked(node)
                self.parts.membership.peer_up(node)
                self.parts.clocks.linked()
                self.parts.staleness.linked(node)
            case PeerClock(node, clock_ahead_s):
                self.parts.kernel.cluster.clocks_ahead_s[node] = clock_ahead_s
            case PeerDown(node):
                self.parts.gate.forget(node)
                self.admission.queues.drop_idle_nodes()
                self.parts.membership.peer_down(node)
            case Stopping():
                self.parts.kernel.cluster.note(Condition.STOPPING, True)
            case PositionRecorded(position):
                self.parts.enrollment.position_recorded(position)
            case TopologyChanged(topology):
                self.parts.ring.follow(topology)
                self.admission.queues.drop_idle_nodes()
            case DiskSpace(is_sufficient, used_percent, reserve):
                self.parts.replica.entries.reserve.left = reserve
                self.parts.replica.entries.has_disk_space = is_sufficient
                self.parts.replica.entries.index.is_paused = not is_sufficient
                self.parts.load.disk_used_percent = used_percent
            case StreamMessage() | BusMessage() if self.parts.gate.is_active:
                self._disk_waits.from_elsewhere(event)
            case _:
                self._bus.handle(event)
