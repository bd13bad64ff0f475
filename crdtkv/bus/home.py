"""`HomeBus`: the NATS server of a node's own data center: its stream and consumers; `topology` is the other half.

The first node that finds no stream creates it, and any node creates it again when it is lost: a wiped JetStream
directory needs no special handling. `poll` is the loop that checks this, and that reports to the core which consumers
have no undelivered messages.
"""

import asyncio
import contextlib
import json
import logging
import time
from collections.abc import Callable, Coroutine, Iterable
from datetime import UTC, datetime

from nats.aio.client import Client
from nats.aio.msg import Msg
from nats.js import api
from nats.js.client import JetStreamContext
from nats.js.errors import APIError, NotFoundError

from crdtkv.bus import connection
from crdtkv.bus.connection import FAULTS, reason_of
from crdtkv.bus.topology_bucket import TopologyBucket
from crdtkv.config.model import ClusterConfig
from crdtkv.node.geo_rpc.applying import APPLY_TIMEOUT_S
from crdtkv.node.kernel.effects import OperatorEvent, Proposal, Publish
from crdtkv.node.kernel.events import BusDown, BusMessage, BusUp, ConsumerIdle, Event, Published
from crdtkv.ring.shards import EVERYWHERE
from crdtkv.security.certificates import Certificates
from crdtkv.wire import subjects
from crdtkv.wire.messages import BUS_VERSION

POLL_S = 2.0
PUBLISH_TIMEOUT_S = 5.0
# Longer than applying a message may take, but short, because redelivery after the crash of a node waits for it.
ACK_WAIT_S = APPLY_TIMEOUT_S + 3.0
MAX_ACK_PENDING = 256

#: How many bytes of messages the core gets at a time: in between it serves clients, however much others send.
STEP_BYTES = 16 * 1024
#: What a message counts as in addition to its bytes.
MESSAGE_BYTES = 1024
#: How many bytes of messages may wait for that; more are lost, and their senders ask again.
WAITING_BYTES = 32 * 1024 * 1024
#: The smallest stream that is of use: one message to another data center has up to 4 MiB and more.
STREAM_MIN_MIB = 16
#: JetStream's error code for a stream that is larger than the storage that is left.
_NO_STORAGE = 10047

log = logging.getLogger("crdtkv.bus")


