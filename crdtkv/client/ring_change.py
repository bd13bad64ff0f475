"""Requests a ring change, and waits until all nodes have completed it."""

import asyncio
import math
import re
import time
from collections.abc import Awaitable, Callable, Mapping
from typing import Any

from crdtkv.client.client import Client
from crdtkv.config.model import NodeConfig
from crdtkv.errors import InvalidRequest
from crdtkv.ring.changes import check_lost, requested
from crdtkv.ring.topology import RingNode, Topology

_LOOK_EVERY_S = 0.5
#: How long all nodes may take to follow the first document of a change.
_BEGUN_WITHIN_S = 30.0
#: A change that has begun, and then is in no node's topology for this long, was aborted.
_ABORTED_AFTER_S = 10.0
#: A data center that is behind by this much holds up the cleanup after a change.
_BEHIND_S = 10.0
_ABORTED = "the change was aborted: run the command again to repeat it"
_NOT_BEGUN = "the nodes have not started the change: check that NATS is running, then retry"
_MOVED = ("entries_copied", "entries_filled", "merkle_repaired", "entries_released")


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

    def is_known_to(self, node: dict[str, Any]) -> bool:
        """Return whether a node's topology has this change, under way or complete."""
        names = {self.name, *self.weights} - {""}
        if node["ring_change"] and names.intersection(re.findall(r"[\w.-]+", node["ring_change"]["change"])):
            return True
        without_share = [name for name, weight in node["ring"].items() if not weight]  # all that 0.5.0 tells
        is_draining = self.kind == "leave" and not names.isdisjoint(node.get("leaving_nodes", without_share))
        return is_draining or self.is_followed(node["ring"])


async def completed(
    client: Client,
    change: Change,
    wait: float,
    say: Callable[[str], None],
    is_quiet: bool = False,
    stalled_s: float = math.inf,
    check: Callable[[dict[str, Any]], Awaitable[None]] | None = None,
) -> bool:
    """Wait until all nodes have completed a change, with progress; `check` gets their statuses.

    Return False if it continues after `wait`, or has made no progress for `stalled_s`. The cleanup that follows is not
    waited for while another data center holds it up.

    Raises:
        InvalidRequest: it does not begin, or was aborted.
    """
    began_s = moved_s = known_s = time.monotonic()
    shown, moved, has_begun = "", _moved([]), False
    while True:
        documents = await client.status()
        if check is not None:
            await check(documents)
        nodes, now_s = [node for node in documents.values() if node is not None], time.monotonic()
        is_known = any(map(change.is_known_to, nodes)) or (has_begun and not nodes)
        if is_known:
            known_s, has_begun = now_s, True
        elif now_s - known_s >= (_ABORTED_AFTER_S if has_begun else _BEGUN_WITHIN_S):
            raise InvalidRequest(_ABORTED if has_begun else _NOT_BEGUN)
        if is_known and not is_quiet and (told := progress(nodes)) not in ("", shown):
            say(shown := told)
        if nodes and all(change.is_followed(node["ring"]) and _is_settled(node) for node in nodes):
            say(f"done after {now_s - began_s:.1f} s")
            return True
        if (figures := _moved(nodes)) != moved:
            moved, moved_s = figures, now_s
        if is_known and (now_s - began_s >= wait or now_s - moved_s >= stalled_s):
            return False
        await asyncio.sleep(_LOOK_EVERY_S)


def _is_settled(node: dict[str, Any]) -> bool:
    return not node["ring_change"] and bool(not node["former_shards"] or _behind(node))


def _behind(node: dict[str, Any]) -> list[str]:
    """Return the data centers for which a node keeps entries that it has handed over."""
    lags = node.get("lag", {}).items()
    return [name for name, lag in lags if lag["age_s"] >= _BEHIND_S or not lag.get("is_complete", True)]


def _moved(nodes: list[dict[str, Any]]) -> list[object]:
    """Return figures that change while the nodes that gain or give away data make progress.

    They cannot compare a shard before the other side has built its tree, which takes hours on a large store.
    """
    unbuilt = [node.get("backlogs", {}).get("tree_build", {}).get("items") for node in nodes]
    awaited = {name for node in nodes if node["ring_change"] for name in node["ring_change"]["waits_for"]}
    return [items for items in unbuilt if items] + [
        (node["ring_change"], node["comparing"], node["former_shards"], *map(node.get("counters", {}).get, _MOVED))
        for node in nodes
        if node["node"] in awaited or (node["former_shards"] and not awaited)
    ]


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
    if behind := sorted({name for node in nodes if node["former_shards"] for name in _behind(node)}):
        told += f"; they stay until {', '.join(behind)} has caught up"
    return f"partitions left to hand over: {told}" if giving else ""


def ring_node(node: NodeConfig) -> RingNode:
    """Return a node of the configuration as the ring describes it before it joins."""
    return RingNode(node.name, node.host, node.port, node.zone, 0.0)
