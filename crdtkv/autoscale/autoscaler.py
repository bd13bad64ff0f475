"""`Autoscaler`: lets nodes of a data center join and leave as its load and its data demand, and reports why.

It measures the nodes from outside, and requests ordinary changes of the ring. `policy` decides; `Machines`
start and stop the processes.
"""

import asyncio
import math
import time
from collections.abc import Callable
from statistics import fmean
from typing import Protocol

from crdtkv.admin.node_status import Nodes, NodeStatus, parsed
from crdtkv.autoscale.checked_change import CheckedChange, NoRoom, is_changing
from crdtkv.autoscale.policy import Load, Policy
from crdtkv.autoscale.utilisation import Use, measured
from crdtkv.client.client import Client
from crdtkv.client.ring_change import Change, completed, ring_node
from crdtkv.config.model import ClusterConfig, NodeConfig
from crdtkv.errors import CrdtkvError, InvalidRequest, NoNodeReachable
from crdtkv.ring.load_balance import ScalingRules

#: A change that makes no progress for so long is taken back, and a spare that was too small is tried again.
STALLED_S = 3600.0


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
        self._policy = Policy(rules)
        #: The nodes to stop once they have left the ring, and when each spare was last found too small.
        self._leaving: set[str] = set()
        self._failed_s: dict[str, float] = {}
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
        in_ring, _ = await self._ring()
        members = [node for node in config.nodes if node.name in in_ring]
        if unlisted := sorted({*in_ring} - {node.name for node in members}):
            raise InvalidRequest(f"{', '.join(unlisted)}: in the ring, but not in the configuration; not scaling")
        use = await measured(members, self._measure_s, config.security)
        in_ring, nodes = await self._ring()
        if silent := [name for name in in_ring if name not in use or nodes.get(name) is None]:
            self._complain(f"{', '.join(silent)}: no response; not scaling")
            return
        spare, last = self._spare_in(config, nodes), self._last_of(members, nodes)
        join = leave = None
        if spare is not None:
            change = Change("join", spare.name, {spare.name: spare.weight}, ring_node(spare))
            join = await CheckedChange.planned(self._client, change, nodes)
        if last and len(in_ring) > 1:
            leave = await CheckedChange.planned(self._client, _Drain("leave", weights={last: 0.0}), nodes)
        step, reason = self._policy.decide(
            time.monotonic(),
            _mean_of([*use.values()]),
            {name: nodes[name] for name in in_ring},
            join.move if join else None,
            leave.move if leave else None,
            config.repair.max_mib_per_s,
        )
        if step > 0 and spare and join:
            await self._join(spare.name, join, reason)
        elif step < 0 and last and leave:
            self._say(f"{reason}: {last} leaves")
            self._leaving.add(last)
            await self._complete(leave)
        elif reason:
            self._complain(reason)

    async def _ring(self) -> tuple[list[str], Nodes]:
        """Let the machines follow the ring; return the nodes with a share of it, and all statuses."""
        nodes = parsed(await self._client.status())
        told = max(filter(None, nodes.values()), key=lambda node: node.epoch, default=None)
        if told is None:
            raise NoNodeReachable("no node responds; not scaling")
        await self._follow(told, nodes)
        if told.ring_change:
            raise InvalidRequest(f"a ring change is in progress ({told.ring_change.change}); not scaling")
        return [name for name, weight in told.ring.items() if weight], nodes

    async def _follow(self, told: NodeStatus, nodes: Nodes) -> None:
        """Stop the nodes that have left; `told` is the one of the `nodes` with the newest ring."""
        self._leaving.update(told.leaving_nodes)  # as after a restart
        for name in sorted(self._leaving - told.ring.keys()):
            self._leaving.remove(name)  # a command that fails is reported once, and blocks no scaling
            await self._machines.stop(name)

    def _spare_in(self, config: ClusterConfig, nodes: Nodes) -> NodeConfig | None:
        """Return the node to join next. One that is still handing over its data is the last resort."""
        taken = self._taken(nodes)
        spares = [node for node in config.nodes if node.name not in taken and not self._has_failed(node.name)]
        return min(spares, key=lambda node: node.name in self._leaving, default=None)

    def _last_of(self, members: list[NodeConfig], nodes: Nodes) -> str | None:
        """Return the node to leave next."""
        return sorted(members, key=lambda node: node.spare)[-1].name

    def _taken(self, nodes: Nodes) -> set[str]:
        """Return the nodes that have a share, or get theirs back when they return."""
        taken = {node.name for node in self._client.topology.nodes if node.weight}
        return taken.union(*(node.taken_over for node in nodes.values() if node))

    def _has_failed(self, name: str) -> bool:
        return time.monotonic() < self._failed_s.get(name, -math.inf) + STALLED_S

    async def _join(self, name: str, join: CheckedChange, reason: str) -> None:
        try:
            join.check()
            self._say(f"{reason}: {name} joins")
            await self._machines.start(name)
            await self._complete(join)
        except NoRoom:
            self._failed_s[name] = time.monotonic()
            raise

    async def _complete(self, change: CheckedChange) -> None:
        """Make a change, however long that takes; take it back if it stalls."""
        if not await change.complete(math.inf, self._say, STALLED_S):
            await self._abort()

    async def _adopt(self, name: str, weight: float) -> None:
        """Treat a change of one node's weight that is under way as its own."""
        change = Change("weight", weights={name: weight}) if weight else _Drain("leave", weights={name: 0.0})
        if not await completed(self._client, change, math.inf, self._say, True, STALLED_S):
            await self._abort()

    async def _abort(self) -> None:
        if is_changing(parsed(await self._client.status())):
            self._complain("the ring change makes no progress; aborting it")
            await self._client.change_ring("abort")


class _Drain(Change):
    """A leave that is done once the node has no share. It stays for as long as another data center lacks its writes."""

    def is_followed(self, ring: dict[str, float]) -> bool:
        return not any(map(ring.get, self.weights))


def _mean_of(uses: list[Use]) -> Load:
    waits_s = [one.wait_s for one in uses if one.wait_s is not None]
    return Load(fmean(one.cpu for one in uses), fmean(waits_s) if len(waits_s) == len(uses) else None)


async def _run(command: str, node: str) -> None:
    """Run a command of the user's for a node.

    Raises:
        InvalidRequest: it failed.
    """
    if command:
        process = await asyncio.create_subprocess_shell(command.replace("{node}", node))
        if code := await process.wait():
            raise InvalidRequest(f"{command!r} for {node} failed with exit code {code}")
