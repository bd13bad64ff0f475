"""`LocalMachines`: starts and stops the nodes of a local cluster that join and leave; `with_nodes` configures them."""

import asyncio
import contextlib
from collections.abc import Iterator
from typing import Any
from urllib.parse import urlsplit

from pydantic import ValidationError

from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import is_in_use

#: How long the process of a node that has left may take to end by itself.
ENDS_WITHIN_S = 10.0


class LocalMachines:
    """The processes of a local cluster, as an autoscaler uses them."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster

    async def start(self, node: str) -> None:
        """Start a node that is about to join; it is ready when it has joined."""
        if not self._cluster.nodes[node].is_running:
            await self._cluster.start_node(node, ready=False)

    async def stop(self, node: str) -> None:
        """Wait until a node that has left ends, or stop it."""
        child = self._cluster.nodes[node]
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ENDS_WITHIN_S):
                await child.wait()
        await child.stop()


def with_nodes(config: ClusterConfig, least: int) -> ClusterConfig:
    """Return a configuration with at least so many nodes in each data center.

    An added node is like one of the configured ones, with the next name, and the next ports that neither the
    configuration nor another program uses.

    Raises:
        ConfigError: a name is taken, or there are no more ports.
    """
    fields = config.model_dump(mode="json")
    used = set(_ports(fields))
    for name, datacenter in fields["datacenters"].items():
        nodes: list[dict[str, Any]] = datacenter["nodes"]
        configured = len(nodes)
        for number in range(configured, least):
            added = {**nodes[number % configured], "name": f"{name}-{number + 1}"}
            for field in ("port", "http_port"):
                added[field] = _next_port(added["host"], max(node[field] for node in nodes), used)
                used.add(added[field])
            nodes.append(added)
    try:
        return ClusterConfig.model_validate(fields)
    except ValidationError:
        raise ConfigError(f"cannot add nodes automatically: configure {least} nodes for each data center") from None


def _next_port(host: str, after: int, used: set[int]) -> int:
    for port in range(after + 1, 1 << 16):
        if port not in used and not is_in_use(host, port):
            return port
    raise ConfigError(f"{host}: there is no free port above {after} for another node: configure lower ports")


def _ports(fields: dict[str, Any]) -> Iterator[int]:
    """Yield all ports of a configuration."""
    for datacenter in fields["datacenters"].values():
        for url in (datacenter["nats"]["url"], datacenter["nats"]["monitor_url"]):
            if url and (port := urlsplit(url).port):
                yield port
        for node in datacenter["nodes"]:
            yield from (node["port"], node["http_port"])
