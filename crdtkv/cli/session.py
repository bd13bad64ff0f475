"""A client for one verb: chooses the data center and the level, and closes the client at the end."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from pathlib import Path
from typing import Any, TypeVar

from crdtkv.client.client import Client
from crdtkv.client.connecting import Connecting, connect
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.quorum.level import level_named

T = TypeVar("T")


def with_client(
    config: Path, datacenter: str | None, level: str | None, timeout: float, act: Callable[[Client], Awaitable[T]]
) -> T:
    """Connect to one data center of a configuration, and run `act` with the client."""
    consistency = level_named(level) if level is not None else None
    connecting = connect_to(load(config), datacenter, consistency=consistency, timeout=timeout)

    async def run() -> T:
        async with connecting as client:
            return await act(client)

    return asyncio.run(run())


def connect_to(config: ClusterConfig, datacenter: str | None, **options: Any) -> Connecting:
    """Return the connection to one data center (the first by default), with options of `connect`.

    Raises:
        InvalidRequest: there is no data center of that name.
    """
    narrowed = only(config, datacenter)
    (name,) = narrowed.datacenters
    return connect(narrowed, datacenter=name, failover=False, **options)


async def in_each(datacenters: Iterable[str], ask: Callable[[str], Awaitable[T]]) -> dict[str, T]:
    """Call `ask` with the name of each data center, all at once; return the results by that name."""
    names = list(datacenters)
    return dict(zip(names, await asyncio.gather(*map(ask, names)), strict=True))
