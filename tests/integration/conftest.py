"""Clusters of two data centers on free ports, and a client in each data center.

Most files share one cluster, which they leave whole. A file that sets `NEEDS_OWN_CLUSTER` has one for itself.
"""

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from pathlib import Path

import nats
import pytest
import pytest_asyncio

import crdtkv
from crdtkv import Client
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.local import cluster as local_cluster
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports

from .forked_nodes import ForkedNode

#: The lowest epoch of a data center of three nodes that has come up: each has entered itself.
FIRST_EPOCH = 4
DATACENTERS = Path(__file__).parents[2] / "datacenters.yaml"


def addresses(config: ClusterConfig, datacenter: str) -> list[str]:
    """Return where the nodes of one data center listen."""
    return [f"{node.host}:{node.port}" for node in config.datacenters[datacenter].nodes]


async def agreed_epoch(cluster, datacenter):
    """Return the epoch in the topology bucket; the first one depends on the order in which data centers start."""
    async with await nats.connect(cluster.config.datacenters[datacenter].nats.url) as nc:
        bucket = await nc.jetstream().key_value(f"crdtkv-shop-{datacenter}-topology")
        return json.loads((await bucket.get("topology")).value)["epoch"]


class Shared:
    """The cluster of many files; it starts when the first of them asks for it."""

    def __init__(self, directory: Path) -> None:
        self._cluster = LocalCluster(on_free_ports(load(DATACENTERS)), directory, cuttable=True)
        self._is_started = False

    async def running(self) -> LocalCluster:
        if not self._is_started:
            self._is_started = True
            await self._cluster.start()
        return self._cluster

    async def stop(self) -> None:
        await self._cluster.stop()


@pytest.fixture(scope="session", autouse=True)
def forked_nodes() -> Iterator[None]:
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(local_cluster, "Child", ForkedNode)
        yield


@pytest_asyncio.fixture(scope="session", loop_scope="session")
async def shared(tmp_path_factory: pytest.TempPathFactory) -> AsyncIterator[Shared]:
    shared = Shared(tmp_path_factory.mktemp("shared"))
    yield shared
    await shared.stop()


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def cluster(
    request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory, shared: Shared
) -> AsyncIterator[LocalCluster]:
    """The example cluster, in working order."""
    if not getattr(request.module, "NEEDS_OWN_CLUSTER", False):
        yield await shared.running()
        return
    config = on_free_ports(load(DATACENTERS))
    async with LocalCluster(config, tmp_path_factory.mktemp("cluster"), cuttable=True) as cluster:
        yield cluster


@pytest_asyncio.fixture(loop_scope="session")
async def mended_in_the_end(cluster: LocalCluster) -> AsyncIterator[None]:
    """Put the cluster in working order again, whatever the test did to it and however it ended."""
    yield
    for name, node in cluster.nodes.items():  # shown if the test has failed; the restart below would hide a crash
        print(f"{name} is {'running' if node.is_running else 'down'}:", node.last_words(15), sep="\n")
    cluster.heal("eu", "us")
    for server in cluster.nats.values():
        if not server.process.is_running:
            await server.start()
    down = [name for name, node in cluster.nodes.items() if not node.is_running]
    await asyncio.gather(*(cluster.start_node(name) for name in down))


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def eu(cluster: LocalCluster) -> AsyncIterator[Client]:
    """A client that knows the nodes of eu only."""
    async with crdtkv.connect(*addresses(cluster.config, "eu"), datacenter="eu", failover=False) as client:
        yield client


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def us(cluster: LocalCluster) -> AsyncIterator[Client]:
    """A client that knows the nodes of us only."""
    async with crdtkv.connect(*addresses(cluster.config, "us"), datacenter="us", failover=False) as client:
        yield client
