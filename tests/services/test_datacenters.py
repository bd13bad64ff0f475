"""A data center is added to a running cluster, and removed, while clients write; no other node restarts."""

import asyncio
import contextlib
import shutil
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path

import pytest
import pytest_asyncio

import crdtkv
from crdtkv.config.loader import dump, load
from crdtkv.config.model import ClusterConfig
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from tests.integration.conftest import DATACENTERS, addresses
from tests.integration.program import Outcome, run
from tests.integration.waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="module")


def with_a_third(config: ClusterConfig) -> ClusterConfig:
    """Return the example's configuration with a data center `ap` of one node."""
    fields = config.model_dump(mode="json")
    first, *_ = fields["datacenters"].values()
    fields["datacenters"]["ap"] = first | {"nodes": [first["nodes"][0] | {"name": "ap-1"}]}
    return on_free_ports(ClusterConfig.model_validate(fields))


@pytest_asyncio.fixture(loop_scope="module")
async def files(tmp_path: Path) -> AsyncIterator[Path]:
    """The configurations before and after: `two.yaml` and `three.yaml`."""
    three = with_a_third(load(DATACENTERS))
    two = three.model_copy(update={"datacenters": {name: three.datacenters[name] for name in ("eu", "us")}})
    (tmp_path / "two.yaml").write_text(dump(two))
    (tmp_path / "three.yaml").write_text(dump(three))
    yield tmp_path


async def datacenter(files: Path, *arguments: str) -> Outcome:
    return await run("datacenter", *arguments, "--config", files / "three.yaml", cwd=files)


async def held(config: ClusterConfig, name: str) -> set[str | bytes]:
    """Return the keys that a data center holds; none while it is being filled."""
    async with crdtkv.connect(*addresses(config, name), datacenter=name, failover=False) as kv:
        try:
            return {key async for key, _ in kv.scan("k")}
        except crdtkv.Unavailable:
            return set()


async def begin_to_add_ap(config: ClusterConfig) -> None:
    """Do what `datacenter add` does until it is interrupted: eu knows ap, and us says that it was removed."""
    async with crdtkv.connect(*addresses(config, "ap"), datacenter="ap", failover=False) as kv:
        await kv.change_datacenter("fill", "ap")
    peer = config.description_of("ap", "eu")
    async with crdtkv.connect(*addresses(config, "eu"), datacenter="eu", failover=False) as kv:
        await kv.change_datacenter("add", "ap", peer.nats_url, [(one.name, one.host, one.port) for one in peer.nodes])


async def why_it_stops(config: ClusterConfig, directory: Path) -> str:
    """Start `ap` on its old disks; return what its node says when it stops: at its start, or soon after."""
    cluster = LocalCluster(config, directory, datacenters=["ap"])
    with contextlib.suppress(crdtkv.CrdtkvError):
        await cluster.start()
    old = cluster.nodes["ap-1"]
    await eventually(lambda: asyncio.sleep(0, old.is_running), lambda is_running: not is_running)
    await cluster.stop()
    return old.last_words(1)


@pytest.mark.night
async def test_one_is_added_and_another_removed_under_load(files: Path) -> None:
    two, three = load(files / "two.yaml"), load(files / "three.yaml")
    acknowledged: set[str | bytes] = set()
    is_over = asyncio.Event()

    async def write(name: str) -> None:
        async with crdtkv.connect(*addresses(two, name), datacenter=name) as kv:
            number = 0
            while not is_over.is_set():
                number += 1
                await kv.put(f"k:{name}:{number}", number)
                acknowledged.add(f"k:{name}:{number}")
                await asyncio.sleep(0.005)

    async with LocalCluster(two, files / "running") as running:
        processes = {name: child.pid for name, child in running.nodes.items()}
        refused = await datacenter(files, "add", "ap")
        assert refused.code == 2
        assert refused.complaint == "crdtkv: no response from ap-1 in ap: start all its nodes first"
        writing = [asyncio.create_task(write(name)) for name in ("eu", "us")]
        async with LocalCluster(three, files / "added", datacenters=["ap"]):
            await eventually(lambda: asyncio.sleep(0, len(acknowledged)), lambda count: count > 200)
            async with crdtkv.connect(*addresses(three, "ap"), datacenter="ap", failover=False) as kv:
                with pytest.raises(crdtkv.Unavailable, match="crdtkv datacenter add"):
                    await kv.put("k:early", 1)
            before = set(acknowledged)
            added = await datacenter(files, "add", "ap")
            assert added.code == 0, added.err
            assert added.out.splitlines()[-1] == "ap has caught up and serves reads"
            assert before <= await held(three, "ap")
            assert (await datacenter(files, "add", "ap")).code == 0, "again changes nothing"

            removed = await datacenter(files, "remove", "us")
            assert removed.code == 0, removed.err
            assert "us was removed" in removed.out
            is_over.set()
            await asyncio.gather(*writing)  # the client of us goes on elsewhere
            for name in ("eu", "ap"):
                found = await eventually(partial(held, three, name), lambda keys: keys >= acknowledged)
                assert found == acknowledged
            stopped = running.nodes["us-1"]
            await eventually(lambda: asyncio.sleep(0, stopped.is_running), lambda is_running: not is_running)
            assert "data center us was removed from the cluster" in stopped.last_words(5)
            assert {name: running.nodes[name].pid for name in ("eu-1", "eu-2", "eu-3")} == {
                name: processes[name] for name in ("eu-1", "eu-2", "eu-3")
            }
            assert (await datacenter(files, "remove", "us")).out == "us is not part of the cluster\n"


