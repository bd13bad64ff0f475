"""Connections to single data centers, and the status of all nodes."""

import asyncio
import contextlib
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, TypeVar

from crdtkv.admin.findings import Statuses
from crdtkv.admin.node_status import NodeStatus, parsed
from crdtkv.client.admin import Documents
from crdtkv.client.client import Client
from crdtkv.client.connecting import Connecting, as_tool, connect
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.errors import InvalidRequest, NoNodeReachable

T = TypeVar("T")

LOOK_EVERY_S = 0.5
#: How long all nodes of a data center may take to follow a change of its topology document.
FOLLOWED_WITHIN_S = 60.0
_CONNECT_S = 2.0


def connect_to(config: ClusterConfig, datacenter: str | None, **options: Any) -> Connecting:
    """Return the connection to one data center (the first by default), with options of `connect`.

    Raises:
        InvalidRequest: there is no data center of that name.
    """
    narrowed = only(config, datacenter)
    (name,) = narrowed.datacenters
    return as_tool(connect(narrowed, datacenter=name, failover=False, **options))


@contextlib.asynccontextmanager
async def connected(
    config: ClusterConfig, datacenters: Iterable[str], wait_s: float = 0.0
) -> AsyncIterator[dict[str, Client]]:
    """Yield a client for each of these data centers that answers within about `wait_s`.

    Raises:
        NoNodeReachable: none does.
    """
    until_s, failures = time.monotonic() + wait_s, []
    async with contextlib.AsyncExitStack() as links:

        async def reach(name: str) -> Client | None:
            while True:
                try:
                    return await links.enter_async_context(connect_to(config, name))
                except NoNodeReachable as error:
                    if time.monotonic() >= until_s:
                        failures.append(error)
                        return None
                await asyncio.sleep(LOOK_EVERY_S)

        clients = {name: client for name, client in (await in_each(datacenters, reach)).items() if client is not None}
        if not clients:
            raise failures[0]
        yield clients


async def in_each(datacenters: Iterable[str], ask: Callable[[str], Awaitable[T]]) -> dict[str, T]:
    """Call `ask` with the name of each data center, all at once; return the results by that name."""
    names = list(datacenters)
    return dict(zip(names, await asyncio.gather(*map(ask, names)), strict=True))


async def ask_everybody(config: ClusterConfig) -> Statuses:
    """Return the status of every node of every data center, None for a node that does not answer."""
    return {dc: parsed(nodes) for dc, nodes in (await status_documents(config)).items()}


async def status_documents(config: ClusterConfig) -> dict[str, Documents]:
    """Return the statuses of `ask_everybody` as the nodes have sent them."""

    async def ask(dc: str) -> Documents:
        try:
            async with connect_to(config, dc, timeout=_CONNECT_S) as client:
                return await client.status()
        except NoNodeReachable:
            return {node.name: None for node in config.datacenters[dc].nodes}

    return await in_each(config.datacenters, ask)


def check_configured(config: ClusterConfig, nodes: Iterable[NodeStatus]) -> None:
    """Check that a configuration names all data centers that nodes know, by their status.

    Raises:
        InvalidRequest: it does not.
    """
    missing = {datacenter for node in nodes for datacenter in node.datacenters}.difference(config.datacenters)
    if missing:
        raise InvalidRequest(f"the configuration must list every data center; missing: {', '.join(sorted(missing))}")


def when_followed(
    ask: Callable[[], Statuses], is_done: Callable[[Statuses], bool], within_s: float = FOLLOWED_WITHIN_S
) -> None:
    """Ask all nodes until they follow a change of topology documents.

    Raises:
        NoNodeReachable: they do not, in time.
    """
    until_s = time.monotonic() + within_s
    while not is_done(ask()):
        if time.monotonic() >= until_s:
            raise NoNodeReachable("the nodes have not applied the change: check that NATS is running, then retry")
        time.sleep(LOOK_EVERY_S)
