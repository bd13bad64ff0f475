"""`BucketFigures`: the keys, bytes and requests of each bucket at one node, for its status and its metrics.

Sizes are estimated in the background (`size_sample`), one bucket after another, so a status reads nothing from the
disk. They cover the partitions of which the node is a home replica. Their `share` of the ring is reported too: the sum
of any nodes' keys, divided by the sum of their shares, estimates the whole bucket, whichever nodes are missing.

This is the host's work, outside the core's steps, so it changes neither a decision nor a simulated run.
"""

import asyncio
import logging
import time
from itertools import chain
from typing import NamedTuple

from crdtkv.errors import StorageError
from crdtkv.node.core import NodeCore
from crdtkv.ring.token import partition_at
from crdtkv.server.size_sample import Size, SizeSampler
from crdtkv.storage.patching import PatchingStore
from crdtkv.storage.store import Store

#: The pause before the first round over all buckets, and between two.
FIRST_S = 1.0
ROUND_PAUSE_S = 10.0
#: After reading for `SLICE_S`, a round rests for this multiple of that time, up to a limit.
SLICE_S = 0.0005
REST_FACTOR = 100
REST_MAX_S = 2.0

log = logging.getLogger("crdtkv.node")


class _Estimate(NamedTuple):
    generation: int
    size: Size
    share: float


class BucketFigures:
    """The figures of a node with this core and store."""

    def __init__(self, core: NodeCore, store: Store) -> None:
        self._parts = core.parts
        self._cluster = core.parts.kernel.cluster
        # Only for reading, which assembles patched entries and keeps nothing.
        self._sampler = SizeSampler(PatchingStore(store, 0), self._cluster.shards.partitions, self._rest)
        self._estimates: dict[str, _Estimate] = {}
        self._slice_began_s = 0.0
        self._problem = ""

    def snapshot(self) -> dict[str, dict[str, float]]:
        """Return the figures by bucket; `keys`, `bytes` and `share` are absent while there is no estimate."""
        figures: dict[str, dict[str, float]] = {}
        for name, traffic in self._parts.traffic.snapshot().items():
            figures[name] = {**traffic}
            estimate = self._estimates.get(name)
            if estimate is not None and estimate.generation == traffic["generation"] and self._is_complete(name):
                figures[name] |= {**estimate.size._asdict(), "share": estimate.share}
        return figures

    async def run(self) -> None:
        """Estimate until cancelled."""
        await asyncio.sleep(FIRST_S)
        while True:
            await self.estimate_all()
            await asyncio.sleep(ROUND_PAUSE_S)

    async def estimate_all(self) -> None:
        """Estimate each bucket once. Figures never stop a node, so a failed read is logged, and leaves no estimate."""
        self._estimates = {name: one for name, one in self._estimates.items() if name in self._cluster.buckets}
        self._slice_began_s = time.monotonic()
        for name in sorted(self._cluster.buckets):
            try:
                await self._estimate(name)
            except StorageError as error:
                self._estimates.pop(name, None)
                if str(error) != self._problem:
                    self._problem = str(error)
                    log.warning("the size of bucket %s cannot be estimated: %s", name, error)

    async def _estimate(self, name: str) -> None:
        bucket, cluster = name.encode(), self._cluster
        generation = cluster.generations.get(bucket, 0)
        partitions = await self._own_partitions(bucket) if self._is_complete(name) else []
        if not partitions:
            self._estimates.pop(name, None)
            return
        size = await self._sampler.size_of(bucket, partitions, self._parts.kernel.step.now.wall_ms)
        self._estimates[name] = _Estimate(generation, size, len(partitions) / cluster.shards.partitions)

    async def _own_partitions(self, bucket: bytes) -> list[int]:
        """Return the partitions that this node holds of a bucket. Each node begins elsewhere, to sample other keys."""
        cluster, own = self._cluster, []
        first_shard, partitions = cluster.shards.first_of(bucket), cluster.shards.partitions
        start = partition_at(cluster.node.encode(), partitions)
        for partition in chain(range(start, partitions), range(start)):
            if cluster.node in cluster.replica_set(first_shard + partition).counted:
                own.append(partition)
            await self._rest()
        return own

    def _is_complete(self, name: str) -> bool:
        """Return whether this node stores a bucket, and is not still being filled with it."""
        cluster, bucket = self._cluster, name.encode()
        if name not in cluster.buckets or bucket in cluster.closed or not cluster.may.vouch:
            return False
        return not cluster.is_bypassed(cluster.shards.first_of(bucket))

    async def _rest(self) -> None:
        took_s = time.monotonic() - self._slice_began_s
        if took_s >= SLICE_S:
            await asyncio.sleep(min(REST_FACTOR * took_s, REST_MAX_S))
            self._slice_began_s = time.monotonic()
