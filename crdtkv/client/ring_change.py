"""Requests a ring change, and waits until all nodes have completed it."""

import asyncio
import time
from collections.abc import Callable, Mapping
from typing import Any

from crdtkv.client.client import Client
from crdtkv.config.model import NodeConfig
from crdtkv.errors import InvalidRequest
from crdtkv.ring.changes import check_lost, requested
from crdtkv.ring.topology import RingNode, Topology

_LOOK_EVERY_S = 0.5
#: How long all nodes may take to follow the first document of a change.
_BEGUN_WITHIN_S = 30.0
#: A change that has shown progress, and then none for this long without being complete, was aborted.
_ABORTED_AFTER_S = 10.0


class Change:
    """A change that is requested: see `ring.changes.requested`."""

    def __init__(
        self, kind: str, name: str = "", weights: Mapping[str, float] | None = None, added: RingNode | None = None
    ) -> None:
        self.kind = kind
        self.name = name
        self.weights = weights or {}
        self.added = added

    async def planned(self, client: Client) -> Topology:
        """Validate the change, and return the topology that begins it."""
        if self.kind in ("lost", "replace"):
            told = await client.status()  # also of a node that the others do not reach
            check_lost((self.name, *self.weights), lambda name: told.get(name) is not None)
        return requested(client.topology, self.kind, self.name, self.weights, self.added)

    async def send(self, client: Client) -> None:
        """Send it to all nodes of a data center."""
        added = self.added
        address, zone, by = ((added.host, added.port), added.zone, added.name) if added else (("", 1), "", "")
        await client.change_ring(self.kind, self.name, self.weights, by, address, zone)

    def is_followed(self, ring: dict[str, float]) -> bool:
        """Return whether this ring, weights by name, is the one after the change."""
        match self.kind:
            case "leave" | "lost":
                return ring.keys().isdisjoint(self.weights)
            case "replace":
                return self.name not in ring and self.added is not None and ring.get(self.added.name, 0) > 0
        return all(abs(ring.get(name, -1) - weight) < 0.001 for name, weight in self.weights.items())


async def completed(
    client: Client, change: Change, wait: float, say: Callable[[str], None], is_quiet: bool = False
) -> bool:
    """Wait until all nodes have completed a change, with progress; return whether they have.

    Raises:
        InvalidRequest: it does not begin, or was aborted.
    """
    began_s = active_s = time.monotonic()
    shown = ""
    while True:
        nodes = [node for node in (await client.status()).values() if node is not None]
        told = progress(nodes)
        if not told and nodes and all(change.is_followed(node["ring"]) for node in nodes):
            say(f"done after {time.monotonic() - began_s:.1f} s")
            return True
        if told or not nodes or any(change.is_followed(node["ring"]) for node in nodes):
            active_s = time.monotonic()
        elif shown and time.monotonic() - active_s >= _ABORTED_AFTER_S:
            raise InvalidRequest("the change was aborted: run the command again to repeat it")
        if told and told != shown:
            if not is_quiet:
                say(told)
            shown = told
        elif not told and not shown and time.monotonic() - began_s > _BEGUN_WITHIN_S:
            raise InvalidRequest("the nodes have not started the change: check that NATS is running, then retry")
        if time.monotonic() - began_s >= wait:
            return False
        await asyncio.sleep(_LOOK_EVERY_S)


def progress(nodes: list[dict[str, Any]]) -> str:
    """Return how far a change of the ring has come, by the status of nodes; "" if none is under way."""
    changing = [node["ring_change"] for node in nodes if node["ring_change"]]
    if changing:
        left = sum(sum(node["comparing"].values()) + node.get("copying", 0) for node in nodes)
        waits = sorted({name for change in changing for name in change["waits_for"]})
        return (
            f"{changing[0]['change']}: {changing[0]['phase']}, waiting for {', '.join(waits) or 'NATS'} ({left:,} "
            "partition comparisons remaining)"
        )
    giving = {node["node"]: node["former_shards"] for node in nodes if node["former_shards"]}
    told = ", ".join(f"{name} {count:,}" for name, count in giving.items())
    return f"partitions left to hand over: {told}" if giving else ""


def ring_node(node: NodeConfig) -> RingNode:
    """Return a node of the configuration as the ring describes it before it joins."""
    return RingNode(node.name, node.host, node.port, node.zone, 0.0)
