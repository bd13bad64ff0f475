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

from nats.aio.msg import Msg
from nats.js import api
from nats.js.errors import APIError, NotFoundError

from crdtkv.bus.connection import Connection, canceled
from crdtkv.bus.erasing import Padding
from crdtkv.bus.server_check import check_server
from crdtkv.bus.session import FAULTS, Session, reason_of
from crdtkv.bus.streams import MIB, Streams
from crdtkv.bus.topology_bucket import Damaged, Superseded, TopologyBucket
from crdtkv.config.model import ClusterConfig
from crdtkv.config.nats_requirements import PAYLOAD_MIB
from crdtkv.errors import BusError
from crdtkv.node.geo_rpc.applying import APPLY_TIMEOUT_S
from crdtkv.node.kernel.effects import OperatorEvent, Proposal, Publish
from crdtkv.node.kernel.events import BusDown, BusMessage, BusUp, ConsumerIdle, Event, Published
from crdtkv.security.certificates import Certificates
from crdtkv.wire import subjects
from crdtkv.wire.messages import BUS_VERSION

POLL_S = 2.0
#: How often the settings of the server and the streams are checked.
AUDIT_S = 15.0
# Longer than applying a message may take, but short, because redelivery after the crash of a node waits for it.
ACK_WAIT_S = APPLY_TIMEOUT_S + 3.0
MAX_ACK_PENDING = 256

