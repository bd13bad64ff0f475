"""`Pulling`: keeps a request for messages waiting at a pull consumer, however far away its server is.

A request for one message after the other would cost a round trip each; nats-py's `fetch` of several returns when all
have come, or its time has passed. Here the server always has a request for up to `BATCH` messages, and sends each as
soon as it is stored. When half of them have come, the next request follows.

Source: the pull consumers of JetStream (NATS architecture decision record 37): the end of a request is a message with a
status, which says how many messages are missing.
"""

import asyncio
import contextlib
import json
import re
from collections.abc import Callable

from nats.aio.client import Client
from nats.aio.msg import Msg

BATCH = 64
#: How long the server keeps a request; it answers then, so that a lost one is noticed.
EXPIRES_S = 10.0
LOST_AFTER_S = EXPIRES_S + 5.0
LOOK_EVERY_S = 1.0
#: The statuses that end a request in the ordinary course: its time is over, or so many bytes have come.
_TIME_IS_OVER, _ENDED = "408", "409"
_NO_RESPONDERS = "503"
#: Descriptions of status 409 after which the same request would fail again.
_REFUSED = re.compile("deleted|exceeded max|push based", re.IGNORECASE)
_BATCH_LIMIT = re.compile(r"Exceeded MaxRequestBatch of (\d+)")


class Pulling:
    """The requests to one consumer; `take` gets the messages, and `has_room` says whether more may come."""

    def __init__(
        self, client: Client, stream: str, consumer: str, bytes_max: int, take: Callable[[Msg], None],
        has_room: Callable[[], bool],
    ) -> None:  # fmt: skip
        """Prepare; a request ends before more than `bytes_max` have come, which must be enough for any message."""
        self._client = client
        self._subject = f"$JS.API.CONSUMER.MSG.NEXT.{stream}.{consumer}"
        self._bytes_max = bytes_max
        self._take = take
        self._has_room = has_room
        self._wake = asyncio.Event()
        self._wanted = 0
        self._heard_at_s = 0.0
        self._consumer = consumer
        self._batch = BATCH
        self._refusal = ""

    def look(self) -> None:
        """Check at once whether there is room for more."""
        self._wake.set()

    async def run(self) -> str:
        """Pull until the server refuses a request, and return its reason."""
        loop, inbox = asyncio.get_running_loop(), self._client.new_inbox()
        subscription = await self._client.subscribe(inbox, cb=self._heard)
        self._wanted, self._refusal = 0, ""
        try:
            while not self._refusal:
                self._wake.clear()
                if loop.time() > self._heard_at_s + LOST_AFTER_S:
                    self._heard_at_s, self._wanted = loop.time(), 0
                if self._wanted <= self._batch // 2 and self._has_room():
                    await self._request(self._batch - self._wanted, inbox)
                with contextlib.suppress(TimeoutError):
                    async with asyncio.timeout(LOOK_EVERY_S):
                        await self._wake.wait()
        finally:
            if not self._client.is_closed:
                await subscription.unsubscribe()
        return self._refusal

    async def _request(self, count: int, inbox: str) -> None:
        self._wanted += count
        request = {"batch": count, "expires": int(EXPIRES_S * 1e9), "max_bytes": self._bytes_max}
        await self._client.publish(self._subject, json.dumps(request).encode(), reply=inbox)

    async def _heard(self, message: Msg) -> None:
        self._heard_at_s = asyncio.get_running_loop().time()
        headers = message.headers or {}
        status, description = headers.get("Status"), headers.get("Description", "")
        if status is None:
            self._wanted = max(0, self._wanted - 1)
            self._take(message)
        elif limit := _BATCH_LIMIT.match(description):
            self._batch, self._wanted = int(limit[1]), 0
        elif status in (_TIME_IS_OVER, _ENDED) and not _REFUSED.search(description):
            # An end that does not say how many are missing ends all that is known of.
            self._wanted = max(0, self._wanted - int(headers.get("Nats-Pending-Messages", self._wanted)))
        else:
            reason = (
                "does not exist or has no leader" if status == _NO_RESPONDERS else f"replied {status} {description}"
            )
            self._refusal = f"consumer {self._consumer} {reason}"
        if self._wanted <= self._batch // 2 or self._refusal:
            self._wake.set()
