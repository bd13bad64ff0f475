"""A ring that takes conditional writes, whose proposer a test can interrupt."""

from collections.abc import Callable
from random import Random
from typing import Any

from crdtkv.crdt.entry import Entry
from crdtkv.node.kernel.events import Received
from crdtkv.wire.conditional_messages import (
    RETRY_WITHIN_MS,
    Accept,
    Commit,
    ConditionalReply,
    ConditionalRequest,
    writes_in,
)
from crdtkv.wire.messages import Message
from tests.unit.node.several_nodes import CLIENT, KEY, Ring

Loses = Callable[[str, str, Message], bool]


class Paxos(Ring):
    """A ring whose first three home replicas are `a`, `b` and `c`."""

    def __init__(self, nodes: int = 3, **sections: Any) -> None:
        super().__init__(nodes, **sections)
        self.a, self.b, self.c = (self.homes * 3)[:3]
        self._random = Random(1)

    def request(self, operation: str, value: bytes | None = None, on: Any = None, **fields: Any) -> ConditionalRequest:
        """Return a request that expects the entry of the reply `on`, or no value."""
        self._requests += 1
        expected = writes_in(Entry.from_bytes(on.entry).state) if on is not None and on.entry else []
        begin_by_ms = int(self.now_s * 1000) + RETRY_WITHIN_MS
        operation_id = self._random.randbytes(16)
        request = ConditionalRequest(
            self._requests, KEY, operation, value, expected, 0, 900, None, False, operation_id, 1, begin_by_ms
        )
        return request._replace(**fields)

    def send(self, request: ConditionalRequest, at: str | None = None) -> Any:
        """Return the answer, None if there is none yet."""
        self.answers.clear()
        self.handle(at or self.a, Received(CLIENT, 0, [request]))
        return self.answer_to(request)

    def wait_for(self, request: ConditionalRequest, at: str | None = None) -> Any:
        answer = self.send(request, at)
        for _ in range(12):
            if answer is None:
                self.run(0.25)
                answer = self.answer_to(request)
        return answer

    def answer_to(self, request: ConditionalRequest) -> Any:
        return next((answer for answer in self.answers if answer[0] == request.id), None)

    def rows_in(self, bounds: tuple[bytes, bytes]) -> list[str]:
        """Return a node's name for each of its rows in a range."""
        return [name for name in self.names for _ in self.stores[name].scan(*bounds, 100)]

    def interrupt(self, request: ConditionalRequest, loses: Loses) -> None:
        """Let `a` begin a request, and die."""
        self.loses = loses
        assert self.send(request) is None
        self.stop(self.a)
        self.loses = lambda *_: False

    def decide_unnoticed(self, request: ConditionalRequest) -> None:
        """Let `a` decide a request with the vote of `b`, and die before `b` learns that, or `c` of the proposal."""
        self.interrupt(request, lambda _, to, one: type(one) is Commit or (type(one) is Accept and to == self.c))
        assert self.holders() == [self.a]


def value_in(reply: Any) -> bytes | None:
    assert isinstance(reply, ConditionalReply), reply
    versions = Entry.from_bytes(reply.entry).state.versions if reply.entry else ()  # type: ignore[attr-defined]
    assert len(versions) <= 1
    return versions[0].value if versions else None
