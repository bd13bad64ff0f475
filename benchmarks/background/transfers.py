"""The ceilings of the processes that move entries between nodes, on real processes. Rates are those of a data center.

To leave the work to repair, the hints or the outbox get their smallest size. No other setting is changed.
"""

import asyncio
import contextlib
import io
import time
from pathlib import Path

from cluster import bulk
from cluster.one_datacenter import config_of

import crdtkv
from background.figures import PATIENCE_S, VALUE_BYTES, Figures
from crdtkv.config.model import ClusterConfig, GeoConfig, HandoffConfig
from crdtkv.local.cluster import LocalCluster
from crdtkv.ring.hash_ring import HashRing


async def items_of(kv: crdtkv.Client, process: str) -> int:
    return sum(node["backlogs"][process]["items"] for node in (await kv.status(timeout=30)).values() if node)


async def seconds_to_drain(kv: crdtkv.Client, process: str) -> float:
    """Return the time from now until a backlog has been seen, and is gone."""
    began_s, was_seen = time.monotonic(), False
    async with asyncio.timeout(PATIENCE_S):
        while (items := await items_of(kv, process)) or not was_seen:
            was_seen = items > 0
            await asyncio.sleep(bulk.LOOK_EVERY_S)
    return time.monotonic() - began_s


async def after_node_outage(config: ClusterConfig, directory: Path, keys: int, process: str) -> Figures:
    async with LocalCluster(config, directory) as cluster, crdtkv.connect(config, timeout=30) as kv:
        await cluster.nodes["eu-3"].stop()
        await bulk.put_keys(kv, range(keys), VALUE_BYTES)
        await cluster.start_node("eu-3")
        left = await items_of(kv, process) if process == "hints" else keys
        return [(process, left / await seconds_to_drain(kv, process), "keys/s")]


async def after_nats_outage(config: ClusterConfig, directory: Path, keys: int, process: str) -> Figures:
    async with LocalCluster(config, directory) as cluster, crdtkv.connect(config, datacenter="eu", timeout=30) as kv:
        await bulk.until(kv, lambda node: node["lag"]["us"]["is_complete"] and node["tombstones"]["fence"] is not None)
        await cluster.nats["eu"].stop()
        await bulk.put_keys(kv, range(keys), VALUE_BYTES)
        await cluster.nats["eu"].start()
        async with crdtkv.connect(config, datacenter="us", failover=False, timeout=30) as us:
            while all(node["unreached_datacenters"] for node in (await us.status(timeout=30)).values() if node):  # noqa: ASYNC110
                await asyncio.sleep(bulk.LOOK_EVERY_S)
            took_s = await seconds_to_drain(kv, process)
            await bulk.check(us, keys)
    return [(process, keys / took_s, "keys/s")]


async def hints(directory: Path, keys: int) -> Figures:
    return await after_node_outage(config_of(1, 3), directory, keys, "hints")


async def local_repair(directory: Path, keys: int) -> Figures:
    config = config_of(1, 3).model_copy(update={"handoff": HandoffConfig(hints_max=1)})
    return await after_node_outage(config, directory, keys, "local_repair")


async def outbox(directory: Path, keys: int) -> Figures:
    return await after_nats_outage(config_of(2, 3), directory, keys, "outbox")


async def remote_repair(directory: Path, keys: int) -> Figures:
    config = config_of(2, 3).model_copy(update={"geo": GeoConfig(outbox_max=100)})
    return await after_nats_outage(config, directory, keys, "remote_repair")


async def join(directory: Path, keys: int) -> Figures:
    """Time the two halves of the join of `bulk`, and count only the keys that move."""
    four = config_of(1, 4)
    three = bulk.with_nodes(four, eu=3)
    async with LocalCluster(three, directory) as cluster, crdtkv.connect(three, timeout=30) as kv:
        await bulk.put_keys(kv, range(keys), VALUE_BYTES)
        with contextlib.redirect_stdout(io.StringIO()):
            await bulk.join(cluster, kv, keys, four, workers=0)
        await bulk.check(kv, keys)
        ring = HashRing(kv.topology)
    moved = keys * sum("eu-4" in ring.replicas_of(one) for one in range(ring.partitions)) / ring.partitions
    serves_s, complete_s = bulk.MEASURED["join, serves"][0], bulk.MEASURED["join, complete"][0]
    return [("shard_copy", moved / serves_s, "keys/s"), ("cleanup", moved / (complete_s - serves_s), "keys/s")]


MEASUREMENTS = (hints, local_repair, outbox, remote_repair, join)
