"""`BusDispatch`: routes NATS events, and messages from other data centers, to the parts that handle them."""

import json
from collections.abc import Callable
from typing import Any

from crdtkv.config.model import ClusterConfig
from crdtkv.errors import CrdtkvError, InsufficientStorage, StorageError
from crdtkv.node.admin.status import without_keys
from crdtkv.node.assembly import Parts
from crdtkv.node.kernel.events import (
    BusDown,
    BusMessage,
    BusUp,
    ConsumerIdle,
    DatacenterReached,
    Event,
    PeerTopology,
    Published,
    StreamMessage,
)
from crdtkv.node.replica.generations import outdated_in
from crdtkv.node.requests.admission import ADMITTED, Admission
from crdtkv.node.requests.restoring_buckets import without_restoring
from crdtkv.wire.bucket_messages import CatalogNews, Generations
from crdtkv.wire.client_messages import (
    EntriesReply,
    InspectRequest,
    StatusReply,
    StatusRequest,
)
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.datacenter_messages import BusSender, RightsWanted
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import ClockReply, ClockRequest
from crdtkv.wire.staleness import Staleness

#: Bytes that a status for another data center counts as, because its work exceeds its size.
STATUS_BYTES = 1024 * 1024


class BusDispatch:
    """`status` returns the status of the node; `dropped` reports a message that it cannot use."""

    def __init__(
        self,
        parts: Parts,
        config: ClusterConfig,
        admission: Admission,
        status: Callable[[], dict[str, Any]],
        dropped: Callable[[CrdtkvError], None],
    ) -> None:
        self._parts = parts
        self._config = config
        self._admission = admission
        self._status = status
        self._dropped = dropped

    def handle(self, event: Event) -> None:
        """Route one event."""
        match event:
            case Published(number, ok, reason):
                self._parts.geo.published(number, ok, reason)
            case StreamMessage():
                self._parts.inbox.received(event)
            case BusMessage(payload, datacenter):
                self._from_bus(payload, datacenter)
            case ConsumerIdle(datacenter, as_of):
                self._parts.geo.consumer_idle(datacenter, as_of, self._config.geo.republish_after_s)
            case BusUp():
                self._parts.geo.bus_changed(is_up=True)
                self._parts.bus.is_up = True
                self._parts.clocks.linked()
            case BusDown(reason):
                self._parts.geo.bus_changed(is_up=False, problem=reason)
                self._parts.bus.is_up = False
            case DatacenterReached(datacenter, is_reached):
                self._parts.bus.reached(datacenter, is_reached)
                self._parts.clocks.linked()
            case PeerTopology(topology):
                self._parts.ring.learn_peer(topology)
                self._parts.catalog_exchange.version_seen(topology.datacenter, topology.cluster_version)
                self._parts.datacenter_life.documents_changed()

    def _from_bus(self, payload: bytes, datacenter: str) -> None:
        sender = None
        stamp: Generations | None = None
        try:
            for message in decode_frame(payload).messages:
                if isinstance(message, BusSender):
                    sender = message
                elif isinstance(message, Generations):
                    stamp = message
                elif not isinstance(message, RightsWanted) and outdated_in(self._parts.kernel.cluster, stamp, message):
                    self._parts.kernel.step.stats.count("geo_messages_refused")
                elif sender is not None and isinstance(message, (ClockRequest, ClockReply)):
                    if self._parts.bus.is_of(sender.node, datacenter):
                        self._parts.clocks.received(sender.node, message)
                elif sender is not None:
                    self._from_elsewhere(datacenter, sender, message)
                elif isinstance(message, RightsWanted):
                    self._parts.rights.wanted(datacenter, message)
                else:
                    self._parts.geo.confirmed(datacenter, message)
        except InsufficientStorage:
            pass  # no rights are given; the other node asks again
        except StorageError:
            raise
        except CrdtkvError as error:
            self._dropped(error)

    def _from_elsewhere(self, datacenter: str, sender: BusSender, message: Message) -> None:
        """Route a message of a node of another data center; ignore one that does not belong to that data center.

        It may not have been added yet, or was removed.

        Raises:
            CrdtkvError: it is malformed.
        """
        parts, node = self._parts, sender.node
        if not parts.bus.is_of(node, datacenter):
            parts.kernel.step.stats.count("geo_messages_of_strangers")
            return
        is_stranger = datacenter in parts.kernel.cluster.strangers
        if isinstance(message, CatalogNews) and not is_stranger:
            parts.catalog_exchange.received(node, message)
            return
        if isinstance(message, StatusRequest):
            if parts.bus.has_room(node):
                parts.kernel.step.effects.charge(node, STATUS_BYTES)
                document = json.dumps(without_keys(self._status())).encode()
                parts.bus.send(node, StatusReply(message.id, document))
            return
        if isinstance(message, InspectRequest):
            key = parts.keys.from_client(message.identity)
            placement = parts.kernel.cluster.shards.placement_of(key.shard)
            # Entries go to no data center that does not hold their bucket.
            if parts.bus.has_room(node) and placement is not None and placement.includes(datacenter):
                parts.bus.send(node, EntriesReply(message.id, [parts.local.read(key)[0]]))  # held until it is durable
            return
        if parts.enrollment.received(node, message):
            return
        if parts.collection.received(node, message) or parts.forgotten.received(node, message):
            return
        # A status has no entries, so it may be older than a collection of tombstones.
        if not isinstance(message, StatusReply) and (is_stranger or parts.bus.refuses(sender)):
            parts.kernel.step.stats.count("geo_messages_refused")
        else:
            self._past_fence(node, message)

    def _past_fence(self, node: str, message: Message) -> None:
        parts = self._parts
        if isinstance(message, Staleness):
            parts.staleness.received(node, message)
        elif type(message) in ADMITTED:
            self._admit(node, message)
        elif not parts.remote_service.received(node, message):
            parts.geo_anti_entropy.received(node, message)

    def _admit(self, node: str, request: Message) -> None:
        """Take a client's request that another data center has forwarded."""
        kernel, requests = self._parts.kernel, [request]
        self._parts.bus.forwarded_s = kernel.step.now.monotonic_s
        if kernel.cluster.ring.topology.restores.is_active:
            requests = without_restoring(kernel.cluster, kernel.step, node, requests)
        for one in requests:
            self._admission.arrived(node, one)
