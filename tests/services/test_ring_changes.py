"""Nodes join, are replaced and leave while clients write, and another data center follows."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

import crdtkv
from crdtkv import EACH_QUORUM, Client
from crdtkv.autoscale import autoscaler
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig, MembershipConfig
from crdtkv.config.selection import only
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import free_block, free_ports, on_free_ports, on_ports
from crdtkv.ring.load_balance import ScalingRules
from tests.integration.conftest import DATACENTERS, addresses
from tests.integration.load import Load
from tests.integration.program import Outcome, run, start
from tests.integration.waiting import eventually, nothing_lags

pytestmark = pytest.mark.asyncio(loop_scope="module")


def with_nodes(config: ClusterConfig, **zones: str) -> ClusterConfig:
    """Return the configuration with more nodes in eu, each with its zone."""
    fields: dict[str, Any] = config.model_dump(mode="json")
    for name, zone in zones.items():
        port, http_port = free_ports(2)
        node = {"name": name.replace("_", "-"), "host": "127.0.0.1", "port": port, "http_port": http_port, "zone": zone}
        fields["datacenters"]["eu"]["nodes"].append(node)
    return ClusterConfig.model_validate(fields)


class Ring:
    """The ring of eu, as an operator changes it."""

    def __init__(self, config: ClusterConfig, directory: Path) -> None:
        self._directory = directory
        self._file = directory / "grown.yaml"
        self._file.write_text(config.model_dump_json())

    async def run(self, *arguments: str) -> Outcome:
        """Run a verb."""
        return await run(*arguments, "--config", self._file, cwd=self._directory)

    async def change(self, *arguments: str) -> None:
        """Run a verb; it ends when the change is complete."""
        told = await self.run(*arguments)
        assert (told.code, "done after" in told.out) == (0, True), told

    def node(self, name: str) -> AbstractAsyncContextManager[None]:
        """Run a new node."""
        return self.running("node", name, "--insecure", "--data", self._directory / name)

    @asynccontextmanager
    async def running(self, *arguments: str | Path) -> AsyncIterator[None]:
        """Run a verb that does not end by itself; a failed test shows its output."""
        process = await start(*arguments, "--config", self._file, cwd=self._directory)
        try:
            yield
        finally:
            if process.returncode is None:
                process.terminate()
            print(arguments, *(told.decode() for told in await process.communicate()), sep="\n")


async def test_nodes_join_are_replaced_and_leave_while_clients_write(tmp_path: Path) -> None:
    config = on_free_ports(load(DATACENTERS))
    ring = Ring(with_nodes(config, eu_4="a", eu_5="b"), tmp_path)
    async with (
        LocalCluster(config, tmp_path / "data") as cluster,
        crdtkv.connect(*addresses(config, "eu"), datacenter="eu", failover=False) as eu,
        crdtkv.connect(*addresses(config, "us"), datacenter="us", failover=False) as us,
        ring.node("eu-4"),
        ring.node("eu-5"),
    ):
        async with Load(eu) as writes:
            await ring.change("join", "eu-4")
            assert {node.name for node in eu.topology.nodes} == {"eu-1", "eu-2", "eu-3", "eu-4"}
            assert writes.refused == writes.unknown == {}

            await cluster.nodes["eu-2"].kill()
            await ring.change("replace", "eu-2", "--with", "eu-5")

            await ring.change("leave", "eu-1")
            async with asyncio.timeout(30):
                await cluster.nodes["eu-1"].wait()
            assert "it has handed over its data" in cluster.nodes["eu-1"].log_file.read_text()
            await writes.more(100)
        assert writes.refused == {}
        await eventually(lambda: nodes_of(eu), lambda names: names == ["eu-3", "eu-4", "eu-5"])
        await us.put("from us", 1, consistency=EACH_QUORUM)
        await nothing_lags(eu, us)
        await writes.assert_kept(eu, us)


@pytest.mark.night
async def test_a_change_waits_for_nats_and_for_a_node_that_is_down(tmp_path: Path) -> None:
    whole = load(DATACENTERS)
    config = on_free_ports(whole.model_copy(update={"datacenters": {"eu": whole.datacenters["eu"]}}))
    ring = Ring(with_nodes(config, eu_4="d"), tmp_path)
    async with LocalCluster(config, tmp_path / "data") as cluster, crdtkv.connect(*addresses(config, "eu")) as kv:
        async with Load(kv, workers=2) as writes:
            begun = await ring.run("join", "eu-4", "--wait", "2")
            assert (begun.code, "not done yet" in begun.complaint) == (1, True), begun
            assert "waiting for eu-4" in (await ring.run("ring")).err
            refused = await ring.run("leave", "eu-1")
            assert (refused.code, "already in progress" in refused.complaint) == (2, True), refused
            await cluster.nats["eu"].stop()
            async with ring.node("eu-4"):
                await writes.more(50)
                await cluster.nats["eu"].start()
                await ring.change("join", "eu-4")
                await writes.more(50)
                await ring.change("leave", "eu-4")
            assert writes.refused == writes.unknown == {}
        await writes.assert_kept(kv)


@pytest.mark.night
async def test_the_share_of_a_node_that_stays_down_is_taken_over_until_it_is_back(tmp_path: Path) -> None:
    whole = load(DATACENTERS)
    one = whole.model_copy(update={"datacenters": {"eu": whole.datacenters["eu"]}})
    config = on_free_ports(with_nodes(one, eu_4="a"))
    config = config.model_copy(update={"membership": MembershipConfig(remove_after_s=2)})
    ring = Ring(config, tmp_path)
    async with LocalCluster(config, tmp_path / "data") as cluster, crdtkv.connect(*addresses(config, "eu")) as kv:
        async with Load(kv, workers=2) as writes:
            await writes.more(50)
            await cluster.nodes["eu-2"].kill()
            await eventually(lambda: weights(kv), lambda found: found["eu-2"] == 0)
            told = await ring.run("status")
            assert (told.code, "eu-2 has been down for a long time" in told.err) == (1, True), told
            await writes.more(50)
            await cluster.nodes["eu-2"].start()
            await eventually(lambda: weights(kv), lambda found: found["eu-2"] == 1)

            await cluster.nodes["eu-3"].kill()
            await ring.change("leave", "eu-3", "--lost")
            assert await nodes_of(kv) == ["eu-1", "eu-2", "eu-4"]
            await writes.more(50)
        assert writes.refused == {}
        await writes.assert_kept(kv)


@pytest.mark.night
@pytest.mark.parametrize("target", [("--target", "0.1"), ("--target-wait", "0.01")], ids=["cpu", "wait"])
async def test_nodes_join_and_leave_as_the_load_demands(tmp_path: Path, target) -> None:
    whole = load(DATACENTERS)
    config = on_free_ports(whole.model_copy(update={"datacenters": {"eu": whole.datacenters["eu"]}}))
    ring = Ring(with_nodes(config, eu_4="a"), tmp_path)
    scaling = ("--min", "3", "--max", "4", *target, "--measure", "1", "--up-after", "1", "--down-after", "3")
    async with (
        LocalCluster(config, tmp_path / "data"),
        crdtkv.connect(*addresses(config, "eu")) as kv,
        ring.node("eu-4"),
        ring.running("autoscale", *scaling, "--start", "touch {node}.started", "--stop", "touch {node}.stopped"),
    ):
        async with Load(kv, workers=8) as writes:
            await eventually(lambda: weights(kv), lambda found: found.get("eu-4") == 1)
            assert (tmp_path / "eu-4.started").exists()
            told = await ring.run("rebalance", "--by", "disk", "--measure", "0.1")
            assert (told.code, "nothing to move" in told.out) == (0, True), told
        await eventually(lambda: weights(kv), lambda found: "eu-4" not in found)
        await eventually(lambda: asyncio.to_thread((tmp_path / "eu-4.stopped").exists), bool)
        await writes.assert_kept(kv)


async def test_the_autoscaler_aborts_the_join_of_a_spare_that_never_starts(tmp_path, monkeypatch):
    monkeypatch.setattr(autoscaler, "STALLED_S", 1)
    config, said = on_free_ports(only(load(DATACENTERS), "eu")), []
    grown = with_nodes(config, eu_4="a")
    async with LocalCluster(config, tmp_path), crdtkv.connect(config) as kv:
        scaler = autoscaler.Autoscaler(kv, ScalingRules(4, 4), 0.1, autoscaler.Commands("", ""), print, said.append)
        await scaler._decide(grown)
        assert said == ["the ring change makes no progress; aborting it"]
        await eventually(kv.status, lambda nodes: not any(one and "eu-4" in one["ring"] for one in nodes.values()))
        ring = Ring(grown, tmp_path)
        async with ring.node("eu-4"):
            await ring.change("join", "eu-4")


async def test_a_cluster_starts_again_although_a_node_has_left(tmp_path: Path) -> None:
    whole = load(DATACENTERS)
    config = with_nodes(
        on_free_ports(whole.model_copy(update={"datacenters": {"eu": whole.datacenters["eu"]}})), eu_4="a"
    )
    ring = Ring(config, tmp_path)
    async with LocalCluster(config, tmp_path / "data") as cluster:
        assert cluster.outside == []
        await ring.change("leave", "eu-4")
    async with LocalCluster(config, tmp_path / "data") as cluster:
        assert cluster.outside == ["eu-4"]
        await ring.change("join", "eu-4")
        await cluster.ready("eu-4")


async def test_up_grows_to_the_least_number_of_nodes(tmp_path: Path) -> None:
    whole = load(DATACENTERS)
    # Added nodes take the next ports, so these must belong to this test, too.
    config = on_ports(whole.model_copy(update={"datacenters": {"eu": whole.datacenters["eu"]}}), free_block())
    ring = Ring(config, tmp_path)
    async with ring.running("up", "--data", tmp_path / "data", "--autoscale", "4..5"):

        async def nodes() -> list[str]:
            try:
                async with crdtkv.connect(*addresses(config, "eu")) as kv:
                    return await nodes_of(kv)
            except crdtkv.NoNodeReachable:
                return []

        await eventually(nodes, lambda found: found == ["eu-1", "eu-2", "eu-3", "eu-4"])
    refused = await ring.run("up", "--data", str(tmp_path / "data"), "--autoscale", "5..4")
    assert (refused.code, "such as 3..5" in refused.complaint) == (2, True)


async def weights(kv: Client) -> dict[str, float]:
    """Return the weights on which all live nodes agree; -1 for nodes on which they do not."""
    rings = [node["ring"] for node in (await kv.status()).values() if node is not None]
    return {name: one if all(ring.get(name) == one for ring in rings) else -1 for name, one in rings[0].items()}


async def nodes_of(kv: Client) -> list[str]:
    return [name for name, node in (await kv.status()).items() if node is not None]
