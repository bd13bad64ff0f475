"""`PUBSUB`: the subscriptions at all gateways of a bucket. The socket.io adapter counts its servers with it.

Each relay with subscribers keeps their numbers in an `lww` key, which it renews until it has none or its gateway ends.
"""

import asyncio
import contextlib
import logging
from collections import Counter

from crdtkv.errors import CrdtkvError, Forbidden, InvalidRequest
from crdtkv.resp.protocol.patterns import matcher
from crdtkv.resp.protocol.replies import Reply
from crdtkv.resp.protocol.table import Arguments, Command, Table
from crdtkv.resp.pubsub.channels import Channels
from crdtkv.resp.pubsub.relay import RESERVED, Relay
from crdtkv.resp.stored.stored_keys import StoredKeys

SUBSCRIPTIONS = f"{RESERVED}subscriptions:"
TTL_S = 30.0
#: The least time between two writes.
_PAUSE_S = 0.1

log = logging.getLogger("crdtkv.resp")


class Census:
    """Reports the subscriptions of one relay, and reads those of all."""

    def __init__(self, keyspace: StoredKeys, channels: Channels, relay: Relay) -> None:
        self.table: Table = {"pubsub": Command(self._pubsub, -2)}
        self._keyspace = keyspace
        self._values = keyspace.bucket.lww()
        self._channels = channels
        self._relay = relay
        self._has_changed = asyncio.Event()
        self._reporting: asyncio.Task[None] | None = None

    def changed(self) -> None:
        """Report the subscriptions soon."""
        self._has_changed.set()
        if self._reporting is None or self._reporting.done():
            self._reporting = asyncio.create_task(self._report())

    async def close(self) -> None:
        """Withdraw the report; if that fails, it expires."""
        if self._reporting is not None and self._reporting.cancel():
            with contextlib.suppress(CrdtkvError):
                await self._values.delete(self._key, consistency=self._keyspace.level("lww"), timeout=1)

    @property
    def _key(self) -> str:
        return SUBSCRIPTIONS + self._relay.name

    async def _report(self) -> None:
        while True:
            self._has_changed.clear()
            counts = [self._channels.counts(is_pattern, self._relay) for is_pattern in (False, True)]
            try:
                await self._values.put(self._key, counts, ttl=TTL_S, consistency=self._keyspace.level("lww"))
            except Forbidden:
                return  # a user who may only subscribe is counted at this gateway alone
            except CrdtkvError as error:
                log.warning("other gateways cannot count the subscriptions of this one: %s", error)
            await asyncio.sleep(_PAUSE_S)
            if not any(counts) and not self._has_changed.is_set():
                return
            with contextlib.suppress(TimeoutError):
                await asyncio.wait_for(self._has_changed.wait(), TTL_S / 3)

    async def _pubsub(self, arguments: Arguments) -> Reply:
        match [arguments[0].upper(), *arguments[1:]]:
            case [b"NUMSUB", *names]:
                counts = await self._counts(False)
                return [part for name in names for part in (name, counts[name])]
            case [b"NUMPAT"]:
                return len(await self._counts(True))
            case [b"CHANNELS", *pattern] if len(pattern) < 2:
                return [*filter(matcher(pattern[0] if pattern else b"*"), await self._counts(False))]
        raise InvalidRequest("PUBSUB supports CHANNELS [pattern], NUMSUB [channel…] and NUMPAT")

    async def _counts(self, is_pattern: bool) -> Counter[bytes]:
        counts = Counter(self._channels.counts(is_pattern))
        async for key, entry in self._values.scan(SUBSCRIPTIONS, consistency=self._keyspace.level("lww")):
            match entry.readable:
                case [[dict(), dict()] as report] if not str(key).startswith(SUBSCRIPTIONS + self._channels.gateway):
                    found = report[is_pattern].items()
                    counts.update({name: count for name, count in found if (type(name), type(count)) == (bytes, int)})
        return counts
