"""The procedures of docs/separate-networks.md: each command reaches the nodes of one data center only."""

import asyncio
import signal
import sys
from functools import partial

import pytest

import crdtkv
from crdtkv.backup.refusing import change_restores
from crdtkv.config.loader import dump
from crdtkv.local import cluster as local_cluster
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.local.processes import Child
from crdtkv.ring.restores import Missed
from crdtkv.version import CLUSTER_VERSION
from tests.integration import program
from tests.integration.waiting import eventually, put_all

from .test_total_loss import two_datacenters

pytestmark = pytest.mark.asyncio

KEYS = {f"k{number}": number for number in range(200)}
AT_THE_LAST_VERSION = """
from crdtkv.cli.app import main
from crdtkv.config import model
model.CLUSTER_VERSION -= 1
main()
"""


async def commands_in(cluster, datacenter):
    """Return what runs the program with a file in which the other data center's nodes have closed ports."""
    closed, own = on_free_ports(cluster.config).datacenters, cluster.config.datacenters
    seen = {name: one.model_copy(update={"nodes": closed[name].nodes}) for name, one in own.items()}
    directory = cluster.directory / f"in-{datacenter}"
    directory.mkdir()
    config = cluster.config.model_copy(update={"datacenters": seen | {datacenter: own[datacenter]}})
    (directory / "datacenters.yaml").write_text(dump(config))
    run = partial(program.run, cwd=directory)
    assert (await run("lag", "--wait", "50")).code == 0
    return run


def connect(cluster, datacenter):
    return crdtkv.connect(cluster.config, datacenter=datacenter, failover=False)


async def test_a_data_center_that_answers_through_nats_is_healthy(tmp_path):
    async with LocalCluster(two_datacenters(1), tmp_path) as cluster:
        in_eu = await commands_in(cluster, "eu")
        examined = await in_eu("doctor", "--json")
        of_this_machine = {"disks are fast", "disks have reserves, and are evenly used"}
        assert {area for area, problems in examined.json.items() if problems} <= of_this_machine, examined
        assert "reaches us only through NATS: run `crdtkv doctor` there too" in examined.err
        refused = await in_eu("datacenter", "remove", "us")
        assert "reaches us only through NATS" in refused.complaint
        assert "--lost" not in refused.err
        assert "in one data center, pass --dc" in (await in_eu("backup", "abandon")).complaint


@pytest.mark.night
async def test_the_cluster_is_upgraded_from_each_data_center(tmp_path, monkeypatch):
    monkeypatch.setattr(local_cluster, "Child", Child)
    monkeypatch.setattr(
        local_cluster, "crdtkv_command", lambda *words: [sys.executable, "-c", AT_THE_LAST_VERSION, *map(str, words)]
    )
    async with LocalCluster(two_datacenters(1), tmp_path) as cluster:
        in_eu, in_us = await commands_in(cluster, "eu"), await commands_in(cluster, "us")

        async def versions():
            nodes = (await in_eu("status", "--json")).json
            assert (nodes["us"]["us-1"]["relayed_by"], "relayed_by" in nodes["eu"]["eu-1"]) == ("eu-1", False)
            return nodes["eu"]["eu-1"]["cluster_version"], nodes["us"]["us-1"]["cluster_version"]

        await cluster.nodes["us-1"].stop()
        assert (await in_eu("upgrade")).complaint == "crdtkv: no node in us responds: wait for it to recover"
        await cluster.nats["us"].stop()
        await eventually(partial(in_eu, "upgrade"), lambda told: "datacenter remove us --lost" in told.complaint)
        assert (await in_eu("doctor", "--json")).json["all nodes answer"] != []
        await cluster.nats["us"].start()
        await cluster.start_node("us-1")
        for run in (in_eu, in_us):
            assert (await run("lag", "--wait", "50")).code == 0

        assert await versions() == (CLUSTER_VERSION - 1, CLUSTER_VERSION - 1)
        first = await in_eu("upgrade")
        assert (first.code, "run `crdtkv upgrade` there too" in first.err) == (1, True), first
        assert await versions() == (CLUSTER_VERSION, CLUSTER_VERSION - 1)
        assert (await in_us("upgrade")).code == 0
        assert await versions() == (CLUSTER_VERSION, CLUSTER_VERSION)


