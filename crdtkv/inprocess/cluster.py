"""`InProcessCluster`: nodes in this process, and their links to each other and to clients."""

import asyncio
import contextlib
import itertools
import math
import os
import secrets
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from crdtkv.client.core.effects import Dial
from crdtkv.client.host import ClientHost
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import CrdtkvError, StorageError
from crdtkv.inprocess import settling
from crdtkv.inprocess.bus import MemoryBus
from crdtkv.inprocess.connection import Connection
from crdtkv.inprocess.disks import Disk, MemoryDisk
from crdtkv.inprocess.driver import Driver
from crdtkv.inprocess.node import Node
from crdtkv.node.kernel.events import BusUp, DatacenterReached, PeerClock, PeerDown, PeerUp
from crdtkv.ring.lives import new_life
from crdtkv.runtime import clock
from crdtkv.runtime.extras import require
from crdtkv.storage.identity import Owner
from crdtkv.wire.codec import Frame

#: A wait for the nodes takes steps that double up to the longest, for at most so long.
FIRST_TICK_S = 0.001
LONGEST_TICK_S = 0.25
PATIENCE_S = 120.0
#: The least time between two restarts of nodes whose steps were cut short.
RESTART_PAUSE_S = 0.25
#: Few partitions make starts and scans cheap. A directory keeps the number that it was created with.
PARTITIONS = 8


def fields_of(datacenters: Iterable[str], nodes: int, buckets: Mapping[str, Any]) -> dict[str, Any]:
    """Return the configuration of a cluster whose nodes are called `eu-1` and so on. Its addresses are not used."""

    def described(name: str) -> dict[str, Any]:
        names = [f"{name}-{number + 1}" for number in range(nodes)]
        return {
            "nats": {"url": f"nats://{name}"},
            "nodes": [{"name": n, "host": n, "port": 1, "http_port": 1} for n in names],
        }

    described_all = {name: described(name) for name in datacenters}
    return {"cluster": "embedded", "partitions": PARTITIONS, "datacenters": described_all, "buckets": buckets}


