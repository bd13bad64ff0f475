"""`PageClient`: the HTTP server of a node as a client of its core, for what the page shows of the whole cluster."""

import asyncio
from collections.abc import Callable
from typing import Any

from crdtkv.errors import error_from_wire
from crdtkv.node.kernel.events import Event, Received
from crdtkv.wire.client_messages import ErrorReply, SurveyRequest
from crdtkv.wire.messages import Message

#: The number of this client; those of links begin with 1.
THE_PAGE = 0
ANSWER_S = 5.0


class PageClient:
    """Makes requests that have one reply; `put` gives the core an event."""

    def __init__(self, put: Callable[[Event], None]) -> None:
        self._put = put
        self._last_id = 0
        self._waiting: dict[int, asyncio.Future[Message]] = {}

    async def survey(self, identity: bytes = b"") -> bytes:
        """Return the status of all nodes of all data centers, or their entries of one key.

        Raises:
            TimeoutError: this node is too busy to find out.
            UnknownBucket, InvalidKey, InvalidRequest: there can be no such key.
        """
        document: bytes = (await self.ask(SurveyRequest(0, identity))).document
        return document

    async def ask(self, request: Any) -> Any:
        """Give a request its id, and return the reply; raise its error, or `TimeoutError` if this node is too busy."""
        self._last_id += 1
        number = self._last_id
        answer = self._waiting[number] = asyncio.get_running_loop().create_future()
        self._put(Received(THE_PAGE, 0, [request._replace(id=number)]))
        try:
            async with asyncio.timeout(ANSWER_S):
                return await answer
        finally:
            del self._waiting[number]

    def answered(self, messages: list[Message]) -> None:
        """Take the answers of the core."""
        for message in messages:
            waiting = self._waiting.get(getattr(message, "id", 0))
            if waiting is None or waiting.done():
                continue
            if isinstance(message, ErrorReply):
                waiting.set_exception(error_from_wire(message.code, message.fields))
            else:
                waiting.set_result(message)
