"""A restore into a cluster that has changed since the backup, or of which a part is down or lost."""

import asyncio
import itertools
import re
import shutil
from functools import partial
from pathlib import Path

import pytest

import crdtkv
from crdtkv import Bucket
from crdtkv.config.model import BucketConfig
from crdtkv.local.cluster import LocalCluster
from tests.integration import program
from tests.integration.waiting import eventually, put_all

from .test_total_loss import two_datacenters

pytestmark = pytest.mark.asyncio
#: More keys in a partition than one page of a scan has.
OLD = {f"k{number}": "old" for number in range(300)}


async def write_old(bucket: Bucket) -> None:
    await put_all(bucket, OLD)
    await bucket.set("roles").add("admin")
    await bucket.counter("visits").increment(100)
    await bucket.map("profile").register("mail").put("old")


async def write_new(bucket: Bucket) -> None:
    await put_all(bucket, {f"other{number}": 1 for number in range(1500)})
    for number in range(0, 300, 3):
        await bucket.delete(f"k{number}")
    await bucket.put("k1", "new")
    await bucket.put("k2", "new", ttl=0.001)
    await bucket.set("roles").delete()
    await bucket.counter("visits").delete()
    await bucket.map("profile").delete()


async def check(bucket: Bucket) -> None:
    expected = {key: None if number % 3 == 0 else "old" for number, key in enumerate(OLD)}
    assert await bucket.get_many(OLD) == expected | {"k1": "new", "k2": None}
    assert (await bucket.entry("k1")).siblings == ["new"]
    assert not [
        one
        for one in (bucket.set("roles"), bucket.counter("visits"), bucket.map("profile"))
        if (await one.entry()).exists
    ]


async def test_later_writes_win_in_a_recreated_bucket_and_in_a_new_cluster(tmp_path: Path) -> None:
    place = tmp_path / "backups"
    async with LocalCluster(two_datacenters(1), tmp_path / "old") as old, crdtkv.connect(old.config) as kv:
        run = partial(program.run, "backup", cwd=old.directory)
        await kv.create_bucket("logins", datacenters=["eu"])
        await write_old(kv.bucket("logins"))
        await write_old(kv)
        assert (await run("create", "--to", place)).code == 0
        await kv.drop_bucket("logins")
        assert "bucket logins has been dropped" in (await run("restore", place)).err
        await kv.create_bucket("logins")
        assert "dropped and created again" in (await run("restore", place)).err
        assert await kv.bucket("logins").get("k0") is None
        for verb in ("restore", "undelete"):
            assert "confined to eu" in (await run(verb, place, "--bucket", "logins")).complaint
        await write_new(kv.bucket("logins"))
        restored = await run("restore", place, "--bucket", "logins", "--allow-relocation", "--json")
        assert (restored.json["written"], restored.json["superseded"]) == (198, 105)
        assert restored.json["set_aside"] == restored.err.count("set aside: logins/") == 105
        await check(kv.bucket("logins"))

    async with LocalCluster(two_datacenters(1), tmp_path / "new") as new:
        run = partial(program.run, "backup", "restore", place, "--bucket", "default", cwd=new.directory)
        async with crdtkv.connect(new.config, datacenter="us") as us:
            await write_new(us)
            assert (await run()).code == 0
            await check(us)
            assert (await run("--merge", "--prefix", "k1")).code == 0
            assert (await us.entry("k1")).siblings == ["new", "old"]


@pytest.mark.parametrize("options", [(), ("--merge",)])
async def test_a_restore_lists_the_keys_that_undelete_or_import_have_copied(tmp_path: Path, options) -> None:
    place, file, config = tmp_path / "backups", tmp_path / "export.jsonl", two_datacenters(1)
    async with LocalCluster(config, tmp_path / "old") as old, crdtkv.connect(old.config) as kv:
        run = partial(program.run, cwd=old.directory)
        for key in ("undeleted", "imported", "imported:ended", "untouched"):
            await kv.put(key, 1)
            await kv.counter(key).increment(100)
            await kv.bcounter(key).increment(100)
            await kv.map(key).update(increment={"visits": 100})
            await kv.set(key).add("user", "admin")
        assert (await run("export", file, "--prefix", "imported")).code == 0
        await kv.set("imported").remove("admin")
        await kv.bcounter("imported:ended").decrement(100)
        for kind in ("register", "counter", "map", "set"):
            await kv.of_type(kind, "imported:ended").delete()
        assert (await run("backup", "create", place)).code == 0
    config = config.model_copy(update={"cluster": "other", "await_restore": True})
    async with LocalCluster(config, tmp_path / "new") as new:
        run = partial(program.run, cwd=new.directory)
        undelete = partial(run, "backup", "undelete", place, "-b", "default", "--prefix", "undeleted", "--yes")
        assert "waits for a restore" in (await undelete()).complaint
        assert [(await run("backup", "abandon")).code, (await run("import", file)).code] == [0, 0]
        assert (await undelete()).code == 0
        assert "merged into 'other'" in (await run("backup", "restore", place, "--dry-run")).err
        done = await run("backup", "restore", place, *options)
    kinds, keys = ("register", "counter", "bcounter", "map", "set"), ("undeleted", "imported", "imported:ended")
    listed = re.findall(r"(?:uncertain|set aside): default/(\w+)/(?!untouched)(\S*\w)", done.err)
    assert (done.code, sorted(listed)) == (0, sorted(itertools.product(kinds, keys)))