@pytest.mark.night
async def test_a_dropped_bucket_is_restored_into_a_running_cluster(tmp_path):
    place = tmp_path / "backups"
    async with LocalCluster(two_datacenters(3), tmp_path) as cluster, connect(cluster, "eu") as eu:
        in_eu, in_us = await commands_in(cluster, "eu"), await commands_in(cluster, "us")
        await eu.create_bucket("carts")
        await put_all(eu.bucket("carts"), KEYS)
        assert (await in_eu("backup", "create", place, "--dc", "eu")).code == 0
        assert (await in_eu("bucket", "drop", "carts", "--yes")).code == 0
        first = await in_eu("backup", "restore", place, "--bucket", "carts")
        assert (first.code, "us will refuse applications for carts," in first.err) == (1, True), first
        assert await eu.bucket("carts").get_many(KEYS) == KEYS
        async with connect(cluster, "us") as us:
            await us.put("of another bucket", 1)
            second = await in_us("backup", "restore", place, "--bucket", "carts", "--json")
            assert (second.code, second.json["unchanged"]) == (0, len(KEYS)), second
            assert await us.bucket("carts").get_many(KEYS) == KEYS


@pytest.mark.night
async def test_a_restore_in_each_data_center_rebuilds_the_cluster(tmp_path):
    place, later = tmp_path / "backups", tmp_path / "later"
    async with LocalCluster(two_datacenters(1), tmp_path / "old") as old, connect(old, "us") as us:
        await us.create_bucket("orders", datacenters=["us"])
        await us.bucket("orders").put("order", 1)
        await put_all(us, KEYS)
        await us.bcounter("seats").increment(10)
        await us.set("session").add("old")
        await us.set("session").expire(3600)
        in_us = await commands_in(old, "us")
        assert (await in_us("backup", "create", place, "--dc", "us")).code == 0
        await us.put("later", 1)
        assert (await in_us("backup", "create", later, "--dc", "us")).code == 0
        nothing_lacks = await in_us("backup", "restore", place)
        assert (nothing_lacks.code, "refuse" in nothing_lacks.err) == (0, False), nothing_lacks

    async with LocalCluster(two_datacenters(1), tmp_path / "new") as new:
        in_eu, in_us = await commands_in(new, "eu"), await commands_in(new, "us")
        async with connect(new, "eu") as eu, connect(new, "us") as us:
            await us.delete("k0")
            await us.put("k1", "new")
            await us.set("session").add("new")
            await us.set("session").expire(1800)
            assert "without --online" in (await in_eu("backup", "restore", place, "--online")).err
            assert await us.get("k2") is None

            first = await in_eu("backup", "restore", place)
            assert (first.code, "now run the same restore in us" in first.err) == (1, True), first
            assert "skipping bucket orders" in first.err
            assert await eu.get("k2") == 2
            await eu.delete("k3")
            await eu.set("session").expire(7200)  # its earlier expiry had it set aside
            await eu.bcounter("seats").decrement(4)
            with pytest.raises(crdtkv.Unavailable, match="backup restore"):
                await us.delete("k2", timeout=0.5)

            other = await in_us("backup", "restore", later)
            assert (other.code, "us waits for a restore of bucket default" in other.err) == (2, True), other
            second = await in_us("backup", "restore", place)
            assert (second.code, "set aside: default/set/session" in second.err) == (0, True), second
            for kv in (eu, us):
                assert await kv.get_many([*KEYS, "later"]) == KEYS | {
                    "k0": None,
                    "k1": "new",
                    "k3": None,
                    "later": None,
                }
                assert (await kv.entry("k1")).siblings == ["new"]
                assert (await kv.bcounter("seats").entry()).value == 6
            assert await us.bucket("orders").get("order") == 1


@pytest.mark.night
async def test_a_cluster_that_awaits_its_restore_serves_after_a_run_in_each_data_center(tmp_path):
    place = tmp_path / "backups"
    async with LocalCluster(two_datacenters(1), tmp_path / "old") as old, connect(old, "eu") as eu:
        await eu.create_bucket("locks", conditional_datacenter="us")
        await eu.alter_bucket("default", consistency="ONE")
        await put_all(eu, KEYS)
        await eu.create_bucket("orders", datacenters=["us"])
        assert (await program.run("lag", "--wait", "50", cwd=old.directory)).code == 0
        async with connect(old, "us") as us:
            await eventually(us.describe_buckets, lambda buckets: "orders" in [one.name for one in buckets])
            await us.bucket("orders").put("order", 1)
        for name in ("eu", "us"):
            made = await program.run("backup", "create", place, "--dc", name, "--name", name, cwd=old.directory)
            assert made.code == 0, made
    async with LocalCluster(two_datacenters(1).model_copy(update={"await_restore": True}), tmp_path / "new") as new:
        in_eu, in_us = await commands_in(new, "eu"), await commands_in(new, "us")
        of_eu, of_us = ("--name", "eu", "-b", "default", "-b", "locks"), ("--name", "us", "-b", "orders")
        for run, options, code in ((in_eu, of_eu, 1), (in_us, of_eu, 0), (in_us, of_us, 1), (in_eu, of_us, 0)):
            told = await run("backup", "restore", place, *options)
            assert told.code == code, told
        for run, datacenter in ((in_eu, "eu"), (in_us, "us")):
            assert (await run("backup", "abandon", "--dc", datacenter)).out == "no bucket was waiting\n"
        for datacenter in ("eu", "us"):
            async with connect(new, datacenter) as kv:
                assert await kv.get_many(KEYS) == KEYS
                assert (await kv.describe_bucket("default")).consistency == "ONE"
                assert await kv.bucket("locks").get("k") is None
                assert await kv.bucket("orders").get("order") == 1


