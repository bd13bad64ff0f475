"""`LocalCluster`: every data center of a configuration as processes on this machine.

There is a nats-server per data center and a `crdtkv node` process per node, all under one directory: `<dc>/` for NATS,
`<node>/` for a node's data and log. That directory belongs to this cluster alone while it runs. With `datacenters` only
some of the configuration run here, beside a cluster in another directory that runs the others.

With `cuttable=True` data centers reach each other through proxies that `cut` breaks, and that delay everything by
`delay_s` in each direction. A node that is `fronted` is reached by all others through a proxy that `cut_off` breaks; it
must be the last one of its data center by name, because of two nodes the first one dials.
"""

import asyncio
import contextlib
import json
import shutil
from collections.abc import Collection, Mapping
from pathlib import Path
from types import TracebackType
from typing import Any
from urllib.parse import urlsplit

from crdtkv.config.loader import dump
from crdtkv.config.model import ClusterConfig, NodeConfig, SecurityConfig
from crdtkv.errors import CrdtkvError, StorageError
from crdtkv.local.directory import check_directory
from crdtkv.local.nats_server import NatsServer
from crdtkv.local.processes import Child, crdtkv_command
from crdtkv.local.proxy import CuttableLink
from crdtkv.runtime import clock
from crdtkv.runtime.extras import require
from crdtkv.security import node_http
from crdtkv.security.nats_users import users_file
from crdtkv.storage.directory_lock import holding
from crdtkv.storage.files import write_whole

READY_TIMEOUT_S = 60.0