@pytest.mark.night
async def test_backups_and_restores_go_on_while_a_data_center_is_down(tmp_path: Path) -> None:
    place = tmp_path / "backups"
    async with LocalCluster(two_datacenters(1), tmp_path / "cluster") as cluster:
        run = partial(program.run, "backup", cwd=cluster.directory)
        async with crdtkv.connect(cluster.config, datacenter="eu") as kv:
            await kv.create_bucket("logins")
            await kv.create_bucket("orders", datacenters=["us"])
            await kv.bucket("logins").put("ada", 1)
            await cluster.nodes["us-1"].kill()
            assert (await run("create", "--to", place, "--wait", "0")).code == 3
            made = await run("create", "--to", place, "--wait", "0", "--allow-incomplete", "--json")
            assert (made.code, made.json["state"], made.json["missing_nodes"]) == (1, "incomplete", ["us-1"])
            await kv.drop_bucket("logins")
            assert "no node of us answers" in (await run("restore", place, "--bucket", "logins")).complaint
            assert (await run("restore", place, "--bucket", "logins", "--allow-incomplete")).code == 0
            assert await kv.bucket("logins").get("ada") == 1
        await cluster.start_node("us-1")
        async with crdtkv.connect(cluster.config, datacenter="us") as us:

            async def refused():
                return (await us.status())["us-1"]["restoring_buckets"] == ["logins"] and "logins" in us.buckets

            await eventually(refused, bool)
            assert (await run("restore", place, "--bucket", "logins", "--allow-incomplete")).code == 0
            assert not await refused()
            assert await us.bucket("logins").get("ada") == 1


async def test_a_rebuilt_data_center_waits_for_the_buckets_that_only_it_stored(tmp_path: Path) -> None:
    place, config = tmp_path / "backups", two_datacenters(1, orders=BucketConfig(datacenters=["us"]))
    async with LocalCluster(config.model_copy(update={"await_restore": True}), tmp_path / "cluster") as cluster:
        run = partial(program.run, "backup", cwd=cluster.directory)
        assert (await run("abandon")).code == 0
        async with crdtkv.connect(cluster.config, datacenter="us") as us:
            await us.bucket("orders").counter("invoice").increment(700)
            await us.put("shared", 1, consistency=crdtkv.EACH_QUORUM)
        assert (await run("create", "--to", place)).code == 0
        await cluster.nodes["us-1"].kill()
        await cluster.nats["us"].stop()
        shutil.rmtree(cluster.directory / "us-1")
        cluster.nats["us"].wipe()
        await cluster.nats["us"].start()
        await cluster.start_node("us-1")
        async with crdtkv.connect(cluster.config, datacenter="us") as us:
            invoice = us.bucket("orders").counter("invoice")
            await eventually(us.status, lambda nodes: nodes["us-1"]["restoring_buckets"] == ["orders"], 60)
            assert await us.get("shared") == 1
            assert "is due for orders" in (await run("create", "--to", place)).complaint
            (copy,) = (await run("create", "empty", "--dc", "us", "--json")).json
            assert "orders was waiting" in (await run("restore", copy["directory"], "--bucket", "orders")).complaint
            with pytest.raises(crdtkv.Unavailable, match="backup restore"):
                await invoice.increment()
            assert (await run("restore", place, "--bucket", "orders")).code == 0
            assert await invoice.value() == 700


async def test_no_bucket_stays_paused_after_an_outage_or_a_repeated_restore(tmp_path: Path) -> None:
    place, decided = tmp_path / "backups", two_datacenters(1, default=BucketConfig(conditional_datacenter="eu"))
    async with LocalCluster(decided, tmp_path / "old") as old:
        assert (await program.run("backup", "create", "--to", place, cwd=old.directory)).code == 0
    async with LocalCluster(two_datacenters(1), tmp_path / "new") as new, crdtkv.connect(new.config) as kv:
        restore = partial(program.run, "backup", "restore", place, cwd=new.directory)
        await new.nodes["us-1"].kill()
        assert (await restore("--allow-incomplete")).code == 0
        assert (await kv.describe_bucket("default")).conditional_datacenter is None
        await new.start_node("us-1")
        await kv.alter_bucket("default", conditional_datacenter="paused")  # what a killed restore leaves
        assert (await restore()).code == 0
        assert (await kv.describe_bucket("default")).conditional_datacenter == "eu"