async def with_a_dropped_bucket(cluster, place):
    """Back up and drop `carts`; return the program in each data center, and the command that restores the bucket."""
    in_eu, in_us = await commands_in(cluster, "eu"), await commands_in(cluster, "us")
    async with connect(cluster, "eu") as eu:
        await eu.create_bucket("carts")
        await put_all(eu.bucket("carts"), KEYS)
    assert (await in_eu("backup", "create", place, "--dc", "eu")).code == 0
    assert (await in_eu("bucket", "drop", "carts", "--yes")).code == 0
    return in_eu, in_us, ("backup", "restore", place, "--bucket", "carts")


async def assert_served_everywhere(cluster):
    for datacenter in cluster.config.datacenters:
        async with connect(cluster, datacenter) as kv:
            assert await kv.bucket("carts").get_many(KEYS) == KEYS


@pytest.mark.night
async def test_a_refused_restore_changes_nothing(tmp_path):
    async with LocalCluster(two_datacenters(1), tmp_path) as cluster, connect(cluster, "eu") as eu:
        in_eu, _, restore = await with_a_dropped_bucket(cluster, tmp_path / "backups")

        async def state():
            node = (await eu.status())["eu-1"]
            return node["counters"].get("geo_sessions"), node["restores"], sorted(node["buckets"])

        assert (await in_eu("lag", "--wait", "50")).code == 0
        before = await state()
        for wrong in (("--name", "no-such-backup"), ("--bucket", "no-such-bucket"), ("--online",)):
            refused = await in_eu(*restore, *wrong)
            assert (refused.code, await state()) == (2, before), refused


@pytest.mark.night
async def test_allow_incomplete_leaves_the_live_buckets_of_other_data_centers_in_service(tmp_path):
    """Scripts of release 0.5.0 restore in this way from a machine that reaches one data center."""
    place = tmp_path / "backups"
    async with LocalCluster(two_datacenters(1), tmp_path) as cluster, connect(cluster, "us") as us:
        in_eu, _, restore = await with_a_dropped_bucket(cluster, place)
        await us.create_bucket("carts")
        assert (await in_eu("lag", "--wait", "50")).code == 0
        done = await in_eu(*restore, "--allow-incomplete", "--json")
        assert (done.code, done.json["written"]) == (0, len(KEYS)), done
        assert "us answers only through NATS, so it counts as down" in done.err
        assert "applications in us are not stopped" in done.err
        assert (await in_eu("repair", "--between", "eu", "us")).code == 0
        await assert_served_everywhere(cluster)


@pytest.mark.night
async def test_of_two_runs_that_began_together_the_first_data_center_goes_on(tmp_path):
    async with LocalCluster(two_datacenters(1), tmp_path) as cluster:
        in_eu, in_us, restore = await with_a_dropped_bucket(cluster, tmp_path / "backups")
        async with connect(cluster, "eu") as eu, connect(cluster, "us") as us:
            notes = [Missed("eu", "carts", 1), Missed("us", "carts", 1)]
            for name, client in {"eu": eu, "us": us}.items():
                await change_restores({name: client}, lambda known, here=name: known.noting(notes, here))
        refused = await in_us(*restore)
        assert (refused.code, "First finish the restore in eu" in refused.err) == (2, True), refused
        assert [(await run(*restore)).code for run in (in_eu, in_us)] == [1, 0]
        await assert_served_everywhere(cluster)


@pytest.mark.night
async def test_a_run_can_be_resumed_in_a_data_center_that_once_waited_for_another(tmp_path):
    async with LocalCluster(two_datacenters(1), tmp_path) as cluster:
        in_eu, in_us, restore = await with_a_dropped_bucket(cluster, tmp_path / "backups")
        assert [(await run(*restore)).code for run in (in_eu, in_us)] == [1, 0]
        assert (await in_eu("bucket", "drop", "carts", "--yes")).code == 0
        first = await program.start(*restore, cwd=cluster.directory / "in-us")
        try:
            await asyncio.wait_for(first.stderr.readuntil(b"restored bucket carts"), program.LONGEST_RUN_S)
        finally:
            first.send_signal(signal.SIGINT)
            await first.communicate()
        async with connect(cluster, "eu") as eu:
            assert (await eu.status())["eu-1"]["restoring_buckets"] == ["carts"]
        assert [(await run(*restore)).code for run in (in_us, in_eu)] == [1, 0]
        await assert_served_everywhere(cluster)
