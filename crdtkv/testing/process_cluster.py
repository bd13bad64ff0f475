"""`ProcessCluster`: a cluster of real processes, on free loopback ports and in a temporary directory."""

import asyncio
import contextlib
import tempfile
from collections.abc import Iterable
from pathlib import Path

from crdtkv.client.targets import SCHEME
from crdtkv.sync.loop_thread import LoopThread
from crdtkv.testing.base import BaseCluster, Buckets, config_of


class ProcessCluster(BaseCluster):
    """Nodes and NATS servers that other processes can reach, too. It needs the extra `server`.

    `config_path` is its `datacenters.yaml`, for the command line.
    """

    def __init__(self, datacenters: Iterable[str] = ("eu", "us"), nodes: int = 3, buckets: Buckets = ()) -> None:
        """Start a cluster with so many `nodes` in each data center; return when all are ready.

        Raises:
            InvalidRequest, ConfigError: an argument is wrong, or the extra is not installed.
            CrdtkvError: a process does not start.
        """
        from crdtkv.local.cluster import LocalCluster  # noqa: PLC0415 - needs Unix
        from crdtkv.local.ports import on_free_ports  # noqa: PLC0415

        config = on_free_ports(config_of(datacenters, nodes, buckets)).model_copy(update={"cluster": "test"})
        super().__init__(config)
        with contextlib.ExitStack() as held:
            directory = Path(held.enter_context(tempfile.TemporaryDirectory(prefix="crdtkv-")))
            self._cluster = LocalCluster(config, directory, cuttable=True)
            self._thread = LoopThread(_nothing, _nothing)
            self._thread.start()
            held.callback(self._thread.stop)
            held.callback(lambda: self._thread.run(self._cluster.stop()))
            self._thread.run(self._cluster.start())
            self._held = held.pop_all()
        self.config_path = directory / "datacenters.yaml"

    def _url(self, datacenter: str) -> str:
        nodes = self._cluster.config.datacenters[datacenter].nodes
        return f"{SCHEME}://{','.join(f'{node.host}:{node.port}' for node in nodes)}?datacenter={datacenter}"

    def _set_cut(self, one: str, other: str, is_cut: bool) -> None:
        async def change() -> None:
            (self._cluster.cut if is_cut else self._cluster.heal)(one, other)

        self._thread.run(change())

    def _stop_node(self, name: str) -> None:
        self._thread.run(self._cluster.nodes[name].kill())

    def _start_node(self, name: str) -> None:
        if not self._cluster.nodes[name].is_running:
            self._thread.run(self._cluster.start_node(name))

    def _close(self) -> None:
        self._held.close()


async def _nothing() -> None:
    await asyncio.sleep(0)
