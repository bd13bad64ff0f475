"""The autoscaler of a data center whose nodes are the pods of a Kubernetes StatefulSet.

A StatefulSet runs the pods from 0 up to its number of replicas. So the lowest missing node joins and the highest one
leaves, and the replicas follow the ring: they always cover it, and drop only past nodes that it no longer has. All of
that is derived from the ring and the scale in each round, so the autoscaler may be killed at any moment. A round lasts
as long as its ring change, so pods that somebody else removes meanwhile are put back at once (`Pods.keep`).

Volumes are left alone. A node leaves the ring only when it holds nothing, so its volume can be used again.
"""

import asyncio
import re
import time
from collections.abc import Callable

from crdtkv.admin.node_status import Nodes, NodeStatus
from crdtkv.autoscale.autoscaler import Autoscaler
from crdtkv.autoscale.scale_subresource import Scale, ScaleError
from crdtkv.client.client import Client
from crdtkv.client.ring_change import Change
from crdtkv.config.model import ClusterConfig, NodeConfig
from crdtkv.errors import ConfigError, NoNodeReachable
from crdtkv.ring.load_balance import ScalingRules
from crdtkv.security import node_http

#: Enough for a new machine, a volume and the image.
STARTS_WITHIN_S = 900.0
#: A node refuses a disk with stale entries only while it is outside the ring. So it must stay up for so many probes.
STEADY_PROBES = 5
PROBE_EVERY_S = 1.0
KEEP_EVERY_S = 2.0
#: Matches `ring.changes.described`, unless the node is lost or away.
_JOIN_OR_LEAVE = re.compile(r"(?P<node>\S+): weight (0 → (?P<weight>[\d.]+)|[\d.]+ → 0)")


class Pods:
    """The pods of a StatefulSet, as `Machines`; `config` has only their data center."""

    def __init__(self, scale: Scale, config: ClusterConfig, say: Callable[[str], None]) -> None:
        """Raise `ConfigError` unless the nodes are the pods."""
        self.names = [node.name for node in config.nodes]
        if self.names != [f"{scale.name}-{ordinal}" for ordinal in range(len(self.names))]:
            raise ConfigError(f"the nodes must be named {scale.name}-0, {scale.name}-1 and so on, in that order")
        self._scale = scale
        self._config = config
        self._say = say
        #: The replicas that the ring, or a node about to join, was last known to need.
        self._needed = 0
        self._resizing = asyncio.Lock()

    async def start(self, node: str) -> None:
        """Create the pod of a node, and wait until it runs. Raises `ScaleError`."""
        await self._cover([node])
        until_s, steady = time.monotonic() + STARTS_WITHIN_S, 0
        while steady < STEADY_PROBES:
            if time.monotonic() > until_s:
                raise ScaleError(f"the pod {node} does not run, so it does not join: check its events and its log")
            await asyncio.sleep(PROBE_EVERY_S)
            steady = steady + 1 if await asyncio.to_thread(self._is_running, node) else 0

    async def stop(self, node: str) -> None:
        """Do nothing: `follow` removes pods."""

    async def start_first_ring(self) -> None:
        """Create the pods that are no spares, for when no node can tell the ring. Raises `ScaleError`."""
        await self._cover([node.name for node in self._config.nodes if not node.spare])

    async def follow(self, told: NodeStatus, nodes: Nodes) -> None:
        """Run the pods that the ring of `told` has, and no later ones. Raises `ScaleError`."""
        # A node that was away, or has lost its disk, may tell of a smaller ring than the real one.
        is_agreed = all((node := nodes.get(name)) and node.epoch == told.epoch for name in told.ring)
        await self._cover([*told.ring], is_exact=is_agreed and not told.ring_change)

    async def keep(self) -> None:
        """Put back the needed pods that somebody else has removed. Raises `ScaleError`."""
        await self._cover([])

    async def _cover(self, names: list[str], is_exact: bool = False) -> None:
        # By the name, because the ring may have a pod that the file no longer lists.
        parts = [name.rpartition("-") for name in names]
        ordinals = [int(number) for stem, _, number in parts if stem == self._scale.name and number.isdecimal()]
        async with self._resizing:
            self._needed = needed = max(max(ordinals, default=0) + 1, 0 if is_exact else self._needed)
            replicas = await self._scale.replicas()
            if needed > replicas or (is_exact and needed < replicas):
                await self._scale.resize(needed)
                self._say(f"statefulset/{self._scale.name}: {replicas} → {needed} replicas")

    def _is_running(self, name: str) -> bool:
        node = self._config.nodes[self.names.index(name)]
        try:
            node_http.get(node, self._config.security, "/healthz", 2.0)
        except ConnectionError:
            return False
        return True


class PodAutoscaler(Autoscaler):
    """An `Autoscaler` that leaves no gap among the pods: one outside the ring is never ready, and stops rollouts."""

    def __init__(
        self,
        client: Client,
        rules: ScalingRules,
        measure_s: float,
        pods: Pods,
        say: Callable[[str], None],
        complain: Callable[[str], None],
    ) -> None:
        super().__init__(client, rules, measure_s, pods, say, complain)
        self._pods = pods

    async def run(self, configured: Callable[[], ClusterConfig]) -> None:
        """Decide again and again, and keep the pods meanwhile, until canceled."""
        keeping = asyncio.create_task(self._keep_pods())
        try:
            await super().run(configured)
        finally:
            keeping.cancel()

    async def _keep_pods(self) -> None:
        while True:
            await asyncio.sleep(KEEP_EVERY_S)
            try:
                await self._pods.keep()
            except ScaleError as error:
                self._complain(str(error))

    async def _ring(self) -> tuple[list[str], Nodes]:
        try:
            return await super()._ring()
        except NoNodeReachable:
            await self._pods.start_first_ring()
            raise

    async def _follow(self, told: NodeStatus, nodes: Nodes) -> None:
        await self._pods.follow(told, nodes)
        top = self._highest(told)
        if told.ring_change and (found := _JOIN_OR_LEAVE.fullmatch(told.ring_change.change)):  # as after a restart
            await self._adopt(found["node"], float(found["weight"] or 0))
        elif top and not told.ring[top] and not told.ring_change and top not in told.taken_over:
            self._say(f"{top} has no share, as after an aborted join: it leaves")
            await Change("leave", weights={top: 0.0}).send(self._client)

    def _spare_in(self, config: ClusterConfig, nodes: Nodes) -> NodeConfig | None:
        taken = self._taken(nodes)
        lowest = next((node for node in config.nodes if node.name not in taken), None)
        return None if lowest is None or self._has_failed(lowest.name) else lowest

    def _last_of(self, members: list[NodeConfig], nodes: Nodes) -> str | None:
        last = members[-1].name
        return last if all(self._highest(node) == last for node in nodes.values() if node) else None

    def _highest(self, told: NodeStatus) -> str | None:
        """Return the last pod that is in the ring to stay."""
        staying = told.ring.keys() - told.leaving_nodes
        return next((name for name in reversed(self._pods.names) if name in staying), None)
