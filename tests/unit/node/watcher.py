"""A client that watches a `OneNode`."""

from typing import Any

from crdtkv.node.kernel.events import Received
from crdtkv.ring.partition_set import mask_of, to_bits
from crdtkv.wire.client_messages import ErrorReply, WatchReply, WatchRequest
from tests.unit.node.one_node import CLIENT, OneNode

REGISTERS = b"default\0register\0"


class Watcher:
    """A client that watches one node, with one poll at a time, and records the changes."""

    def __init__(self, node: OneNode, *prefixes: bytes, limit: int = 1000, client: int = CLIENT) -> None:
        self.node = node
        self.client = client
        self.prefixes: list[object] = list(prefixes) or [REGISTERS]
        self.limit = limit
        self.cursor = b""
        self.position: int | None = None
        self.told: list[tuple[bytes, bytes | None]] = []
        self._number = 0

    def ask(self, wait_ms: int = 0, **fields: Any) -> list[WatchReply]:
        """Poll; return the answers that come at once."""
        self._number += 1
        ring = self.node.core.parts.kernel.cluster.ring
        partitions = to_bits(mask_of(range(ring.partitions)), ring.partitions)
        request = WatchRequest(self._number, self.prefixes, partitions, self.cursor, self.limit, wait_ms)
        return self.take(self.node.step(Received(self.client, 1, [request._replace(**fields)])))

    def take(self, sent: dict[Any, list[Any]]) -> list[WatchReply]:
        """Take in what the node sent."""
        replies = [message for message in sent.get(self.client, []) if isinstance(message, WatchReply)]
        for reply in replies:
            rows: list[Any] = reply.rows
            self.told += [(key, entry) for key, entry in rows]
            self.cursor, self.position = reply.cursor, reply.position
        return replies

    def catch_up(self) -> list[bytes]:
        """Poll until nothing is left to tell; return the keys told meanwhile, in order."""
        before = len(self.told)
        for _ in range(10_000):
            (reply,) = self.ask()
            if reply.position == reply.head:
                return [key for key, _ in self.told[before:]]
        raise AssertionError("it never ends")

    def refusal(self, **fields: Any) -> str:
        self._number += 1
        request = WatchRequest(self._number, self.prefixes, to_bits((1 << 64) - 1, 64), self.cursor, self.limit, 0)
        (reply,) = self.node.ask(request._replace(**fields))[CLIENT]
        assert isinstance(reply, ErrorReply)
        assert reply.id == request._replace(**fields).id
        return reply.code
