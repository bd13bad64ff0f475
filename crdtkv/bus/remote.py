"""`RemoteBus`: the NATS server of another data center, for its stream and for messages to its nodes.

All nodes of this data center share one durable consumer, so each message goes to one of them (`pulling`). What is being
applied is bounded in messages and bytes; more are requested when some are done.
"""

import asyncio
import contextlib
import logging
from collections.abc import Callable, Coroutine, Iterator

from nats.aio.msg import Msg
from nats.js.client import JetStreamContext

from crdtkv.bus.connection import Connection, canceled
from crdtkv.bus.pulling import Pulling
from crdtkv.bus.session import FAULTS, Session
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ProtocolError
from crdtkv.node.kernel.events import DatacenterReached, Event, PeerTopology, StreamMessage
from crdtkv.ring.lives import ASKING
from crdtkv.ring.topology import Topology
from crdtkv.safety_windows import DOCUMENT_EVERY_S
from crdtkv.security.certificates import Certificates
from crdtkv.wire import subjects

#: No more messages are requested while so many, or so many bytes, are being applied.
UNFINISHED_MAX = 64
UNFINISHED_BYTES = 8 * 1024 * 1024
#: So many pulls must fail in a row to be reported: a consumer is briefly missing whenever a stream is created.
FAILURES_TO_REPORT = 5
#: A pull that has lasted this long was accepted.
ACCEPTED_S = 2.0
RETRY_S = 1.0
REDELIVER_S = 1.0
#: How often a node reads the topology document of another data center while that one is starting.
STARTING_EVERY_S = 0.25

log = logging.getLogger("crdtkv.bus")


class RemoteBus:
    """One node's connection to another data center's NATS."""

    def __init__(
        self,
        config: ClusterConfig,
        datacenter: str,
        node: str,
        remote: str,
        url: str,
        put: Callable[[Event], None],
        handles: Iterator[int],
        certificates: Certificates | None = None,
    ) -> None:
        """Prepare; `url` is the address of its server, `handles` numbers messages uniquely over all data centers."""
        self.url = url
        configured = config.datacenters.get(remote)
        self._connection = Connection(url, node, certificates, configured.nats.credentials if configured else None)
        self._failures, self._failure = 0, ""
        self._datacenter = datacenter
        self._remote = remote
        self._put = put
        self._names = subjects.DatacenterNames(config.cluster, remote)
        self._expected = config.cluster, remote
        self._handles = handles
        self._unfinished: dict[int, Msg] = {}
        self._unfinished_bytes = 0
        origins = max(1, len(config.datacenters) - 1)
        self._unfinished_bytes_max = min(UNFINISHED_BYTES, config.storage.budget.bus_bytes // origins)
        self._message_bytes = config.limits.message_bytes
        self._pulling: Pulling | None = None
        #: Set when the consumer has come or gone, as it does when this data center is added or removed.
        self._may_have_changed = asyncio.Event()
        self._tasks: set[asyncio.Task[None]] = set()

    @property
    def problem(self) -> str:
        """Why this connection does not carry messages, or ""."""
        return self._connection.problem or (self._failure if self._failures >= FAILURES_TO_REPORT else "")

    async def pull(self) -> None:
        """Fetch messages and pass them to the core; runs until cancelled."""
        await self._connection.run(self._use, lambda: self._put(DatacenterReached(self._remote, is_reached=False)))

    async def _use(self, session: Session) -> None:
        self._put(DatacenterReached(self._remote, is_reached=True))
        js, consumer = self._connection.js, subjects.consumer_of(self._datacenter)
        self._pulling = Pulling(
            session, self._names.stream, consumer, 2 * self._message_bytes, self._take, self._has_room
        )
        following = asyncio.create_task(self._follow_document(js, session))
        try:
            while True:
                await self._pull_until_refused(self._pulling)
                self._may_have_changed.set()
                await asyncio.sleep(RETRY_S)
        finally:
            await canceled([following])

    async def _pull_until_refused(self, pulling: Pulling) -> None:
        def accepted() -> None:
            self._failures = 0
            self._may_have_changed.set()

        timer = asyncio.get_running_loop().call_later(ACCEPTED_S, accepted)
        try:
            self._failure = await pulling.run()
        finally:
            timer.cancel()
        self._failures += 1
        if self._failures == FAILURES_TO_REPORT:
            log.warning("cannot consume the stream of %s: %s", self._remote, self._failure)

    def _take(self, message: Msg) -> None:
        handle = next(self._handles)
        self._unfinished[handle] = message
        self._unfinished_bytes += len(message.data)
        self._put(StreamMessage(self._remote, handle, message.data, subjects.sender_of(message.subject)))

    def _has_room(self) -> bool:
        return len(self._unfinished) < UNFINISHED_MAX and self._unfinished_bytes < self._unfinished_bytes_max

    async def _follow_document(self, js: JetStreamContext, client: Session) -> None:
        """Give the core the topology document of that data center, until the connection is closed."""
        told: Topology | None = None
        while not client.is_closed:
            try:
                entry = await (await js.key_value(self._names.topology_bucket)).get(subjects.TOPOLOGY_KEY)
                topology = Topology.from_json(entry.value or b"")
            except (*FAULTS, ProtocolError) as error:
                log.debug("reading the topology document of %s: %s", self._remote, error or type(error).__name__)
            else:
                if topology != told and (topology.cluster, topology.datacenter) == self._expected:
                    told = topology
                    self._put(PeerTopology(topology))
            is_starting = told is None or told.life.state == ASKING
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(STARTING_EVERY_S if is_starting else DOCUMENT_EVERY_S):
                    await self._may_have_changed.wait()
            self._may_have_changed.clear()

    def owns(self, handle: int) -> bool:
        """Return whether a message is from this stream."""
        return handle in self._unfinished

    def ack(self, handle: int, applied: bool) -> None:
        """Acknowledge a message, or request its redelivery after a pause."""
        message = self._unfinished.pop(handle)
        self._unfinished_bytes -= len(message.data)
        if self._pulling is not None:
            self._pulling.look()
        self._run(message.ack() if applied else message.nak(delay=REDELIVER_S))

    def send(self, node: str, payload: bytes) -> None:
        """Send to a node of that data center. The message may be lost; the core then sends it again."""
        if self._connection.is_connected:
            self._run(self._connection.session.publish(self._names.geo(self._datacenter, node), payload))

    async def close(self) -> None:
        """Drop the messages that are being sent. The connection closes when `pull` is canceled."""
        await canceled(self._tasks)

    def _run(self, act: Coroutine[None, None, None]) -> None:
        async def run() -> None:
            try:
                await act
            except FAULTS as error:
                log.debug("sending to %s: %s", self._remote, error or type(error).__name__)

        task = asyncio.create_task(run())
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
