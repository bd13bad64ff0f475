"""Connections to single data centers, and the status of all nodes.

Only NATS has to connect the data centers. One is *distant* if this machine reaches none of its nodes, but they answer
a node of another data center. A command can read their status that way, and cannot change anything there.
"""

import asyncio
import contextlib
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from typing import Any, TypeVar

from crdtkv.admin.findings import Statuses, answering
from crdtkv.admin.node_status import NodeStatus, parsed
from crdtkv.client.admin import Documents
from crdtkv.client.client import Client
from crdtkv.client.connecting import Connecting, as_tool, connect
from crdtkv.client.core.asking import AskEach
from crdtkv.client.internal import executor_of
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.errors import InvalidRequest, NoNodeReachable, ProtocolError
from crdtkv.wire.client_messages import SurveyRequest

T = TypeVar("T")

LOOK_EVERY_S = 0.5
#: How long all nodes of a data center may take to follow a change of its topology document.
FOLLOWED_WITHIN_S = 60.0
_CONNECT_S = 2.0
_SURVEY_S = 5.0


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
    """Return the statuses of `ask_everybody` as the nodes have sent them; distant ones also have `relayed_by`."""
    clients: dict[str, Client] = {}
    async with contextlib.AsyncExitStack() as links:

        async def ask(dc: str) -> Documents:
            try:
                clients[dc] = await links.enter_async_context(connect_to(config, dc, timeout=_CONNECT_S))
                return await clients[dc].status()
            except NoNodeReachable:
                return {node.name: None for node in config.datacenters[dc].nodes}

        documents = await in_each(config.datacenters, ask)

        async def ask_through_nats(dc: str) -> Documents:
            relays = [(one, name) for one in documents for name, node in documents[one].items() if _hears(node, dc)]
            if any(documents[dc].values()) or not relays:
                return documents[dc]
            datacenter, relay = relays[0]
            return await _relayed(clients[datacenter], relay, dc) or documents[dc]

        return await in_each(config.datacenters, ask_through_nats)


def _hears(node: dict[str, Any] | None, datacenter: str) -> bool:
    """Return whether a node has the two NATS connections for a question to another data center, and for its answer."""
    if node is None or not node.get("bus_up"):
        return False
    return datacenter in node.get("lag", ()) and datacenter not in node.get("unreached_datacenters", ())


async def _relayed(client: Client, relay: str, datacenter: str) -> Documents:
    """Return the statuses in another data center, as one node gets them; nothing if no node there answers it."""
    answers = await executor_of(client).host.run(AskEach(lambda number: SurveyRequest(number, b""), _SURVEY_S, relay))
    texts = json.loads(answers[relay].document)["datacenters"].get(datacenter, {}) if answers else {}
    try:
        documents = {name: text and {**json.loads(text), "relayed_by": relay} for name, text in texts.items()}
    except (ValueError, TypeError, RecursionError):
        raise ProtocolError(f"{relay} has received something else than a status from {datacenter}") from None
    return documents if any(documents.values()) else {}


def distant_in(statuses: Statuses) -> Statuses:
    """Return the statuses of the distant data centers."""
    return {dc: statuses[dc] for dc, _, node in answering(statuses) if node.relayed_by}


def may_be_lost(statuses: Statuses, datacenter: str) -> bool:
    """Return whether other nodes answer, and reach nothing of a data center. Only then may a message name `--lost`."""
    nodes = [node for _, _, node in answering(statuses)]
    is_reached = any(
        node.datacenter == datacenter or (datacenter in node.lag and datacenter not in node.unreached_datacenters)
        for node in nodes
    )
    return bool(nodes) and not is_reached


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
