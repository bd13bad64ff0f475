"""Real nodes after a kill, a restored snapshot, and the loss of every replica."""

import asyncio
import shutil
import signal

import pytest

from crdtkv import Unavailable, connect
from crdtkv.config.loader import load
from crdtkv.config.selection import only
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from tests.integration.conftest import DATACENTERS
from tests.integration.program import run
from tests.integration.waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")


async def test_a_kill_keeps_the_actor_a_snapshot_ends_it_and_a_total_loss_needs_an_operator(tmp_path):
    config = on_free_ports(only(load(DATACENTERS), "eu"))
    async with LocalCluster(config, tmp_path) as cluster, connect(config) as kv:
        node, data = cluster.nodes["eu-1"], tmp_path / "eu-1"

        async def actor():
            return (await eventually(kv.status, lambda status: all(status.values())))["eu-1"]["actor"]

        first = await actor()
        await node.kill()
        await cluster.start_node("eu-1")
        assert await actor() == first

        await eventually(kv.status, lambda status: all(one and len(one["peers_up"]) == 2 for one in status.values()))
        node.send_signal(signal.SIGSTOP)
        await asyncio.to_thread(shutil.copytree, data, tmp_path / "snapshot")
        node.send_signal(signal.SIGCONT)
        await kv.put("key", "acknowledged", consistency="LOCAL_ALL")
        await node.kill()
        shutil.rmtree(data)
        (tmp_path / "snapshot").rename(data)
        await cluster.start_node("eu-1")
        assert not (await actor()).startswith(first)
        assert await kv.get("key") == "acknowledged"
        renewals = {name: one["counters"].get("incarnations_renewed", 0) for name, one in (await kv.status()).items()}
        assert renewals == {"eu-1": 1, "eu-2": 0, "eu-3": 0}

        for name, process in cluster.nodes.items():
            await process.kill()
            cluster.wipe_node(name)
        await asyncio.gather(*(cluster.start_node(name, ready=False) for name in cluster.nodes))
        await eventually(kv.status, lambda status: all(one and one["lost_shards"] for one in status.values()))
        asked = await run("accept-loss", cwd=tmp_path)
        assert (asked.code, asked.out.count("no intact replica")) == (1, 3)
        with pytest.raises(Unavailable):
            await kv.get("key", consistency="ONE")
        assert (await run("accept-loss", "--yes", cwd=tmp_path)).code == 0
        assert await kv.get("key") is None
