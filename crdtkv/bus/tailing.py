"""`Tail`: reads some subjects of a data center's stream in order, from a position that the caller keeps.

Its consumer is ephemeral and takes no acknowledgments, so a reader that is slow or gone leaves nothing in NATS.
"""

import asyncio
import contextlib
from typing import NamedTuple

from nats.aio.msg import Msg
from nats.js import api
from nats.js.client import JetStreamContext
from nats.js.errors import NotFoundError

from crdtkv.bus.connection import canceled
from crdtkv.bus.inspection import connected
from crdtkv.bus.pulling import Pulling
from crdtkv.bus.session import FAULTS, REQUEST_TIMEOUT_S, reason_of
from crdtkv.bus.streams import MIB
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import BusError
from crdtkv.wire.subjects import DatacenterNames

#: No further message is requested while so much waits to be read, in one stream or in all together. Each message also
#: counts as `MESSAGE_BYTES`.
WAITING_BYTES, ALL_WAITING_BYTES = 16 * MIB, 48 * MIB
MESSAGE_BYTES = 1024
UNUSED_FOR_S = 60.0
#: A reader without a position gets at least the messages of so many seconds.
FIRST_READ_S = 60.0


class Tailed(NamedTuple):
    """A message, and when its server has stored it."""

    number: int
    at_ms: int
    subject: str
    headers: dict[str, str]
    payload: bytes


class Tail:
    """The messages for some `receivers` in the stream of one data center."""

    def __init__(self, config: ClusterConfig, datacenter: str, receivers: tuple[str, ...]) -> None:
        self._config = config
        self._names = DatacenterNames(config.cluster, datacenter)
        self._subjects = [self._names.log("*", receiver) for receiver in receivers]
        self._stack = contextlib.AsyncExitStack()
        self._open: tuple[JetStreamContext, str, Pulling] | None = None
        self._waiting: list[Tailed] = []
        self._arrived = asyncio.Event()
        self._waiting_bytes = self._delivered = self._not_before_ms = 0

    async def read(self, number: int, at_ms: int) -> tuple[list[Tailed], bool]:
        """Return the messages after the last one that was read, and whether these are all that the stream had.

        If the stream no longer has that message, reading continues at its time.

        Raises:
            BusError: nothing was read. The next call connects again.
        """
        try:
            js, consumer, pulling = self._open = self._open or await self._connect(number, at_ms)
            info = await js.consumer_info(self._names.stream, consumer)
            wanted = (info.delivered.consumer_seq if info.delivered else 0) + (info.num_pending or 0)
            while self._delivered < wanted and self._has_room():
                self._arrived.clear()
                await asyncio.wait_for(self._arrived.wait(), REQUEST_TIMEOUT_S)
        except FAULTS as error:
            await self.close()
            if not self._waiting:
                raise BusError(f"NATS in {self._names.datacenter}: {reason_of(error)}") from None
            return self._taken(), False
        pulling.look()
        return self._taken(), self._delivered >= wanted

    async def close(self) -> None:
        """Close the connection."""
        self._open = None
        await self._stack.aclose()

    async def _connect(self, number: int, at_ms: int) -> tuple[JetStreamContext, str, Pulling]:
        session = await self._stack.enter_async_context(connected(self._config, self._names.datacenter))
        js, stream, first = session.jetstream(timeout=REQUEST_TIMEOUT_S), self._names.stream, 1
        self._delivered, self._not_before_ms = 0, at_ms
        with contextlib.suppress(NotFoundError):
            stored_at = (await js.get_msg(stream, number)).time if number else None
            if stored_at is not None and abs(1000 * stored_at.timestamp() - at_ms) < 2:
                first, self._not_before_ms = number + 1, 0
        wanted = api.ConsumerConfig(
            description="crdtkv: an archiver",
            deliver_policy=api.DeliverPolicy.BY_START_SEQUENCE,
            opt_start_seq=first,
            ack_policy=api.AckPolicy.NONE,
            filter_subjects=self._subjects,
            inactive_threshold=UNUSED_FOR_S,
            mem_storage=True,
            num_replicas=1,
        )
        info = await js.add_consumer(stream, wanted)
        consumer = info.name
        if not number:  # the time is the caller's own, and may be far ahead of the server's
            self._not_before_ms = min(at_ms, int(1000 * (info.created.timestamp() - FIRST_READ_S)))
        pulling = Pulling(
            session, stream, consumer, self._config.limits.message_bytes + MIB, self._take, self._has_room
        )
        self._stack.push_async_callback(canceled, [asyncio.create_task(_until_refused(pulling))])
        return js, consumer, pulling

    def _has_room(self) -> bool:
        return self._waiting_bytes < min(WAITING_BYTES, ALL_WAITING_BYTES // len(self._config.datacenters))

    def _take(self, message: Msg) -> None:
        about = message.metadata
        if about.sequence.consumer != self._delivered + 1:
            return  # one was lost on the way, so `read` times out
        self._delivered += 1
        self._arrived.set()
        at_ms = int(1000 * about.timestamp.timestamp())
        if at_ms >= self._not_before_ms:
            self._not_before_ms = 0
            self._waiting.append(
                Tailed(about.sequence.stream, at_ms, message.subject, message.headers or {}, message.data)
            )
            self._waiting_bytes += MESSAGE_BYTES + len(message.data)

    def _taken(self) -> list[Tailed]:
        taken, self._waiting, self._waiting_bytes = self._waiting, [], 0
        return taken


async def _until_refused(pulling: Pulling) -> None:
    with contextlib.suppress(*FAULTS):
        await pulling.run()