#: How many bytes of messages the core gets at a time: in between it serves clients, however much others send.
STEP_BYTES = 16 * 1024
#: What a message counts as in addition to its bytes.
MESSAGE_BYTES = 1024
#: JetStream's error code for a consumer whose `max_ack_pending` exceeds a limit.
_ACK_PENDING_LIMIT = 10121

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
        self._nats = config.datacenters[datacenter].nats
        self._connection = Connection(self._nats.url, node, certificates, self._nats.credentials)
        self._streams = Streams(self._connection, self._nats.replicas)
        self._config = config
        self._datacenter = datacenter
        self._node = node
        self._put = put
        self._names = subjects.DatacenterNames(config.cluster, datacenter)
        self._padding = Padding(self._names, node)
        #: By data center: a time, and the last message of the stream then.
        self._marks: dict[str, tuple[float, int]] = {}
        self._peers: tuple[str, ...] = ()
        self._removed: tuple[str, ...] = ()
        self._is_prepared = False
        self._is_ready = False
        self._problem = ""
        self._is_started = False
        #: Set by `poll`. Before that there is no core to take events.
        self._serving = asyncio.Event()
        self._outdated: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._warnings: dict[str, list[str]] = {}
        self._wake = asyncio.Event()
        self._heard_bytes = 0
        self._tasks: set[asyncio.Task[None]] = set()
        self.topology = TopologyBucket(config, datacenter, node, put, self._connection, self._streams)

    async def connect(self) -> None:
        """Start connecting. A node that knows no topology waits for the server and checks it.

        Raises:
            BusError: this node knows no topology, and the server is unsafe or rejects the credentials.
        """
        if not self._is_started:
            self._is_started = True
            self._background(self._connection.run(self._use, self._disconnected))
            if self._nats.monitor_url is None:
                log.warning("without nats.monitor_url this node cannot check 'sync_interval: always'")
        # The users of `crdtkv provision` may reach the server after their node has started.
        may_get_a_user = self._config.security.certificates is not None and self._nats.credentials is None
        while self.topology.known is None:
            if isinstance(self._connection.failure, BusError) and not may_get_a_user:
                raise self._connection.failure
            with contextlib.suppress(*FAULTS):
                # A limit that only entries near 8 MiB exceed is a warning, not a reason to refuse the server.
                await self._check_server(min(self._config.limits.message_bytes, PAYLOAD_MIB * MIB))
                return
            await asyncio.sleep(0.05)

    @property
    def is_connected(self) -> bool:
        """Whether there is a connection now."""
        return self._connection.is_connected

    @property
    def warnings(self) -> list[str]:
        """What an operator should correct in this NATS, although messages may flow."""
        return [text for texts in self._warnings.values() for text in texts] if self.is_connected else []

    async def poll(self) -> None:
        """Maintain the stream, consumers and topology, and report to the core; runs until cancelled.

        Raises:
            Damaged: the cluster was upgraded to a version that this node does not support.
            Superseded: its data center was rebuilt without it.
        """
        self._serving.set()
        if not self.is_connected:
            self._disconnected()
        await self._outdated

    async def _use(self, session: Session) -> None:
        await self._serving.wait()
        # Further messages are lost, and their senders ask again.
        waiting_bytes = self._config.storage.budget.bus_bytes + self._config.limits.message_bytes
        await session.subscribe(self._names.geo_of(self._node), cb=self._heard, pending_bytes_limit=waiting_bytes)
        audit: asyncio.Task[None] | None = None
        try:
            while True:
                self._wake.clear()
                await self._look_at_topology()  # first, because the stream may take all remaining storage
                await self._look_at_stream()
                audit = audit or asyncio.create_task(self._audit())
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(POLL_S):
                        await self._wake.wait()
        finally:
            await canceled([audit] if audit else [])

    async def _look_at_topology(self) -> None:
        try:
            await self.topology.look()
        except FAULTS as error:
            self._warn("topology", [f"the topology bucket is unavailable ({self._connection.explain(error)})"])
        except (Damaged, Superseded) as error:
            if not self._outdated.done():
                self._outdated.set_exception(error)
        else:
            self._warn("topology", [])

    async def _look_at_stream(self) -> None:
        try:
            if not self._is_ready or not self._is_prepared:
                await self._prepare()
            await self._look_at_consumers()
        except FAULTS as error:
            # The stream may be lost: `_prepare` creates it again.
            self._set_ready(False, self._connection.explain(error))

    async def _audit(self) -> None:
        while self.is_connected:
            updates = self._streams.updates
            with contextlib.suppress(*FAULTS):  # the poll reports an outage
                try:
                    await self._check_server(self._config.limits.message_bytes)
                except BusError as error:
                    self._warn("server", [str(error)])
                else:
                    self._warn("server", [])
                self._warn("bucket", await self._streams.adjust(self.topology.stream))
                limits = self._stream().max_bytes, self._config.geo.stream_max_age_s
                self._warn("stream", await self._streams.adjust(self._names.stream, *limits))
                await self._padding.look(self._connection.js)
            if updates != self._streams.updates:
                self._is_prepared = False  # an update may have overwritten a concurrent change of the metadata
            await asyncio.sleep(AUDIT_S)

    async def _check_server(self, payload_bytes: int) -> None:
        session = self._connection.session
        await session.flush()  # the account's limits arrive after the handshake
        await check_server(session, self._nats.url, self._nats.monitor_url, payload_bytes)

    def _warn(self, topic: str, warnings: list[str]) -> None:
        for warning in warnings:
            if warning not in self._warnings.get(topic, ()):
                log.warning("%s", warning)
        self._warnings[topic] = warnings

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
        if self.is_connected:
            self._background(self.topology.propose(proposal))

    def publish(self, publish: Publish) -> None:
        """Send a batch to the stream, and report the result to the core."""
        self._background(self._publish(publish))

    def report(self, event: OperatorEvent) -> None:
        """Publish an event for operators, if this node is connected."""
        if not self.is_connected:
            return
        told = {
            "at": datetime.now(UTC).isoformat(timespec="milliseconds"),
            "datacenter": self._datacenter,
            "reported_by": self._node,
            "kind": event.kind,
            **event.fields,
        }
        self._background(self._report(event.kind, json.dumps(told).encode()))

    async def close(self) -> None:
        """Close the connection."""
        await canceled(self._tasks)

    def _background(self, work: Coroutine[None, None, None]) -> None:
        task = asyncio.create_task(work)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)

    async def _report(self, kind: str, payload: bytes) -> None:
        try:
            await self._connection.session.publish(self._names.event(self._node, kind), payload)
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
        if publish.mark:
            headers[subjects.HEADER_ARCHIVE] = publish.mark
        try:
            await self._connection.js.publish(
                self._names.log(self._node, publish.receiver),
                publish.payload,
                stream=self._names.stream,
                headers=headers,
            )
        except Exception as error:  # the core waits for a result, whatever the reply was
            log.debug("publishing failed: %s", reason_of(error))
            self._put(Published(publish.number, ok=False, reason=self._connection.explain(error)))
        else:
            self._put(Published(publish.number, ok=True))

    async def _prepare(self) -> None:
        """Create the stream and consumers that are missing, and delete those of removed data centers."""
        peers, removed = self._peers, self._removed
        try:
            config = (await self._connection.js.stream_info(self._names.stream)).config
        except NotFoundError:
            await self._streams.create(self._stream())
        else:
            # Releases before 0.5.0 learn of their removal from this note.
            noted = (config.metadata or {}).get(subjects.REMOVED_DATACENTERS, "")
            if noted != " ".join(removed):
                metadata = {**(config.metadata or {}), subjects.REMOVED_DATACENTERS: " ".join(removed)}
                await self._connection.js.update_stream(config.evolve(metadata=metadata))
        for datacenter in removed:
            with contextlib.suppress(NotFoundError):
                await self._connection.js.delete_consumer(self._names.stream, subjects.consumer_of(datacenter))
        for peer in peers:
            try:
                known = await self._connection.js.consumer_info(self._names.stream, subjects.consumer_of(peer))
            except NotFoundError:
                await self._make_consumer(peer)
            else:
                if sorted(known.config.filter_subjects or []) != sorted(self._subjects_for(peer)):
                    await self._make_consumer(peer)
        self._is_prepared = (peers, removed) == (self._peers, self._removed)
        self._set_ready(True)

    def _stream(self) -> api.StreamConfig:
        return api.StreamConfig(
            name=self._names.stream,
            description=f"crdtkv cluster {self._config.cluster}: writes of data center {self._datacenter}",
            subjects=[self._names.stream_subjects],
            storage=api.StorageType.FILE,
            retention=api.RetentionPolicy.LIMITS,
            discard=api.DiscardPolicy.OLD,
            max_bytes=self._config.geo.stream_max_mib * MIB,
            max_age=self._config.geo.stream_max_age_s,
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
        """Return the subjects that a data center gets: messages for all, and those addressed to it."""
        return [self._names.log("*"), self._names.log("*", peer)]

    async def _make_consumer(self, peer: str) -> None:
        """Create a consumer, or change the subjects of the one there is."""
        consumer = api.ConsumerConfig(
            durable_name=subjects.consumer_of(peer),
            description=f"crdtkv: messages for data center {peer}",
            ack_policy=api.AckPolicy.EXPLICIT,
            deliver_policy=api.DeliverPolicy.ALL,
            ack_wait=ACK_WAIT_S,
            filter_subjects=self._subjects_for(peer),
        )
        ack_pending = MAX_ACK_PENDING
        while True:
            try:
                # This also succeeds if another node was first.
                await self._connection.js.add_consumer(self._names.stream, consumer.evolve(max_ack_pending=ack_pending))
            except APIError as error:
                if error.err_code != _ACK_PENDING_LIMIT or ack_pending == 1:
                    raise
                ack_pending //= 2
            else:
                return

    async def _look_at_consumers(self) -> None:
        """Report until when each consumer has finished all messages, so that lost and aged-out ones are sent again.

        Under steady writes a consumer is never idle, but it passes the messages that it had at an earlier look.
        """
        for peer in self._peers:
            asked_at = time.monotonic()
            info = await self._connection.js.consumer_info(self._names.stream, subjects.consumer_of(peer))
            if not info.num_pending and not info.num_ack_pending:
                self._marks.pop(peer, None)
                self._put(ConsumerIdle(peer, asked_at))
                continue
            if peer in self._marks and info.ack_floor is not None and info.ack_floor.stream_seq >= self._marks[peer][1]:
                self._put(ConsumerIdle(peer, self._marks.pop(peer)[0]))
            last = (await self._connection.js.stream_info(self._names.stream)).state.last_seq
            if peer not in self._marks or last < self._marks[peer][1]:  # a new stream counts from 1
                self._marks[peer] = asked_at, last

    async def _heard(self, message: Msg) -> None:
        self._put(BusMessage(message.data, subjects.sender_of(message.subject)))
        self._heard_bytes += MESSAGE_BYTES + len(message.data)
        if self._heard_bytes >= STEP_BYTES:
            self._heard_bytes = 0
            await asyncio.sleep(0)

    def _disconnected(self) -> None:
        if self._serving.is_set():
            self._set_ready(False, self._connection.problem)

    def _set_ready(self, is_ready: bool, problem: str = "") -> None:
        if is_ready != self._is_ready or problem != self._problem:
            self._is_ready, self._problem = is_ready, problem
            if problem:
                log.warning("cannot publish to NATS, writes are queued: %s", problem)
            self._put(BusUp() if is_ready else BusDown(problem))
