"""`crdtkv demo --scale`: a load rises, nodes join; it ends, they leave; no acknowledged write is lost.

The autoscaler is that of `crdtkv autoscale`, with short waits.
"""

import asyncio
import time
from pathlib import Path

from crdtkv.admin.node_status import parsed
from crdtkv.autoscale.autoscaler import Autoscaler
from crdtkv.cli.demo.demonstration import WORKERS, Demonstration, Writers, until
from crdtkv.cli.output import complain, say
from crdtkv.client.client import Client
from crdtkv.client.connecting import connect
from crdtkv.config.model import ClusterConfig
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.machines import LocalMachines
from crdtkv.ring.load_balance import ScalingRules

ADDED = 2
#: Lower than usual, so that the workers are enough load on a fast machine too.
TARGET_WAIT_S = 0.00002
MEASURE_S, UP_AFTER_S, DOWN_AFTER_S = 2.0, 2.0, 6.0
CHANGED_WITHIN_S = 180.0
#: Two hundred questions a second would be more load than an idle node may have before it leaves.
ASKED_EVERY_S = 0.5


class Scaling(Demonstration):
    """One data center, whose last `ADDED` nodes join while the demonstration runs."""

    def __init__(self, config: ClusterConfig, directory: Path) -> None:
        ((name, whole),) = config.datacenters.items()
        first = whole.model_copy(update={"nodes": whole.nodes[:-ADDED]})
        super().__init__(LocalCluster(config.model_copy(update={"datacenters": {name: first}}), directory))
        self._whole = config

    async def steps(self) -> None:
        """Write until nodes have joined, stop until they have left, and read everything."""
        cluster = self._cluster
        first = len(cluster.config.nodes)
        async with connect(cluster.config, timeout=10) as client:
            cluster.add_nodes(self._whole)
            most = len(cluster.config.nodes)
            rules = ScalingRules(
                first, most, up_after_s=UP_AFTER_S, down_after_s=DOWN_AFTER_S, target_wait_s=TARGET_WAIT_S
            )
            autoscaler = Autoscaler(client, rules, MEASURE_S, LocalMachines(cluster), say, complain)
            scaling = asyncio.create_task(autoscaler.run(lambda: cluster.config))
            try:
                say(f"\n{WORKERS} workers are writing …")
                began = time.perf_counter()
                async with Writers(client) as writers:
                    await _until_in_ring(client, most)
                self.prove(f"{ADDED} nodes have joined: {writers}", began)
                say("\nStopping the load …")
                began = time.perf_counter()
                await _until_in_ring(client, first)
                self.prove(f"{ADDED} nodes have left", began)
            finally:
                scaling.cancel()
                await asyncio.gather(scaling, return_exceptions=True)
            began = time.perf_counter()
            await writers.check()
            self.prove(f"all {len(writers.acknowledged):,} acknowledged writes are readable at LOCAL_QUORUM", began)


async def _until_in_ring(client: Client, number: int) -> None:
    await until(lambda: _nodes_in_ring(client), lambda count: count == number, CHANGED_WITHIN_S, ASKED_EVERY_S)


async def _nodes_in_ring(client: Client) -> int:
    """Return on how many nodes with data all nodes of the ring agree, 0 if they do not."""
    rings = [node.ring for node in parsed(await client.status()).values() if node is not None]
    counts = {sum(weight > 0 for weight in ring.values()) for ring in rings}
    return counts.pop() if len(counts) == 1 else 0
