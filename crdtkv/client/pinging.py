"""`ping`: whether a client reaches its cluster. It asks for the topology, which needs no grant and reads no key."""

from crdtkv.client.arguments import checked_timeout
from crdtkv.client.core.asking import AskAny
from crdtkv.client.request_executor import RequestExecutor
from crdtkv.errors import NoNodeReachable
from crdtkv.runtime import clock
from crdtkv.wire.client_messages import TopologyRequest

#: How long to wait for new links when no node has answered.
PAUSE_S = 0.05


async def ping(executor: RequestExecutor, timeout: float | None) -> float:
    """Return the seconds until a node has answered; `Client.ping` documents the errors."""
    executor.host.check_loop()
    timeout_s = checked_timeout(timeout, executor.timeout_s)
    began_s = clock.monotonic_s()
    while (left_s := began_s + timeout_s - clock.monotonic_s()) > 0:
        if await executor.host.run(AskAny(TopologyRequest, left_s)):
            return clock.monotonic_s() - began_s
        await clock.sleep(min(PAUSE_S, left_s))
    raise NoNodeReachable(f"no node has answered within {timeout_s:g} s")
