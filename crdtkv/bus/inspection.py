"""What operators see of the NATS servers: streams, consumers, messages and events, as plain data.

It reads only. Where the `nats` CLI is at hand, that shows the same, and more.
"""

import asyncio
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from datetime import datetime
from pathlib import Path
from typing import Any, NamedTuple, TypeVar

from nats.aio.msg import Msg
from nats.js.api import ConsumerInfo
from nats.js.client import JetStreamContext
from nats.js.errors import APIError, NotFoundError, ServiceUnavailableError

from crdtkv.bus.connection import Connection
from crdtkv.bus.session import CONNECT_S, FAULTS, REQUEST_TIMEOUT_S, Session, reason_of
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import BusError
from crdtkv.security.certificates import Certificates
from crdtkv.wire import subjects

#: How long a NATS cluster may take to replace a leader.
ELECTION_S = 20.0
ASK_AGAIN_S = 0.5

T = TypeVar("T")


class ConsumerFigures(NamedTuple):
    """The durable consumer of another data center.

    `pending` messages were not delivered yet, `unacknowledged` ones are being applied, or were lost on the way.
    """

    datacenter: str
    delivered: int
    pending: int
    unacknowledged: int
    redelivered: int


class StreamFigures(NamedTuple):
    """The stream of a data center; times are None if it is empty."""

    name: str
    messages: int
    size_bytes: int
    first: int
    last: int
    first_at: datetime | None
    last_at: datetime | None
    consumers: list[ConsumerFigures]


class StoredMessage(NamedTuple):
    """One message of a stream."""

    number: int
    subject: str
    at: datetime | None
    headers: dict[str, str]
    payload: bytes


async def stream_of(config: ClusterConfig, datacenter: str) -> StreamFigures | None:
    """Return the figures of a data center's stream; None if it has none yet.

    Raises:
        BusError: its NATS server does not answer.
    """
    names = subjects.DatacenterNames(config.cluster, datacenter)
    async with connected(config, datacenter) as client:
        js = client.jetstream(timeout=CONNECT_S)
        try:
            info = await _after_election(client, lambda: js.stream_info(names.stream))
            consumers = await _after_election(client, lambda: _consumers_of(client, names.stream))
        except NotFoundError:
            return None
        state = info.state
        first_at = await _time_of(js, names.stream, state.first_seq) if state.messages else None
        last_at = await _time_of(js, names.stream, state.last_seq) if state.messages else None
    return StreamFigures(
        names.stream,
        state.messages,
        state.bytes,
        state.first_seq,
        state.last_seq,
        first_at,
        last_at,
        [
            ConsumerFigures(
                subjects.datacenter_of(one.name),
                one.delivered.stream_seq if one.delivered else 0,
                one.num_pending or 0,
                one.num_ack_pending or 0,
                one.num_redelivered or 0,
            )
            for one in sorted(consumers, key=lambda one: one.name)
            if one.config.durable_name
        ],
    )


async def messages_of(config: ClusterConfig, datacenter: str, count: int) -> list[StoredMessage]:
    """Return the last messages of a data center's stream, the oldest first.

    Raises:
        BusError: its NATS server does not answer, or it has no stream.
    """
    names = subjects.DatacenterNames(config.cluster, datacenter)
    async with connected(config, datacenter) as client:
        js = client.jetstream(timeout=CONNECT_S)
        try:
            state = (await _after_election(client, lambda: js.stream_info(names.stream))).state
        except NotFoundError:
            raise BusError(f"data center {datacenter} has no stream yet: do its nodes run?") from None
        found: list[StoredMessage] = []
        for number in range(max(1, state.first_seq, state.last_seq - count + 1), state.last_seq + 1):
            try:
                message = await js.get_msg(names.stream, number)
            except NotFoundError:
                continue  # it was dropped meanwhile
            headers = dict(message.headers or {})
            found.append(StoredMessage(number, message.subject or "", message.time, headers, message.data or b""))
    return found


async def events_of(
    config: ClusterConfig, datacenter: str, kind: str = "*", subscribed: Callable[[], None] = lambda: None
) -> AsyncIterator[Any]:
    """Yield the events that the nodes of a data center report from now on, as JSON documents; without end.

    `subscribed` is called once, when no later event can be missed.

    Raises:
        BusError: its NATS server does not answer, or has closed the connection.
    """
    heard: asyncio.Queue[bytes | None] = asyncio.Queue()

    async def take(message: Msg) -> None:
        heard.put_nowait(message.data)

    async with connected(config, datacenter) as client:
        # Closing the session, which leaving this block does, also ends the task.
        ended = asyncio.create_task(client.ended.wait())
        ended.add_done_callback(lambda _: heard.put_nowait(None))
        await client.subscribe(subjects.DatacenterNames(config.cluster, datacenter).event("*", kind), cb=take)
        await client.flush()
        subscribed()
        while (event := await heard.get()) is not None:
            yield json.loads(event)
    raise BusError(client.denial or f"NATS of {datacenter} has closed the connection: later events are not shown")


async def _after_election(client: Session, ask: Callable[[], Awaitable[T]]) -> T:
    """Repeat a request while a NATS cluster may be electing a leader."""
    until_s = time.monotonic() + ELECTION_S
    while True:
        try:
            return await ask()
        except (TimeoutError, ServiceUnavailableError):
            if not client.is_clustered or client.denial or time.monotonic() >= until_s:
                raise
        await asyncio.sleep(ASK_AGAIN_S)


async def _consumers_of(client: Session, stream: str) -> list[ConsumerInfo]:
    """List the consumers. NATS waits four seconds for those without a leader, which nats-py would silently omit."""
    reply = json.loads((await client.request(f"$JS.API.CONSUMER.LIST.{stream}", timeout=REQUEST_TIMEOUT_S)).data)
    if "error" in reply:
        APIError.from_error(reply["error"])  # raises
    if any(name.startswith(subjects.consumer_of("")) for name in reply.get("missing") or ()):
        raise ServiceUnavailableError
    return [ConsumerInfo.from_response(one) for one in reply["consumers"]]


async def _time_of(js: JetStreamContext, stream: str, number: int) -> datetime | None:
    try:
        return (await js.get_msg(stream, number)).time
    except NotFoundError:
        return None


@asynccontextmanager
async def connected(config: ClusterConfig, datacenter: str) -> AsyncIterator[Session]:
    """Yield an operator's connection to the NATS of a data center. Its faults are raised as `BusError`."""
    nats, directory = config.datacenters[datacenter].nats, config.security.certificates
    certificates = Certificates.of_user(Path(directory)) if directory is not None else None
    try:
        session = await Connection(nats.url, "crdtkv", certificates, nats.credentials).open()
    except ConnectionError as error:
        raise BusError(f"cannot connect to NATS in {datacenter}: {error}") from None
    try:
        yield session
    except FAULTS as error:
        raise BusError(f"NATS in {datacenter}: {session.denial or reason_of(error)}") from None
    finally:
        await session.close()
