"""A restore into two data centers that have not yet exchanged their latest writes."""

import pytest

import crdtkv
from crdtkv.backup.restoring import Restore
from crdtkv.backup.tally import Tally
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.ring.shards import Placement
from crdtkv.testing import Cluster


async def backup_of(*keys):
    async with crdtkv.embedded() as lost:
        for key in keys:
            await lost.put(key, "old")
            identity = identity_of("default", "register", key)
            (held,) = (await lost.inspect(identity)).values()
            yield identity, Entry.from_bytes(held.encoded)


@pytest.mark.parametrize("datacenter", ["eu", "us"])
async def test_a_restore_keeps_newer_writes_that_only_one_datacenter_has(datacenter):
    expected = {"replaced": ["new"], "deleted": [], "untouched": ["old"]}
    saved, tally = [found async for found in backup_of(*expected)], Tally()
    with Cluster(nodes=1) as cluster:
        async with crdtkv.connect(cluster.url("eu")) as eu, crdtkv.connect(cluster.url("us")) as us:
            clients = {"eu": eu, "us": us}
            cluster.cut("eu", "us")
            await clients[datacenter].put_many({"replaced": "new", "deleted": "new"})
            await clients[datacenter].delete("deleted")
            await Restore(clients, {"default": Placement()}, tally, mib_per_s=1024).run(saved)
            cluster.heal()
            cluster.settle()
            for kv in clients.values():
                assert {key: (await kv.entry(key)).siblings for key in expected} == expected
    assert (tally.counts["written"], tally.counts["superseded"]) == (1, 2)
