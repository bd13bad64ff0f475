"""Three processes with only the messages and fsyncs of a put (`bare_node`): a lower bound for what a put can cost.

They are processes as the nodes of crdtkv are, with the same event loop, and a client that batches as its client does.
"""

import asyncio
import itertools
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import ClassVar

from crdtkv.loadgen.workloads import READ, READ_MODIFY_WRITE, SCAN
from crdtkv.local.ports import free_ports
from peers.bare_node import NUMBER, PUT, Connection, connect, message
from peers.system import CarryOut, System, Verbs, children, listening

NODES = 3


class Bare(System):
    """Three nodes that store nothing which could be read."""

    name = "messages and fsyncs only"
    lacks: ClassVar = dict.fromkeys(("get", READ, SCAN, READ_MODIFY_WRITE), "what it gets cannot be read")

    def __init__(self) -> None:
        self._ports: list[int] = []

    @property
    def failures(self) -> tuple[type[Exception], ...]:
        """The exceptions by which an operation fails: none."""
        return ()

    def require(self) -> None:
        """Need nothing."""

    @asynccontextmanager
    async def running(self, directory: Path) -> AsyncIterator[list[int]]:
        """Start the nodes."""
        self._ports = free_ports(NODES)
        program = Path(__file__).with_name("bare_node.py")
        commands = []
        for port in self._ports:
            others = [str(other) for other in self._ports if other != port]
            command: list[str | Path] = [sys.executable, program, str(port), directory / f"{port}.data", *others]
            commands.append((f"bare-{port}", command))
        async with children(commands, directory) as nodes:
            for child, port in zip(nodes, self._ports, strict=True):
                await listening(child, "127.0.0.1", port)
            yield [child.pid for child in nodes]

    @asynccontextmanager
    async def client(self, workers: int, variant: str, values: list[bytes]) -> AsyncIterator[CarryOut]:
        """Connect to all nodes."""
        verbs = _Verbs(values)
        verbs.nodes = [await connect(port, verbs.answered) for port in self._ports]
        try:
            yield verbs
        finally:
            for node in verbs.nodes:
                node.transport.close()


class _Verbs(Verbs):
    """Takes the nodes in turns; the puts for a node that begin in one turn of the event loop share a message."""

    def __init__(self, values: list[bytes]) -> None:
        super().__init__(values)
        self.nodes: list[Connection] = []
        self._count = itertools.count()
        #: The puts that begin now, by node, and those without an answer, by the number of their message.
        self._unsent: dict[int, list[tuple[bytes, asyncio.Future[None]]]] = {}
        self._sent: dict[bytes, list[tuple[bytes, asyncio.Future[None]]]] = {}

    async def put(self, key: str, value: bytes) -> None:
        """Write a value durably."""
        loop, node = asyncio.get_running_loop(), next(self._count) % len(self.nodes)
        if node not in self._unsent:
            self._unsent[node] = []
            loop.call_soon(self._send, node)
        answer: asyncio.Future[None] = loop.create_future()
        self._unsent[node].append((value, answer))
        await answer

    async def get(self, key: str) -> None:
        """Return nothing."""

    def answered(self, _: Connection, payload: bytes) -> None:
        """End the puts of a message."""
        for _value, answer in self._sent.pop(payload[NUMBER]):
            if not answer.done():
                answer.set_result(None)

    def _send(self, node: int) -> None:
        puts, number = self._unsent.pop(node), next(self._count).to_bytes(8, "big")
        self._sent[number] = puts
        self.nodes[node].transport.write(message(PUT, number, b"".join([value for value, _ in puts])))
