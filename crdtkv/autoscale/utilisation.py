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
    """What a node uses: shares of one core and of its disk (0 to 1).

    `wait_s` is the mean time for which a request waits for the running step; releases before 0.6.0 do not tell it.
    """

    cpu: float
    disk: float
    wait_s: float | None = None


class _Figures(NamedTuple):
    cpu_s: float
    disk: float
    wait_integral: float | None


def cpu_seconds(config: ClusterConfig) -> float:
    """Return the CPU time that all nodes of a configuration have used; a node without an answer counts as 0."""
    return sum(one.cpu_s for one in _figures(config.nodes, config.security).values())


async def measured(nodes: Iterable[NodeConfig], seconds: float, security: SecurityConfig) -> dict[str, Use]:
    """Return what nodes use, measured for so long; without those that do not answer."""
    nodes = list(nodes)
    before, began_s = await asyncio.to_thread(_figures, nodes, security), time.monotonic()
    await asyncio.sleep(seconds)
    after = await asyncio.to_thread(_figures, nodes, security)
    took_s = time.monotonic() - began_s
    return {
        name: _use_between(before[name], last, took_s)
        for name, last in after.items()
        if name in before and last.cpu_s >= before[name].cpu_s
    }


def _use_between(first: _Figures, last: _Figures, seconds: float) -> Use:
    use = Use(min((last.cpu_s - first.cpu_s) / seconds, 1.0), last.disk)
    if first.wait_integral is None or last.wait_integral is None:
        return use
    return use._replace(wait_s=max(0.0, last.wait_integral - first.wait_integral) / seconds)


def _figures(nodes: Iterable[NodeConfig], security: SecurityConfig) -> dict[str, _Figures]:
    """Return the figures of each node that answers."""
    found: dict[str, _Figures] = {}
    for node in nodes:
        with contextlib.suppress(*_NO_STATUS):
            told = json.loads(node_http.get(node, security, "/status", _ANSWER_WITHIN_S))
            disk, figures = told["members"][node.name]["disk_used_percent"] / 100, told["figures"]
            found[node.name] = _Figures(float(figures["cpu_seconds"]), disk, figures.get("step_wait_integral"))
    return found