async def test_a_restore_names_accept_loss_if_shards_wait_for_it(tmp_path: Path) -> None:
    config = two_datacenters(2)
    config = config.model_copy(update={"datacenters": {"eu": config.datacenters["eu"]}})
    async with LocalCluster(config, tmp_path / "cluster") as cluster, crdtkv.connect(config) as kv:
        run = partial(program.run, cwd=cluster.directory)
        await kv.put("key", "old")
        assert (await run("backup", "create", "--to", tmp_path / "backups")).code == 0
        for name, node in cluster.nodes.items():
            await node.kill()
            shutil.rmtree(cluster.directory / name)
        for name in list(cluster.nodes):
            await cluster.start_node(name, ready=False)
        await eventually(kv.status, lambda nodes: all(one and one.get("lost_shards") for one in nodes.values()))
        assert "crdtkv accept-loss --dc eu" in (await run("backup", "restore", tmp_path / "backups")).complaint
        assert (await run("accept-loss", "--yes")).code == 0
        assert (await run("backup", "restore", tmp_path / "backups")).code == 0
        assert await kv.get("key") == "old"


async def test_a_lost_disk_cannot_return_after_a_restore_with_the_old_nats_data(tmp_path: Path) -> None:
    config = two_datacenters(2)
    config = config.model_copy(update={"datacenters": {"eu": config.datacenters["eu"]}})
    async with LocalCluster(config, tmp_path / "cluster") as cluster, crdtkv.connect(config, timeout=30) as kv:
        run, home = partial(program.run, cwd=cluster.directory), cluster.directory / "eu-2"
        await kv.bcounter("stock").increment(10)
        assert (await run("backup", "create", "--to", tmp_path / "backups")).code == 0
        for loss in (1, 2):  # the document of the first disks would make learners of the third
            for name, node in cluster.nodes.items():
                await node.kill()
                (cluster.directory / name).rename(tmp_path / f"{name}.{loss}")
            for name in cluster.nodes:
                await cluster.start_node(name, ready=False)
            await eventually(kv.status, lambda nodes: all(one and one.get("lost_shards") for one in nodes.values()))
            assert (await run("accept-loss", "--yes")).code == 0
        assert (await run("backup", "restore", tmp_path / "backups")).code == 0
        await cluster.nodes["eu-2"].stop()
        home.rename(tmp_path / "present")
        (tmp_path / "eu-2.1").rename(home)
        for starts in (1, 2):  # with NATS, and without
            await cluster.start_node("eu-2", ready=False)
            await eventually(partial(asyncio.sleep, 0), lambda _: not cluster.nodes["eu-2"].is_running)
            assert (home / "node.log").read_text().count("this disk of eu-2 was replaced") == starts
            await cluster.nats["eu"].stop()
        assert await kv.bcounter("stock").value(consistency="ONE") == 10


async def test_a_disk_from_before_a_rebuild_is_refused_and_changes_nothing(tmp_path: Path) -> None:
    place, config = tmp_path / "backups", two_datacenters(2)
    config = config.model_copy(update={"datacenters": {"eu": config.datacenters["eu"]}})
    async with LocalCluster(config, tmp_path / "old") as old, crdtkv.connect(config) as kv:
        await kv.put("price", 1)
        assert (await program.run("backup", "create", "--to", place, cwd=old.directory)).code == 0
        await kv.put("damage", 1, consistency="ALL")
    async with LocalCluster(config.model_copy(update={"await_restore": True}), tmp_path / "new") as new:
        assert (await program.run("backup", "restore", place, "--name", "latest", cwd=new.directory)).code == 0
        await new.nodes["eu-2"].stop()
        (new.directory / "eu-2").rename(tmp_path / "eu-2")
        shutil.copytree(old.directory / "eu-2", new.directory / "eu-2")
        with pytest.raises(crdtkv.CrdtkvError, match="eu was rebuilt from a backup, and the disk of eu-2"):
            await new.start_node("eu-2")
        shutil.rmtree(new.directory / "eu-2")
        (tmp_path / "eu-2").rename(new.directory / "eu-2")
        await new.start_node("eu-2")
        async with crdtkv.connect(config, timeout=30) as kv:
            assert await kv.get_many(["price", "damage"]) == {"price": 1, "damage": None}
