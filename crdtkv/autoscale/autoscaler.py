"""`Autoscaler`: lets nodes of a data center join and leave as the load demands, and reports why.

It measures the nodes from outside, and requests ordinary changes of the ring. `ring.load_balance` decides; `Machines`
start and stop the processes.
"""

import asyncio
import time
from collections.abc import Callable
from statistics import fmean
from typing import Protocol

from crdtkv.autoscale.utilisation import measured
from crdtkv.client.client import Client
from crdtkv.client.ring_change import Change, completed, ring_node
from crdtkv.config.model import ClusterConfig, NodeConfig
from crdtkv.errors import CrdtkvError, InvalidRequest, NoNodeReachable
from crdtkv.ring.load_balance import Scaler, ScalingRules

#: How long a node may take to join, or to leave, before the change is taken back.
_CHANGED_WITHIN_S = 3600.0


class Machines(Protocol):
    """Starts and stops nodes."""

    async def start(self, node: str) -> None:
        """Start a node that is about to join.

        Raises:
            CrdtkvError: it does not start.
        """
        ...

    async def stop(self, node: str) -> None:
        """Stop a node that has left."""
        ...


class Commands:
    """`Machines` by commands of the user's, with the name of the node for `{node}`; an empty one does nothing."""

    def __init__(self, start: str, stop: str) -> None:
        self._start = start
        self._stop = stop

    async def start(self, node: str) -> None:
        """Run the command that starts a node."""
        await _run(self._start, node)

    async def stop(self, node: str) -> None:
        """Run the command that stops a node."""
        await _run(self._stop, node)


class Autoscaler:
    """Follows the load of one data center; `measure_s` is how long it measures before each decision."""

    def __init__(
        self,
        client: Client,
        rules: ScalingRules,
        measure_s: float,
        machines: Machines,
        say: Callable[[str], None],
        complain: Callable[[str], None],
    ) -> None:
        self._say = say
        self._complain = complain
        self._client = client
        self._scaler = Scaler(rules)
        self._measure_s = measure_s
        self._machines = machines

    async def run(self, configured: Callable[[], ClusterConfig]) -> None:
        """Decide again and again, until canceled; `configured` returns the data center with all nodes it may have."""
        while True:
            try:
                await self._decide(configured())
            except CrdtkvError as error:  # a node is down, or another change is under way: the next time may succeed
                self._complain(str(error))
                await asyncio.sleep(self._measure_s)

    async def _decide(self, config: ClusterConfig) -> None:
        """Measure for a while, and let a node join or leave if that is due."""
        told = next((node for node in (await self._client.status()).values() if node is not None), None)
        if told is None:
            raise NoNodeReachable("no node responds; not scaling")
        in_ring = [name for name, weight in told["ring"].items() if weight]
        nodes = {node.name: node for node in config.nodes}
        asked = [node for name, node in nodes.items() if name in in_ring]
        use = await measured(asked, self._measure_s, config.security)
        if silent := [name for name in in_ring if name not in use]:
            self._complain(f"{', '.join(silent)}: no response; not scaling")
            return
        mean = fmean(one.cpu for one in use.values())
        wanted = self._scaler.decide(time.monotonic(), len(in_ring), mean)
        reason = f"{len(in_ring)} nodes use {mean:.0%} of their cores"
        if wanted > len(in_ring):
            away = [node.name for node in self._client.topology.nodes if node.weight_back]
            spare = [node for name, node in nodes.items() if name not in in_ring and name not in away]
            if spare:
                await self._join(spare[0], reason)
            else:
                self._complain(f"{reason}: another node is needed, but the configuration has no spare nodes")
        elif wanted < len(in_ring):
            await self._leave([name for name in nodes if name in in_ring][-1], reason)

    async def _join(self, node: NodeConfig, reason: str) -> None:
        self._say(f"{reason}: {node.name} joins")
        await self._machines.start(node.name)
        await self._complete(Change("join", node.name, {node.name: node.weight}, ring_node(node)))

    async def _leave(self, node: str, reason: str) -> None:
        self._say(f"{reason}: {node} leaves")
        if await self._complete(Change("leave", weights={node: 0.0})):
            await self._machines.stop(node)

    async def _complete(self, change: Change) -> bool:
        """Make a change; take it back if that takes too long. Return whether it is complete."""
        await change.planned(self._client)
        await change.send(self._client)
        is_complete = await completed(self._client, change, _CHANGED_WITHIN_S, self._say, is_quiet=True)
        if not is_complete:
            self._complain("the ring change timed out; aborting it")
            await self._client.change_ring("abort")
        return is_complete


async def _run(command: str, node: str) -> None:
    """Run a command of the user's for a node.

    Raises:
        InvalidRequest: it failed.
    """
    if command:
        process = await asyncio.create_subprocess_shell(command.replace("{node}", node))
        if code := await process.wait():
            raise InvalidRequest(f"{command!r} for {node} failed with exit code {code}")
