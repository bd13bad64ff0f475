"""`TimedNodes`: node cores on RocksDB in one thread, with a clock that stands still while a backlog is built.

While it runs, the clock advances by the real duration of every step and fsync, and skips the pauses between them. So a
time includes both the pacing of a process and its cost. Several nodes take turns, as if they shared one core.
"""

import time
from collections.abc import Callable, Iterable
from dataclasses import replace
from itertools import islice
from pathlib import Path
from random import Random

from crdtkv.node.assembly import NodeSettings
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.effects import Proposal
from crdtkv.node.kernel.events import Peer, PeerUp, Received, TopologyChanged
from crdtkv.ring.topology import Topology
from crdtkv.storage.rocks import RocksStore
from crdtkv.version import CLUSTER_VERSION
from crdtkv.wire.client_messages import ErrorReply, MutateRequest
from crdtkv.wire.messages import Message
from crdtkv.wire.outgoing import packed
from tests.scripted_host import ScriptedHost, enrolled, received
from tests.unit.node.several_nodes import CLIENT, default_config

FIRST = "eu-1"
#: The longest pause between two steps. Some work has no timer, because a node with traffic needs none.
TICK_S = 0.01


class TimedNodes(ScriptedHost):
    """One data center whose `FIRST` node takes all requests; a context manager."""

    def __init__(self, directory: Path, nodes: int = 1, version: int = CLUSTER_VERSION, **settings: object) -> None:
        self.config = default_config(nodes, ("eu",), **settings)
        super().__init__({node.name: RocksStore(directory / node.name) for node in self.config.nodes})
        self.topology = replace(enrolled(self.config.first_topology("eu"), lambda _: 1), cluster_version=version)
        self.start()
        self.run(3)

    def __enter__(self) -> "TimedNodes":
        return self

    def __exit__(self, *_: object) -> None:
        for store in self.stores.values():
            store.close()

    @property
    def core(self) -> NodeCore:
        """The core of the first node."""
        return self.cores[FIRST]

    @property
    def store(self) -> RocksStore:
        """Its store."""
        return self.stores[FIRST]

    def start(self) -> None:
        """Start or restart all nodes."""
        for name in self.stores:
            self.boot(NodeSettings(self.config, "eu", name, self.topology, 1), Random(name))
            self.arrive(name, *[PeerUp(other) for other in self.stores if other != name])

    def follow(self, topology: Topology) -> None:
        """Give all nodes a new topology document in their next step."""
        self.topology = topology
        for name in self.cores:
            self.arrive(name, TopologyChanged(topology))

    def ask(self, *requests: Message) -> None:
        """Send requests in one frame; an error ends the benchmark."""
        self.step(FIRST, Received(CLIENT, 0, [*requests]))
        self.flow()

    def write(self, keys: Iterable[bytes], operation: str, arguments: Callable[[], list], ttl_ms: int = 0) -> None:
        """Make the same operation on some keys; no time passes."""
        requests = (
            MutateRequest(number, key, operation, arguments(), None, 0, "LOCAL_QUORUM", 5000, ttl_ms or None)
            for number, key in enumerate(keys, 1)
        )
        while batch := [*islice(requests, 50)]:
            self.ask(*batch)

    def run(self, seconds: float) -> None:
        """Run for some time."""
        until_s = self.now_s + seconds
        while self.now_s < until_s:
            self._tick()

    def seconds_until(self, is_done: Callable[[], object], limit_s: float) -> float:
        """Run until something holds, and return the time that took."""
        began_s = self.now_s
        while not is_done():
            if self.now_s > began_s + limit_s:
                raise SystemExit(f"not done after {limit_s:g} s: {self.core.status()['backlogs']}")
            self._tick()
        return self.now_s - began_s

    def _tick(self) -> None:
        timers = self.timers()
        self.now_s = max(self.now_s, min(self.now_s + TICK_S, *timers.values()))
        began_s = time.perf_counter()
        for name, at_s in timers.items():
            if name == FIRST or at_s <= self.now_s:
                self.arrive(name)
        self.flow()
        self.now_s += time.perf_counter() - began_s

    def _send(self, name: str, peer: Peer, messages: list[Message]) -> None:
        if isinstance(peer, str):
            self.arrive(peer, *received(name, b"".join(packed(self.cores[name].topology.epoch, messages).frames)))
        elif errors := [message for message in messages if isinstance(message, ErrorReply)]:
            raise SystemExit(f"a request failed: {errors[0]}")

    def _propose(self, name: str, proposal: Proposal) -> None:
        if proposal.known == self.topology:
            self.follow(proposal.wanted)