class InProcessCluster:
    """A running cluster, in memory; one of a single node may be in the directory `path`. Any thread may use it."""

    def __init__(self, config: ClusterConfig, path: Path | None = None) -> None:
        """Start all nodes, and return when they serve.

        Raises:
            StorageError: the directory is in use, unusable or damaged.
            ConfigError: RocksDB is not installed.
        """
        self.config = config
        self.process = os.getpid()
        self.addresses = [(node.host, node.port) for node in config.nodes]
        self.driver = Driver()
        self.nodes: dict[str, Node] = {}
        life = new_life(self.driver.now().wall_ms, secrets.randbits(32), ())  # all begin together, so none asks
        documents = {name: replace(config.first_topology(name), life=life) for name in config.datacenters}
        self.bus = MemoryBus(documents, self.nodes, self.driver)
        self._connections: dict[Connection, None] = {}
        self._numbers = itertools.count(1)
        self._is_closed = False
        self._restarted_s = -math.inf
        try:
            for datacenter, described in config.datacenters.items():
                for name in [node.name for node in described.nodes if not node.spare]:
                    disk = self._disk(Owner(config.cluster, datacenter, name), path)
                    self.nodes[name] = Node(config, datacenter, name, disk, self.driver, self.bus, self._failed)
            self.driver.parts = [self.bus, *self.nodes.values()]
            self.driver.run(self._start, *self.nodes.values())
            if path is None:
                self.settle()
            else:
                self._wait(lambda: settling.unready(self.nodes.values()), time.sleep)
        except BaseException:
            with contextlib.suppress(CrdtkvError):
                self.close()
            raise

    def _disk(self, owner: Owner, path: Path | None) -> Disk:
        if path is None:
            return MemoryDisk(owner)
        require("embedded")
        from crdtkv.inprocess.directory_disk import DirectoryDisk  # noqa: PLC0415 - an extra

        return DirectoryDisk(path, self.config.storage, owner, self.driver)

    def connection(self, host: ClientHost, dial: Dial, datacenter: str) -> Connection:
        """Return the link to a node for a client that is in a data center, the first one if that is ""."""
        datacenter = datacenter or next(iter(self.config.datacenters))
        return Connection(self, host, dial.link, datacenter, self.nodes.get(dial.host))

    def start_node(self, name: str) -> None:
        """Start a node unless it runs, and wait until it serves."""
        self.driver.run(self._start, self.nodes[name])
        self._wait(lambda: settling.unready(self.nodes.values()))

    def stop_node(self, name: str) -> None:
        """Stop a node at once; it keeps its data."""
        self.driver.run(self._stop, self.nodes[name])

    def set_cut(self, one: str, other: str, is_cut: bool) -> None:
        """Cut or restore all links between two data centers, also those of their clients."""

        def change() -> None:
            routes = {(one, other), (other, one)}
            self.bus.cuts = self.bus.cuts | routes if is_cut else self.bus.cuts - routes
            self._relink()

        self.driver.run(change)

    def set_held(self, is_held: bool) -> None:
        """Stop or resume the background replication between data centers."""

        def change() -> None:
            self.bus.is_held = is_held
            self.driver.has_events(self.bus)

        self.driver.run(change)

    def advance(self, seconds: float) -> None:
        """Move the clocks of all nodes forward, and wait until they serve again."""
        self.driver.run(self._advance, seconds)
        self._wait(lambda: settling.unready(self.nodes.values()))

    def settle(self) -> None:
        """Advance the clocks until the running nodes that reach each other have the same data.

        Raises:
            CrdtkvError: they still differ after `PATIENCE_S`, or a node has failed.
        """
        nodes = self.nodes.values()
        self._wait(lambda: itertools.chain(settling.unready(nodes), settling.differences(nodes, self.bus.cuts)))

    def close(self) -> None:
        """Stop all nodes and close their disks; clients lose their links. Raises `StorageError`."""
        if self._is_closed or self.process != os.getpid():
            return
        self._is_closed = True
        for node in self.nodes.values():
            node.disk.linger()
        self.driver.run(self._stop, *self.nodes.values())
        self.driver.close()
        for node in self.nodes.values():
            node.disk.close(is_sound=node.failure is None)

    def _wait(self, obstacles: Callable[[], Iterator[str]], sleep: Callable[[float], None] | None = None) -> None:
        """Let time pass until nothing is in the way: by advancing the clocks, unless there is a way to `sleep`."""
        tick_s, waited_s = FIRST_TICK_S, 0.0
        while (obstacle := self.driver.run(lambda: next(obstacles(), None))) is not None:
            if waited_s > PATIENCE_S:
                raise CrdtkvError(f"the cluster has not settled after {PATIENCE_S:g} s of its time: {obstacle}")
            if sleep is None:
                self.driver.run(self._advance, tick_s)
            else:
                sleep(tick_s)
            tick_s, waited_s = min(2 * tick_s, LONGEST_TICK_S), waited_s + tick_s
        for node in self.nodes.values():
            if node.failure is not None:
                raise CrdtkvError(f"{node.name} has stopped: {node.failure}")

    async def _restart(self, node: Node) -> None:
        await asyncio.sleep(self._restarted_s + RESTART_PAUSE_S - clock.monotonic_s())
        self._restarted_s = clock.monotonic_s()
        try:
            await node.disk.recover()
            self.driver.run(self._start, node)
        except StorageError as error:
            self.driver.run(node.fail, error)

    # Under the driver's lock:

    def _failed(self, node: Node) -> None:
        if node.failure is None:
            self.driver.spawn(self._restart(node))
        self._relink()

    def attach(self, connection: Connection) -> None:
        """Keep the link of a client open whenever it can be."""
        self._connections[connection] = None
        self._relink_client(connection)

    def detach(self, connection: Connection) -> None:
        """Close the link of a client for good."""
        self._connections.pop(connection, None)
        connection.cut()

    def _start(self, *nodes: Node) -> None:
        for node in nodes:
            if node.core is None and not self._is_closed:
                node.start()
                node.put(BusUp())
        self._relink()

    def _stop(self, *nodes: Node) -> None:
        for node in nodes:
            node.stop()
        self._relink()

    def _advance(self, seconds: float) -> None:
        self.driver.advance(seconds)
        for connection in self._connections:
            connection.deliver(Frame(0, [], 0))

    def _relink(self) -> None:
        """Open the links between running nodes and clients that reach each other, and break all others."""
        for node in self.nodes.values():
            if node.core is None:
                self.bus.take_back(node)
            for peer in self.config.peers_of(node.datacenter):
                node.put(DatacenterReached(peer, (node.datacenter, peer) not in self.bus.cuts))
            for other in self.nodes.values():
                if other is not node and other.datacenter == node.datacenter:
                    _relink_node(node, other)
        for connection in self._connections:
            self._relink_client(connection)
        self.driver.has_events(self.bus)

    def _relink_client(self, connection: Connection) -> None:
        node = connection.node
        if node is None or not (node.core or node.refusal) or (connection.datacenter, node.datacenter) in self.bus.cuts:
            connection.cut()
        else:
            connection.open(next(self._numbers), self.config.cluster)


def _relink_node(node: Node, other: Node) -> None:
    if node.core is None or other.core is None:
        if node.links.pop(other.name, None) is not None:
            node.put(PeerDown(other.name))
    elif other.name not in node.links:
        node.links[other.name] = partial(other.received, node.name)
        node.put(PeerUp(other.name))
        node.put(PeerClock(other.name, 0.0))
