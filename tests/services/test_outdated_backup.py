"""`backup restore` of a backup that the horizons of its buckets have passed."""

import re
import time

import pytest

import crdtkv
from crdtkv.config.loader import parse
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.node.replica.horizons import flat_horizons
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.rocks import RocksStore
from tests.integration import program

pytestmark = pytest.mark.asyncio(loop_scope="session")
CONFIG = """
partitions: 4
buckets: {sessions: {gc_grace_s: 3600}, expired: {gc_grace_s: 3600}}
datacenters:
  eu:
    nats: {url: "nats://127.0.0.1:1", monitor_url: "http://127.0.0.1:2"}
    nodes: [{name: eu-1, port: 3, http_port: 4}]
"""


async def advance_horizons(cluster, *collected):
    """Leave on the disk what a collection would, which takes too long in real time."""
    await cluster.nodes["eu-1"].stop()
    store = RocksStore(cluster.directory / "eu-1" / "db")
    horizons = dict.fromkeys(cluster.config.all_buckets, int(time.time() * 1000))
    store.put(rows.HORIZONS, cbor.encode([True, flat_horizons(horizons)]))
    for identity in collected:
        store.delete(rows.data_row(storage_key_of(identity)))
        store.put(rows.POWER_LOSS, rows.IS_NEW)  # renews the actor
    store.commit()
    store.close()
    await cluster.start_node("eu-1")


async def with_guest(cluster):
    async with crdtkv.connect(cluster.config) as kv:
        await kv.set("roles").add("guest")
        return await kv.set("roles").members()


async def test_it_is_reported_by_bucket_and_needs_consent_only_where_no_release_allowed_it(tmp_path):
    place = str(tmp_path / "backups")

    async def restore(cluster, *options):
        return await program.run("backup", "restore", place, "--json", *options, cwd=cluster.directory)

    def outdated(outcome):
        assert outcome.code == 0, outcome.err
        names = [one["bucket"] for one in outcome.json["outdated_buckets"]]
        assert outcome.err.count("older than the horizon") == len(names)
        return names

    async with LocalCluster(on_free_ports(parse(CONFIG)), tmp_path / "old") as old:
        async with crdtkv.connect(old.config) as kv:
            for name, ttl in (("default", None), ("sessions", None), ("expired", 0.001)):
                await kv.bucket(name).put("key", 1, ttl=ttl)
            await kv.set("roles").add("admin")
        assert (await program.run("backup", "create", "--to", place, cwd=old.directory)).code == 0
        assert outdated(await restore(old)) == []
        await advance_horizons(old, identity_of("default", "set", "roles"))
        await with_guest(old)
        refused = await restore(old)
        assert refused.code == 2
        assert "in bucket sessions: select the other buckets with --bucket, or pass --allow-outdated" in refused.err
        assert outdated(await restore(old, "--bucket", "default")) == ["default"]
        assert outdated(await restore(old, "--allow-outdated")) == ["default", "sessions"]
        assert await with_guest(old) == {"guest"}, "the key may have expired and begun again"
    async with LocalCluster(on_free_ports(parse(CONFIG)), tmp_path / "new") as new:
        await advance_horizons(new)
        assert outdated(await restore(new, "--dry-run")) == ["default", "sessions"]
        await with_guest(new)
        assert (await restore(new)).json["written"] == 3
        assert await with_guest(new) == {"admin", "guest"}, "this cluster cannot have collected what it never had"


async def test_a_key_that_was_deleted_before_a_rebuild_is_listed_after_restores_from_both_clusters(tmp_path):
    async def backup(verb, name):
        done = await program.run("backup", verb, tmp_path / "backups", "--name", name, cwd=cluster.directory)
        assert done.code == 0, done
        return done

    config = on_free_ports(parse(CONFIG))
    async with LocalCluster(config, tmp_path / "1") as cluster, crdtkv.connect(config) as kv:
        await kv.put_many({"kept": 1, "deleted": 1})
        await backup("create", "first")
        await kv.delete("deleted")
        await backup("create", "second")
    async with LocalCluster(config, tmp_path / "2") as cluster:
        await backup("restore", "second")
        await backup("create", "third")
    async with LocalCluster(config, tmp_path / "3") as cluster:
        await backup("restore", "first")
        assert re.findall(r"uncertain: (\S+):", (await backup("restore", "third")).err) == ["default/register/deleted"]