class LocalCluster:
    """A running cluster; use it with `async with`."""

    def __init__(
        self,
        config: ClusterConfig,
        directory: Path,
        cuttable: bool = False,
        fronted: str | None = None,
        datacenters: Collection[str] | None = None,
        delay_s: float = 0.0,
    ) -> None:
        require("server")
        self.config = config
        self.datacenters = [dc for dc in config.datacenters if datacenters is None or dc in datacenters]
        self.directory = directory
        self._cuttable = cuttable
        self._delay_s = delay_s
        self._fronted = fronted
        self._front: CuttableLink | None = None
        self.nats: dict[str, NatsServer] = {}
        self.nodes: dict[str, Child] = {}
        #: The nodes that were not in the ring when the cluster started: they wait to join.
        self.outside: list[str] = []
        self._links: dict[tuple[str, str], CuttableLink] = {}
        self._held = contextlib.ExitStack()  # holds the lock of the directory until everything is stopped

    async def __aenter__(self) -> "LocalCluster":
        try:
            await self.start()
        except BaseException:
            await self.stop()
            raise
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        await self.stop()

    async def start(self) -> None:
        """Start everything; returns when every node is ready.

        Raises:
            CrdtkvError: a process does not start; the message gives the reason. If the directory is in use, or belongs
                to another cluster, nothing in it was changed.
        """
        self._held.enter_context(holding(self.directory, f"crdtkv up, cluster {self.config.cluster}"))
        check_directory(self.directory, self.config)
        for dc in self.datacenters:
            certificates = self.config.security.certificates
            users = users_file(Path(certificates), dc) if certificates is not None else None
            self.nats[dc] = NatsServer(dc, self.config.datacenters[dc].nats, self.directory / dc, users)
        await asyncio.gather(*(server.check_port() for server in self.nats.values()))
        try:
            await self._start()
        except OSError as error:
            where = error.filename or self.directory
            raise StorageError(f"{where}: {error.strerror}: choose another --data directory") from None

    async def _start(self) -> None:
        if self._cuttable:
            await self._put_links_between()
        if self._fronted is not None:
            await self._put_front(self._fronted)
        path = self.directory / "datacenters.yaml"
        write_whole(path, dump(self.config))
        for dc in self.datacenters:
            for node in self.config.datacenters[dc].nodes:
                own = self.directory / f"{node.name}.yaml" if node.name == self._fronted else path
                self.nodes[node.name] = self._process_of(node, own)
        await asyncio.gather(*(server.start() for server in self.nats.values()))
        await asyncio.gather(*(self.start_node(name, ready=False) for name in self.nodes if name != self._fronted))
        if self._fronted is not None:
            # The others agree on a topology first, which then contains the proxy's address.
            await asyncio.gather(*(self._answers(name, "/status") for name in self.nodes if name != self._fronted))
            await self.start_node(self._fronted, ready=False)
        await asyncio.gather(*(self._ready_or_outside(name) for name in self.nodes))

    async def _ready_or_outside(self, name: str) -> None:
        """Wait until a node is ready, or waits for an operator: to join the ring, or to add its data center."""
        found = self.config.find_node(name)
        assert found is not None
        others = [node for node in self.config.datacenters[found[0]].nodes if node.name != name]
        ready = asyncio.ensure_future(self.ready(name))
        try:
            while not (await asyncio.wait([ready], timeout=1.0))[0]:
                status = await asyncio.to_thread(_status_of, found[1], self.config.security)
                if self._awaits_addition(status):
                    return
                rings = [await asyncio.to_thread(_ring_of, other, self.config.security) for other in others]
                if any(ring and name not in ring for ring in rings):
                    self.outside.append(name)
                    return
            await ready
        finally:
            ready.cancel()

    def _awaits_addition(self, status: Mapping[str, Any]) -> bool:
        if status.get("datacenter_standing") != "joining":
            return bool(status.get("is_removed") and not status["has_entries"])  # with entries, it cannot be added
        # A data center that does not know this one has no consumer for it.
        elsewhere = set(status["datacenters"]).difference(self.datacenters)
        return bool(status["is_removed"] or (elsewhere and elsewhere <= status["remote_bus_problems"].keys()))

    def _process_of(self, node: NodeConfig, path: Path) -> Child:
        home = self.directory / node.name
        # All as arguments, because they override the environment.
        command = crdtkv_command("node", node.name, "--listen", node.host, "--config", path, "--data", home)
        nodes = sum(len(self.config.datacenters[dc].nodes) for dc in self.datacenters)
        command += ["--nodes-in-cgroup", str(nodes)]
        if self.config.security.certificates is None:
            command.append("--insecure")
        return Child(node.name, command, home / "node.log")

    def add_nodes(self, config: ClusterConfig) -> None:
        """Take a configuration with more nodes. They are not started; once they are, they may join the ring."""
        self.config = config
        path = self.directory / f"{len(config.nodes)}-nodes.yaml"
        write_whole(path, dump(config))
        for node in config.nodes:
            if node.name not in self.nodes:
                self.nodes[node.name] = self._process_of(node, path)

    async def stop(self) -> None:
        """Stop everything; data is kept."""
        with self._held:
            await asyncio.gather(*(child.stop() for child in self.nodes.values()))
            await asyncio.gather(*(server.stop() for server in self.nats.values()))
            await asyncio.gather(*(link.stop() for link in self._links.values()))
            if self._front is not None:
                await self._front.stop()

    async def start_node(self, name: str, ready: bool = True) -> None:
        """Start a node's process, and wait until it is ready.

        Raises:
            CrdtkvError: it does not become ready.
        """
        await self.nodes[name].start()
        if ready:
            await self.ready(name)

    async def ready(self, name: str) -> None:
        """Wait until a node answers on `/readyz`.

        Raises:
            CrdtkvError: its process ended, or it is not ready in time.
        """
        await self._answers(name, "/readyz")

    async def _answers(self, name: str, page: str) -> None:
        found = self.config.find_node(name)
        assert found is not None
        deadline = clock.monotonic_s() + READY_TIMEOUT_S
        child = self.nodes[name]
        while clock.monotonic_s() < deadline:
            if not child.is_running:
                raise CrdtkvError(f"node {name} exited during startup: {child.last_words(1)} (log: {child.log_file})")
            if await asyncio.to_thread(_is_good, found[1], self.config.security, page):
                return
            await asyncio.sleep(0.05)
        raise CrdtkvError(f"node {name} is not ready after {READY_TIMEOUT_S:g} s: {child.last_words(2)}")

    def wipe_node(self, name: str) -> None:
        """Delete a stopped node's data."""
        assert not self.nodes[name].is_running
        shutil.rmtree(self.directory / name / "db", ignore_errors=True)

    def cut_off(self) -> None:
        """Cut the fronted node off from all other nodes of its data center."""
        assert self._front is not None
        self._front.cut()

    def join_again(self) -> None:
        """Let all nodes reach the fronted node again."""
        assert self._front is not None
        self._front.heal()

    @property
    def forwarded_bytes(self) -> int:
        """What has passed between data centers so far, if their links can be cut."""
        return sum(link.forwarded_bytes for link in self._links.values())

    def is_pair(self, one: str, other: str) -> bool:
        """Return whether these are two data centers with links that can be cut."""
        return (one, other) in self._links

    def cut(self, one: str, other: str) -> None:
        """Cut the links between two data centers."""
        for pair in ((one, other), (other, one)):
            self._links[pair].cut()

    def heal(self, one: str, other: str) -> None:
        """Restore the links between two data centers."""
        for pair in ((one, other), (other, one)):
            self._links[pair].heal()

    async def _put_front(self, name: str) -> None:
        """Start a proxy in front of a node: the node's own file has its port, all other files that of the proxy."""
        found = self.config.find_node(name)
        assert found is not None
        write_whole(self.directory / f"{name}.yaml", dump(self.config))
        self._front = CuttableLink(found[1].host, found[1].port)
        await self._front.start()
        fields = self.config.model_dump(mode="json")
        for node in fields["datacenters"][found[0]]["nodes"]:
            if node["name"] == name:
                node["port"] = self._front.port
        self.config = ClusterConfig.model_validate(fields)

    async def _put_links_between(self) -> None:
        """Start a proxy for every data center to every other one's NATS."""
        fields = self.config.model_dump(mode="json")
        for dc, dc_config in self.config.datacenters.items():
            url = urlsplit(dc_config.nats.url)
            for peer in self.config.peers_of(dc):
                link = self._links[peer, dc] = CuttableLink(
                    url.hostname or "127.0.0.1", url.port or 4222, self._delay_s
                )
                await link.start()
                fields["datacenters"][dc]["nats"]["url_from"][peer] = f"nats://127.0.0.1:{link.port}"
        self.config = ClusterConfig.model_validate(fields)


def _ring_of(node: NodeConfig, security: SecurityConfig) -> Mapping[str, float]:
    """Return the weights of the nodes in the ring, as a node that is ready knows it; empty if it is not."""
    return dict(_status_of(node, security).get("ring", {})) if _is_good(node, security, "/readyz") else {}


def _status_of(node: NodeConfig, security: SecurityConfig) -> dict[str, Any]:
    """Return the status of a node; empty if it does not answer."""
    try:
        return dict(json.loads(node_http.get(node, security, "/status", 1)))
    except (ConnectionError, ValueError):
        return {}


def _is_good(node: NodeConfig, security: SecurityConfig, page: str) -> bool:
    try:
        node_http.get(node, security, page, 1)
    except ConnectionError:  # no process, not ready, or another protocol
        return False
    return True
