"""A client for one verb: chooses the data center and the level, and closes the client at the end."""

import asyncio
import os
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import TypeVar

from crdtkv.cli.client_url import discovered, url_in
from crdtkv.client.client import Client
from crdtkv.client.connecting import Connecting, as_tool, connect, embedded
from crdtkv.client.targets import embedded_in
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.operations.survey import connect_to
from crdtkv.quorum.level import level_named
from crdtkv.storage import identity

__all__ = ["connect_to", "with_client"]

T = TypeVar("T")


def is_embedded(config: Path) -> bool:
    """Return whether `--config` names an embedded store, by its data directory or its URL."""
    return os.path.exists(config / identity.FILE_NAME) or embedded_in((url_in(config),)) is not None


def cluster_of(config: Path) -> ClusterConfig:
    """Return the cluster that `--config` names, for a verb that only connects to its nodes."""
    url = url_in(config)
    return load(config) if url is None else asyncio.run(discovered(url))


def with_client(
    config: Path, datacenter: str | None, level: str | None, timeout: float, act: Callable[[Client], Awaitable[T]]
) -> T:
    """Connect to one data center of a cluster, or open an embedded store, and run `act` with the client."""
    connecting = connection_to(config, datacenter, level, timeout)

    async def run() -> T:
        async with connecting as client:
            return await act(client)

    return asyncio.run(run())


def connection_to(config: Path, datacenter: str | None, level: str | None, timeout: float) -> Connecting:
    """Return the connection that `with_client` opens. Call it outside an event loop."""
    consistency = level_named(level) if level is not None else None
    if (url := url_in(config)) is not None:
        # Without failover, a client uses only the addresses that it is given.
        nodes = [] if datacenter is None or is_embedded(config) else [only(cluster_of(config), datacenter)]
        connecting = connect(
            nodes, url, datacenter=datacenter, consistency=consistency, timeout=timeout, failover=False
        )
    elif is_embedded(config):
        connecting = embedded(config, consistency=consistency, timeout=timeout)
    else:
        connecting = connect_to(load(config), datacenter, consistency=consistency, timeout=timeout)
    return as_tool(connecting)
