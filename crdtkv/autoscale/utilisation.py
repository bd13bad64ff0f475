"""How much the nodes use of their machines, from their status over HTTP."""

import asyncio
import contextlib
import json
import time
from collections.abc import Iterable
from typing import NamedTuple

from crdtkv.config.model import ClusterConfig, NodeConfig, SecurityConfig
from crdtkv.security import node_http

#: The errors of a status request that gets no answer, or that of another program.
_NO_STATUS = (ConnectionError, ValueError, KeyError, TypeError)
_ANSWER_WITHIN_S = 5.0


class Use(NamedTuple):
    """What a node uses: shares of one core and of its disk (0 to 1)."""

    cpu: float
    disk: float


def cpu_seconds(config: ClusterConfig) -> float:
    """Return the CPU time that all nodes of a configuration have used; a node without an answer counts as 0."""
    return sum(cpu_s for cpu_s, _ in _figures(config.nodes, config.security).values())


async def measured(nodes: Iterable[NodeConfig], seconds: float, security: SecurityConfig) -> dict[str, Use]:
    """Return what nodes use, measured for so long; without those that do not answer."""
    nodes = list(nodes)
    before, began_s = await asyncio.to_thread(_figures, nodes, security), time.monotonic()
    await asyncio.sleep(seconds)
    after = await asyncio.to_thread(_figures, nodes, security)
    took_s = time.monotonic() - began_s
    return {
        name: Use(min((cpu_s - before[name][0]) / took_s, 1.0), disk)
        for name, (cpu_s, disk) in after.items()
        if name in before and cpu_s >= before[name][0]
    }


def _figures(nodes: Iterable[NodeConfig], security: SecurityConfig) -> dict[str, tuple[float, float]]:
    """Return the CPU time in seconds, and the used share of the disk, of each node that answers."""
    found: dict[str, tuple[float, float]] = {}
    for node in nodes:
        with contextlib.suppress(*_NO_STATUS):
            told = json.loads(node_http.get(node, security, "/status", _ANSWER_WITHIN_S))
            disk = told["members"][node.name]["disk_used_percent"] / 100
            found[node.name] = float(told["figures"]["cpu_seconds"]), disk
    return found