class HomeBus:
    """One node's connection to its own data center's NATS."""

    def __init__(
        self,
        config: ClusterConfig,
        datacenter: str,
        node: str,
        put: Callable[[Event], None],
        certificates: Certificates | None = None,
    ) -> None:
        """Prepare; `follow_peers` names the other data centers."""
        self._certificates = certificates
        self._config = config
        self._datacenter = datacenter
        self._node = node
        self._put = put
        self._names = subjects.DatacenterNames(config.cluster, datacenter)
        self._peers: tuple[str, ...] = ()
        self._removed: tuple[str, ...] = ()
        self._is_prepared = False
        self._is_ready = False
        self._problem = ""
        self._client: Client | None = None
        self._wake = asyncio.Event()
        self._heard_bytes = 0
        self._tasks: set[asyncio.Task[None]] = set()
        self.topology = TopologyBucket(config, datacenter, node, put)

    async def connect(self) -> None:
        """Connect and check the server; waits until there is one.

        Raises:
            BusError: the server may not carry a durable cluster, or it refuses this user, and this node has no topology
                to serve with.
        """
        url = self._config.nats_url(self._datacenter, self._datacenter)
        client = await connection.connect(
            url, self._node, self._lost, self._regained, self.topology.known is None, self._certificates
        )
        try:
            monitor_url = self._config.datacenters[self._datacenter].nats.monitor_url
            await connection.check_server(client, url, monitor_url, self._config.limits.message_bytes)
            await client.subscribe(self._names.geo_of(self._node), cb=self._heard, pending_bytes_limit=WAITING_BYTES)
        except BaseException:
            await client.close()
            raise
        self._client = client
        self._js: JetStreamContext = client.jetstream(timeout=PUBLISH_TIMEOUT_S)
        self.topology.connected(self._js)

    @property
    def is_connected(self) -> bool:
        """Whether `connect` has succeeded."""
        return self._client is not None

    async def poll(self) -> None:
        """Create missing stream and consumers, and check them periodically; runs until cancelled."""
        while True:
            try:
                if self._client is not None and self._client.is_connected:
                    if not self._is_ready or not self._is_prepared:
                        await self._prepare()
                    await self._look_at_consumers()
                    await self.topology.look()
            except FAULTS as error:
                # The stream may be lost: `_prepare` creates it again.
                self._set_ready(False, reason_of(error))
            self._wake.clear()
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(POLL_S):
                    await self._wake.wait()

    def follow_peers(self, peers: Iterable[str], removed: Iterable[str]) -> None:
        """Keep a consumer for each of the other data centers, and none for those that were removed."""
        told = tuple(peers), tuple(removed)
        if told != (self._peers, self._removed):
            self._peers, self._removed = told
            self._is_prepared = False
            self.look()

    def look(self) -> None:
        """Check everything now, not only at the next poll."""
        self._wake.set()

    def propose(self, proposal: Proposal) -> None:
        """Change the topology document by compare-and-set, and report the resulting document to the core."""
        if self._client is not None and self._client.is_connected:
            self._background(self.topology.propose(proposal))

    def publish(self, publish: Publish) -> None:
        """Send a batch to the stream, and report the result to the core."""
        self._background(self._publish(publish))

    def report(self, event: OperatorEvent) -> None:
        """Publish an event for operators, if this node is connected."""
        if self._client is None or not self._client.is_connected:
            return
        told = {
            "at": datetime.now(UTC).isoformat(timespec="milliseconds"),
            "datacenter": self._datacenter,
            "reported_by": self._node,
            "kind": event.kind,
            **event.fields,
        }
        self._background(self._report(self._client, event.kind, json.dumps(told).encode()))

    async def close(self) -> None:
        """Close the connection."""
        for task in list(self._tasks):
            task.cancel()
        client, self._client = self._client, None
        if client is not None:
            await client.close()

    def _background(self, work: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _report(self, client: Client, kind: str, payload: bytes) -> None:
        try:
            await client.publish(self._names.event(self._node, kind), payload)
        except FAULTS as error:
            log.debug("an event is lost: %s", reason_of(error))

    async def _publish(self, publish: Publish) -> None:
        headers = {
            "Nats-Msg-Id": publish.message_id,
            subjects.HEADER_NODE: self._node,
            subjects.HEADER_COUNT: str(publish.entries),
            subjects.HEADER_FIRST_KEY: publish.first_key.encode("ascii", "backslashreplace").decode(),
            subjects.HEADER_TIME: datetime.now(UTC).isoformat(timespec="milliseconds"),
            subjects.HEADER_CONTENT_TYPE: subjects.CONTENT_TYPE,
        }
        try:
            await self._js.publish(
                self._names.log(self._node, publish.receiver),
                publish.payload,
                timeout=PUBLISH_TIMEOUT_S,
                stream=self._names.stream,
                headers=headers,
            )
        except FAULTS as error:
            log.debug("publishing failed: %s", reason_of(error))
            self._put(Published(publish.number, ok=False, reason=reason_of(error)))
        else:
            self._put(Published(publish.number, ok=True))

    async def _prepare(self) -> None:
        """Create the stream and consumers that are missing, and delete those of removed data centers."""
        peers, removed = self._peers, self._removed
        try:
            config = (await self._js.stream_info(self._names.stream)).config
        except NotFoundError:
            await self._make_stream()
        else:
            noted = (config.metadata or {}).get(subjects.REMOVED_DATACENTERS, "")
            if noted != " ".join(removed):
                metadata = {**(config.metadata or {}), subjects.REMOVED_DATACENTERS: " ".join(removed)}
                await self._js.update_stream(config.evolve(metadata=metadata))
        for datacenter in removed:
            with contextlib.suppress(NotFoundError):
                await self._js.delete_consumer(self._names.stream, subjects.consumer_of(datacenter))
        for peer in peers:
            try:
                known = await self._js.consumer_info(self._names.stream, subjects.consumer_of(peer))
            except NotFoundError:
                await self._make_consumer(peer)
            else:
                if sorted(known.config.filter_subjects or []) != sorted(self._subjects_for(peer)):
                    await self._make_consumer(peer)
        self._is_prepared = (peers, removed) == (self._peers, self._removed)
        self._set_ready(True)

    async def _make_stream(self) -> None:
        """Create the stream, as large as configured, or as large as JetStream has room for."""
        wanted_mib = max_mib = self._config.geo.stream_max_mib
        while True:
            try:
                await self._js.add_stream(self._stream(max_mib))
            except APIError as error:
                if await self._has_stream():
                    return  # another node was first, and there may be no room for a second stream
                if error.err_code != _NO_STORAGE or max_mib <= STREAM_MIN_MIB:
                    raise
                max_mib = max(STREAM_MIN_MIB, max_mib // 2)
                continue
            log.info("made the stream %s", self._names.stream)
            if max_mib < wanted_mib:
                log.warning(
                    "JetStream has room for a stream of %d MiB only, not for the %d of geo.stream_max_mib: other data "
                    "centers that are away for long must compare more",
                    max_mib,
                    wanted_mib,
                )
            return

    async def _has_stream(self) -> bool:
        try:
            await self._js.stream_info(self._names.stream)
        except NotFoundError:
            return False
        return True

    def _stream(self, max_mib: int) -> api.StreamConfig:
        return api.StreamConfig(
            name=self._names.stream,
            description=f"crdtkv cluster {self._config.cluster}: writes of data center {self._datacenter}",
            subjects=[self._names.stream_subjects],
            storage=api.StorageType.FILE,
            retention=api.RetentionPolicy.LIMITS,
            discard=api.DiscardPolicy.OLD,
            max_bytes=max_mib * 1024 * 1024,
            duplicate_window=120,
            deny_delete=True,
            deny_purge=True,
            metadata={
                "crdtkv-cluster": self._config.cluster,
                "crdtkv-datacenter": self._datacenter,
                "crdtkv-wire-version": str(BUS_VERSION),
                "crdtkv-decode": "nats stream view --translate 'crdtkv decode'",
                **({subjects.REMOVED_DATACENTERS: " ".join(self._removed)} if self._removed else {}),
            },
        )

    def _subjects_for(self, peer: str) -> list[str]:
        """Return the subjects that a data center gets; none for all, if every data center holds all buckets."""
        if all(placement == EVERYWHERE for placement in self._config.placements.values()):
            return []
        return [self._names.log("*"), self._names.log("*", peer)]

    async def _make_consumer(self, peer: str) -> None:
        """Create a consumer, or change the subjects of the one there is."""
        consumer = api.ConsumerConfig(
            durable_name=subjects.consumer_of(peer),
            description=f"crdtkv: messages for data center {peer}",
            ack_policy=api.AckPolicy.EXPLICIT,
            deliver_policy=api.DeliverPolicy.ALL,
            ack_wait=ACK_WAIT_S,
            max_ack_pending=MAX_ACK_PENDING,
            filter_subjects=self._subjects_for(peer) or None,
        )
        await self._js.add_consumer(self._names.stream, consumer)  # no error if another node was first

    async def _look_at_consumers(self) -> None:
        for peer in self._peers:
            asked_at = time.monotonic()
            info = await self._js.consumer_info(self._names.stream, subjects.consumer_of(peer))
            if not info.num_pending and not info.num_ack_pending:
                self._put(ConsumerIdle(peer, asked_at))

    async def _heard(self, message: Msg) -> None:
        self._put(BusMessage(message.data, subjects.sender_of(message.subject)))
        self._heard_bytes += MESSAGE_BYTES + len(message.data)
        if self._heard_bytes >= STEP_BYTES:
            self._heard_bytes = 0
            await asyncio.sleep(0)

    async def _lost(self) -> None:
        if self._client is not None:
            self._set_ready(False, "no connection")

    async def _regained(self) -> None:
        log.info("NATS is back")
        self._wake.set()

    def _set_ready(self, is_ready: bool, problem: str = "") -> None:
        if is_ready != self._is_ready or problem != self._problem:
            self._is_ready, self._problem = is_ready, problem
            if problem:
                log.warning("NATS takes no messages, they wait here: %s", problem)
            self._put(BusUp() if is_ready else BusDown(problem))
