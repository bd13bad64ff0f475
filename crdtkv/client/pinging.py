"""`ping`: whether a client reaches its cluster. It asks for the topology, which needs no grant and reads no key."""

import asyncio
import time

from crdtkv.client.arguments import checked_timeout
from crdtkv.client.core.asking import AskAny
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.errors import NoNodeReachable
from crdtkv.wire.client_messages import TopologyRequest

#: How long to wait for new links when no node has answered.
PAUSE_S = 0.05


async def ping(executor: RequestExecutor, timeout: float | None) -> float:
    """Return the seconds until a node has answered; `Client.ping` documents the errors."""
    executor.host.check_loop()
    timeout_s = checked_timeout(timeout, executor.timeout_s)
    began_s = time.perf_counter()
    while (left_s := began_s + timeout_s - time.perf_counter()) > 0:
        if await executor.host.run(AskAny(TopologyRequest, left_s)):
            return time.perf_counter() - began_s
        await asyncio.sleep(min(PAUSE_S, left_s))
    raise NoNodeReachable(f"no node has answered within {timeout_s:g} s")
