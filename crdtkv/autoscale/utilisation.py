"""How much the nodes use of their machines, from their status over HTTP."""

import asyncio
import contextlib
import json
import time
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from crdtkv.config.addresses import host_and_port
from crdtkv.config.model import ClusterConfig, NodeConfig
from crdtkv.runtime import direct_http
from crdtkv.security.certificates import token_in

#: The errors of a status request that gets no answer, or that of another program.
_NO_STATUS = (*direct_http.HTTP_ERRORS, ValueError, KeyError, TypeError)
_ANSWER_WITHIN_S = 5.0


class Use(NamedTuple):
    """What a node uses: shares of one core and of its disk (0 to 1)."""

    cpu: float
    disk: float


def cpu_seconds(config: ClusterConfig) -> float:
    """Return the CPU time that all nodes of a configuration have used; a node without an answer counts as 0."""
    return sum(cpu_s for cpu_s, _ in _figures(config.nodes, token_of(config)).values())


def token_of(config: ClusterConfig) -> str | None:
    """Return the token for the HTTP ports of nodes, None if they need none."""
    certificates = config.security.certificates
    return token_in(Path(certificates)) if certificates is not None else None


async def measured(nodes: Iterable[NodeConfig], seconds: float, token: str | None) -> dict[str, Use]:
    """Return what nodes use, measured for so long; without those that do not answer. `token`: see `token_of`."""
    nodes = list(nodes)
    before, began_s = await asyncio.to_thread(_figures, nodes, token), time.monotonic()
    await asyncio.sleep(seconds)
    after = await asyncio.to_thread(_figures, nodes, token)
    took_s = time.monotonic() - began_s
    return {
        name: Use(min((cpu_s - before[name][0]) / took_s, 1.0), disk)
        for name, (cpu_s, disk) in after.items()
        if name in before and cpu_s >= before[name][0]
    }


def _figures(nodes: Iterable[NodeConfig], token: str | None) -> dict[str, tuple[float, float]]:
    """Return the CPU time in seconds, and the used share of the disk, of each node that answers."""
    headers = {"Authorization": f"Bearer {token}"} if token is not None else {}
    found: dict[str, tuple[float, float]] = {}
    for node in nodes:
        url = f"http://{host_and_port(node.host, node.http_port)}/status"
        with contextlib.suppress(*_NO_STATUS):
            told = json.loads(direct_http.get(url, _ANSWER_WITHIN_S, headers))
            disk = told["members"][node.name]["disk_used_percent"] / 100
            found[node.name] = float(told["figures"]["cpu_seconds"]), disk
    return found
