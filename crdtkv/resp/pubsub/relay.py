"""`Relay`: carries published messages between the gateways of a bucket, in all data centers.

Messages travel as ordinary data, so they need no further connections or credentials, and the access list applies. A
relay writes what is published as numbered batches, one at a time, to short-lived `lww` keys under `MESSAGES`. Relays
with subscribers watch that prefix (`sequencing`). Keys are reused in turn, so a publisher leaves few tombstones, and a
gateway that falls `SLOTS` batches behind loses messages.
"""

import asyncio
import contextlib
import logging
import secrets
import time
from collections import deque
from typing import Any

from crdtkv.client.change import CAUGHT_UP, Change
from crdtkv.errors import CrdtkvError, NoNodeReachable, ValueTooLarge, WatchExpired
from crdtkv.ids import MAX_VALUE_BYTES
from crdtkv.resp.protocol.replies import Reply
from crdtkv.resp.protocol.table import Arguments, Command, Table
from crdtkv.resp.pubsub.channels import Channels
from crdtkv.resp.pubsub.sequencing import WAIT_S, Batch, Message, Sequencer
from crdtkv.resp.stored.stored_keys import StoredKeys

#: The prefix of all keys of pub/sub, for grants.
RESERVED = "__redis__:"
MESSAGES = f"{RESERVED}messages:"
SLOTS = 1024
TTL_S = 30.0
BATCH_BYTES = 64 * 1024
MESSAGE_BYTES_MAX = MAX_VALUE_BYTES - 1024
_START_TIMEOUT_S = 10.0

log = logging.getLogger("crdtkv.resp")


class Relay:
    """The messages that one user publishes and receives at one gateway."""

    def __init__(self, keyspace: StoredKeys, channels: Channels) -> None:
        self.name = f"{channels.gateway}-{secrets.token_hex(4)}"
        self.table: Table = {"publish": Command(self._publish, 3, flag="pubsub")}
        self._keyspace = keyspace
        self._values = keyspace.bucket.lww()
        self._channels = channels
        #: Messages to send, with the futures of their replies. Each connection has few of them in flight.
        self._unsent: deque[tuple[Message, asyncio.Future[int]]] = deque()
        self._number = self._last_sent = 0
        self._last_sent_s = 0.0
        self._sending: asyncio.Task[None] | None = None
        self._receiving: asyncio.Task[None] | None = None
        self._is_current: asyncio.Future[CrdtkvError | None] | None = None
        self._sequencer = Sequencer()
        self._timer: asyncio.TimerHandle | None = None

    async def listen(self) -> None:
        """Return once the messages that other gateways publish from now on will be received.

        Raises:
            CrdtkvError: the watch is refused, or no node answers.
        """
        if self._is_current is None:
            self._is_current = asyncio.get_running_loop().create_future()
            self._receiving = asyncio.create_task(self._receive(self._is_current))
        is_current = self._is_current
        if not is_current.done():
            await asyncio.wait([is_current], timeout=_START_TIMEOUT_S)
        error = is_current.result() if is_current.done() else NoNodeReachable("no node answers: nothing was subscribed")
        if error is not None:
            raise error

    def close(self) -> None:
        """Stop sending and receiving."""
        for work in (self._sending, self._receiving, self._timer):
            if work is not None:
                work.cancel()

    async def _publish(self, arguments: Arguments) -> Reply:
        channel, message = arguments
        if len(channel) + len(message) > MESSAGE_BYTES_MAX:
            raise ValueTooLarge(len(channel) + len(message), MESSAGE_BYTES_MAX)
        count: asyncio.Future[int] = asyncio.get_running_loop().create_future()
        self._unsent.append(((channel, message), count))
        if self._sending is None or self._sending.done():
            self._sending = asyncio.create_task(self._send())
        return await count

    async def _send(self) -> None:
        while self._unsent:
            taken = [self._unsent.popleft()]
            size = _size(taken[0][0])
            while self._unsent and (size := size + _size(self._unsent[0][0])) <= BATCH_BYTES:
                taken.append(self._unsent.popleft())
            try:
                await self._write([message for message, _ in taken])
            except CrdtkvError as error:
                for _, count in taken:
                    if not count.done():
                        count.set_exception(error)
                continue
            for message, count in taken:
                delivered = self._channels.deliver(*message, self)
                if not count.done():
                    count.set_result(delivered)

    async def _write(self, messages: list[Message]) -> None:
        self._number += 1
        now_s = time.monotonic()
        # A new subscriber must not wait for a batch that has expired.
        after = self._last_sent if now_s - self._last_sent_s < TTL_S / 2 else 0
        batch = [self.name, self._number, after, [[*message] for message in messages]]
        key = f"{MESSAGES}{self.name}:{self._number % SLOTS}"
        await self._values.put(key, batch, ttl=TTL_S, consistency=self._keyspace.level("lww"))
        self._last_sent, self._last_sent_s = self._number, now_s

    async def _receive(self, is_current: "asyncio.Future[CrdtkvError | None]") -> None:
        try:
            while True:
                with contextlib.suppress(WatchExpired):  # deletes mean nothing to subscribers
                    return await self._follow(is_current)
        except CrdtkvError as error:
            self._is_current = None
            if is_current.done():
                log.warning("subscribers are disconnected, because messages can no longer be received: %s", error)
                self._channels.hang_up(self)
            else:
                is_current.set_result(error)

    async def _follow(self, is_current: "asyncio.Future[CrdtkvError | None]") -> None:
        async with self._values.watch(MESSAGES, of_type="lww") as watch:
            async for change in watch:
                if change is CAUGHT_UP:
                    if not is_current.done():
                        is_current.set_result(None)
                elif (batch := _batch_in(change)) and batch.publisher != self.name:
                    if is_current.done():
                        self._deliver(self._sequencer.add(batch, time.monotonic()))
                    else:
                        self._sequencer.skip(batch, time.monotonic())

    def _deliver(self, messages: list[Message]) -> None:
        for channel, message in messages:
            self._channels.deliver(channel, message, self)
        if self._timer is None and self._sequencer.is_waiting:
            self._timer = asyncio.get_running_loop().call_later(WAIT_S / 4, self._wake)

    def _wake(self) -> None:
        self._timer = None
        self._deliver(self._sequencer.due(time.monotonic()))


def _size(message: Message) -> int:
    return 16 + len(message[0]) + len(message[1])


def _batch_in(change: Change[Any]) -> Batch | None:
    """Return the batch of a key; None if it has expired, or if another program has written it."""
    match None if change.is_deleted else change.entry.readable:
        case [[str(publisher), int(number), int(after), list(messages)]]:
            if all(type(one) is list and [*map(type, one)] == [bytes, bytes] for one in messages):
                return Batch(publisher, number, after, [(channel, message) for channel, message in messages])
    return None
