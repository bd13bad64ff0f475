"""A cluster of one node has no replica that could fill an empty store."""

import pytest

import crdtkv
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.storage import identity, rows
from crdtkv.storage.rocks import RocksStore
from crdtkv.testing.base import config_of
from tests.integration import program
from tests.integration.waiting import eventually


@pytest.mark.asyncio
async def test_a_copy_older_than_the_grace_period_is_served_once_the_loss_is_accepted(tmp_path):
    async def accepted():
        await program.run("accept-loss", "--yes", cwd=tmp_path)
        try:
            return [await kv.get("k", timeout=1)]
        except crdtkv.CrdtkvError:
            return []

    config = on_free_ports(config_of(["eu"], 1, ()))
    async with LocalCluster(config, tmp_path) as cluster, crdtkv.connect(cluster.config) as kv:
        await kv.put("k", 1)
        await cluster.nodes["eu-1"].kill()
        [data] = [file.parent for file in tmp_path.rglob(identity.FILE_NAME)]
        identity.disown(identity.IdentityFile(data))
        store = RocksStore(data / "db", 8, 8)
        store.put(rows.ALIVE_AT, bytes(8))
        store.commit()
        store.close()
        await cluster.start_node("eu-1", ready=False)
        assert await eventually(accepted, bool) == [1]