@pytest.mark.night
async def test_a_lost_one_is_removed_and_added_again_with_empty_disks_only(files: Path) -> None:
    three = load(files / "three.yaml")
    async with LocalCluster(three, files / "eu", datacenters=["eu"]):
        async with (
            LocalCluster(three, files / "us", datacenters=["us"]),
            LocalCluster(three, files / "ap", datacenters=["ap"]),
        ):
            async with crdtkv.connect(*addresses(three, "eu"), datacenter="eu", failover=False) as kv:
                assert set((await kv.put_many({f"k{number}": number for number in range(100)})).values()) == {None}
            await eventually(lambda: held(three, "ap"), lambda keys: len(keys) == 100)
        refused = await datacenter(files, "remove", "us")
        assert refused.code == 2
        assert "no node in ap responds" in refused.complaint
        assert "crdtkv datacenter remove ap --lost" in refused.complaint
        async with LocalCluster(three, files / "us", datacenters=["us"]):
            refused = await datacenter(files, "remove", "ap")
            assert refused.complaint == (
                "crdtkv: no response from ap-1 in ap: start all its nodes first; if it is permanently lost: "
                "crdtkv datacenter remove ap --lost"
            )
            removed = await datacenter(files, "remove", "ap", "--lost")
            assert removed.code == 0, removed.err
            assert "data center ap was removed from the cluster" in await why_it_stops(three, files / "ap")
            shutil.rmtree(files / "ap")
            async with LocalCluster(three, files / "ap", datacenters=["ap"]):
                await begin_to_add_ap(three)
                await eventually(lambda: held(three, "ap"), lambda keys: len(keys) == 100)
                added = await datacenter(files, "add", "ap")
                assert added.code == 0, added.err
                assert len(await held(three, "ap")) == 100
            shutil.rmtree(files / "ap")  # a member that loses everything needs no command
            async with LocalCluster(three, files / "ap", datacenters=["ap"]):
                assert len(await held(three, "ap")) == 100


async def test_two_lost_ones_are_removed_together(files: Path) -> None:
    three = load(files / "three.yaml")
    async with LocalCluster(three, files / "eu", datacenters=["eu"]):
        alone = await datacenter(files, "remove", "us", "--lost")
        assert "no node in ap responds" in alone.complaint
        removed = await datacenter(files, "remove", "us", "ap", "--lost")
        assert removed.code == 0, removed.err
        async with crdtkv.connect(*addresses(three, "eu"), datacenter="eu", failover=False) as kv:
            await kv.put("k", 1, consistency=crdtkv.EACH_QUORUM)


async def test_two_that_run_are_removed_in_turn_although_the_file_still_lists_the_first(files: Path) -> None:
    three = load(files / "three.yaml")
    async with LocalCluster(three, files / "all"):
        async with crdtkv.connect(*addresses(three, "ap"), datacenter="ap", failover=False) as kv:
            await kv.put("k", 1)
        removed = await datacenter(files, "remove", "us", "ap", "--wait", "40")
        assert removed.code == 0, removed.err
        assert len(await held(three, "eu")) == 1
