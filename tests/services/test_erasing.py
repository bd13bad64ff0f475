"""Deleted values leave the files of real nodes and NATS servers, and real full disks are emptied."""

import contextlib
import json
import shutil
import subprocess
import time

import pytest
from nats.js.client import JetStreamContext

from crdtkv.bus import erasing, home
from crdtkv.bus.streams import EMPTYING_BYTES
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import StorageError
from crdtkv.local.certificates import with_certificates
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import on_free_ports
from crdtkv.node.kernel.events import ConsumerIdle
from crdtkv.operations.survey import connect_to
from crdtkv.server.data_directory import mark_damaged
from tests.contract.test_erasure import erase, opened
from tests.files import holding, secret
from tests.integration import program
from tests.integration.conftest import DATACENTERS
from tests.integration.redis_gateways import Wire, gateway
from tests.integration.waiting import PATIENCE_S, eventually, nothing_lags, put_all

from .nats_setups import STREAM, jetstream, until
from .test_nats_setups import Site

GONE, KEPT = secret("gone"), secret("kept")
SUBJECT = "crdtkv.shop.eu.log.eu-1"


def cluster_config(nodes, **sections):
    fields = on_free_ports(load(DATACENTERS)).model_dump(mode="json")
    described = fields["datacenters"]
    kept = {name: described[name] | {"nodes": described[name]["nodes"][:count]} for name, count in nodes.items()}
    return ClusterConfig.model_validate(fields | {"datacenters": kept, "partitions": 8, "buckets": {}} | sections)


@pytest.mark.night
async def test_erase_reaches_all_files_and_names_a_node_that_is_down(tmp_path):
    sections = {"storage": {"set_aside_max_age_s": 1}, "geo": {"compare_interval_s": 0.5}}
    config = with_certificates(cluster_config({"eu": 3, "us": 1}, **sections), tmp_path / "certs")
    moved, data = secret("moved"), tmp_path / "data"
    async with LocalCluster(config, data) as cluster, connect_to(config, "us", timeout=PATIENCE_S) as kv:

        def run(*words):
            return program.run(*words, cwd=data)

        small = secret("small", 60)
        await kv.put("expires", small, ttl=0.5)
        await kv.rwset("members").add(1, small)
        await kv.rwset("members").remove(small)
        assert (await run("bucket", "create", "private")).code == 0
        async with connect_to(config, "us") as fresh:
            await fresh.bucket("private").put("k", moved)
        await put_all(kv, {"gone": GONE, "kept": KEPT}, consistency="ALL")
        assert (await run("bucket", "alter", "private", "--datacenters", "eu")).code == 0
        assert any(name.endswith(".blk") for name in holding(data, GONE))
        await cluster.nodes["eu-3"].kill()
        await kv.delete("gone")
        await nothing_lags(kv)
        partly = await run("erase")
        assert (partly.code, "not erased: eu-3 did not answer" in partly.out) == (1, True), partly
        assert {name.split("/")[0] for name in holding(data, GONE)} == {"eu-3"}

        mark_damaged(data / "eu-3")
        await cluster.start_node("eu-3")
        await until(lambda: not holding(data, GONE) and not [*data.glob("eu-3/db.*")])
        await kv.put("again", GONE, consistency="ALL")
        await kv.delete("again")
        assert holding(data, small)
        wholly = await run("erase", "--json")
        assert (wholly.code, json.loads(wholly.out)["left"], holding(data, GONE)) == (0, [], [])
        assert holding(data, small) == []
        assert {name.split("/")[0] for name in holding(data, moved)} == {"eu-1", "eu-2", "eu-3"}
        assert await kv.get("kept", consistency="ALL") == KEPT
        await kv.put("recent", "visible")
        await eventually(lambda: run("stream", "view", "--dc", "us"), lambda shown: "visible" in shown.out)


async def test_a_write_whose_message_ages_out_still_arrives_and_erase_waits_for_a_delete(tmp_path):
    config = cluster_config(
        {"eu": 1, "us": 1}, geo={"stream_max_age_s": 1, "compare_interval_s": 3600, "republish_after_s": 3}
    )
    async with (
        LocalCluster(config, tmp_path, cuttable=True) as cluster,
        jetstream(config) as js,
        connect_to(config, "eu") as eu,
        connect_to(config, "us") as us,
    ):
        await nothing_lags(eu, us)
        cluster.cut("eu", "us")
        await eu.put("kept", KEPT)
        await eventually(lambda: js.stream_info(STREAM), lambda info: info.state.first_seq > 1)
        cluster.heal("eu", "us")
        await nothing_lags(eu)
        assert await us.get("kept") == KEPT

        cluster.cut("eu", "us")
        await eu.delete("kept")
        parted = await program.run("erase", "--wait", "2", cwd=tmp_path)
        assert (parted.code, "eu-1 has not finished comparing with us" in parted.out) == (1, True), parted


@pytest.fixture
async def site(tmp_path, monkeypatch):
    monkeypatch.setattr(home, "AUDIT_S", 0.2)
    monkeypatch.setattr(home, "POLL_S", 0.2)
    async with Site(tmp_path) as site:
        yield site


async def test_an_existing_stream_that_is_never_empty_loses_the_bytes_of_old_messages(site):
    server = await site.server()
    earlier = await site.buses(server, geo={"stream_max_age_s": 0})
    await earlier.close()
    async with jetstream(earlier.config) as js:
        buses = await site.buses(server, geo={"stream_max_age_s": 2})
        await js.publish(SUBJECT, GONE)
        assert holding(server.store, GONE)

        async def write_and_search():
            await js.publish(SUBJECT, KEPT)
            return holding(server.store, GONE)

        await eventually(write_and_search, lambda files: not files)
    assert set(buses.received) <= {GONE, KEPT}


async def test_a_node_restores_a_stream_whose_erasure_was_interrupted(site):
    buses = await site.buses(await site.server())
    async with jetstream(buses.config) as js:
        await until(lambda: STREAM in buses.home._streams._settled)
        before = (await js.stream_info(STREAM)).config
        await js.update_stream(before.evolve(max_bytes=EMPTYING_BYTES))
        await eventually(lambda: js.stream_info(STREAM), lambda info: info.config.max_bytes == before.max_bytes)
    await buses.assert_delivers()


async def test_a_stream_is_emptied_although_a_node_restores_its_size_too_soon(site, monkeypatch):
    buses, update, undone = await site.buses(await site.server()), JetStreamContext.update_stream, []

    async def update_but_once(js, config):
        if config.max_bytes != EMPTYING_BYTES or undone:
            return await update(js, config)
        return undone.append(config)

    async with jetstream(buses.config) as js:
        await js.publish(SUBJECT, GONE)
        monkeypatch.setattr(JetStreamContext, "update_stream", update_but_once)
        await erasing.empty(buses.config, "eu")
        assert (len(undone), (await js.stream_info(STREAM)).state.messages) == (1, 0)


async def test_a_consumer_that_is_never_idle_is_still_known_to_have_passed_old_messages(site):
    buses, handles, events = await site.buses(await site.server()), [], []
    ack, buses.remote.ack = buses.remote.ack, lambda handle, applied: handles.append(handle)
    async with jetstream(buses.config) as js:
        await js.publish(SUBJECT, KEPT)
        busy_since_s, buses.home._put = time.monotonic(), events.append

        async def acknowledge_all_but_the_last():
            await js.publish(SUBJECT, KEPT)
            while len(handles) > 1:
                ack(handles.pop(0), True)
            return [event for event in events if isinstance(event, ConsumerIdle) and event.as_of > busy_since_s]

        await eventually(acknowledge_all_but_the_last, bool)


@pytest.fixture
def small_disk(tmp_path):
    with contextlib.ExitStack() as mounts:

        def mount(name):
            (tmp_path / name).mkdir()
            command = ["mount", "-t", "tmpfs", "-o", "size=96m,mode=700", "tmpfs", tmp_path / name]
            if not shutil.which("mount") or subprocess.run(command, capture_output=True, check=False).returncode:
                pytest.skip("this machine lets nobody mount a tmpfs")
            mounts.callback(subprocess.run, ["umount", tmp_path / name], check=True)

        yield mount


@pytest.mark.parametrize("small", [["eu-2"], ["eu-1", "eu-2", "eu-3"]], ids=["one", "all"])
@pytest.mark.night
async def test_full_disks_are_emptied_by_a_few_deletes_and_by_a_truncation(tmp_path, small_disk, small):
    for name in small:
        small_disk(name)
    config = cluster_config({"eu": 3}, storage={"free_space_floor_mib": 32, "write_buffer_mib": 2})
    async with LocalCluster(config, tmp_path) as cluster, connect_to(config, "eu", timeout=PATIENCE_S) as kv:

        async def full():
            return [name for name, node in (await kv.status(PATIENCE_S)).items() if not node["disk_space"]]

        async def leave_free(mib):
            """Let another program take the space, so that the disks stay full until it has ended."""
            for name in small:
                (tmp_path / name / "other").write_bytes(bytes(shutil.disk_usage(tmp_path / name).free - (mib << 20)))
            await eventually(full, lambda names: names == small)

        values = {str(number): secret(number, 100_000) for number in range(400)}
        for key, value in values.items():
            await kv.put(key, value, consistency="LOCAL_ALL")
        async with gateway(cluster) as port, Wire.to(port) as redis:
            for command in (b"SET a 1", b"INCR a", b"HSET h f 1 g 2", b"SADD s 1 2", b"ZADD z 1 m 2 n"):
                await redis.ask(*command.split())
            assert (await program.run("erase", cwd=tmp_path)).code == 0  # so that no log is left to be freed
            await leave_free(38)
            for command in (b"DEL a", b"HDEL h f", b"SREM s 1", b"ZREM z m", b"EXPIRE s 999", b"UNLINK h"):
                assert await redis.ask(*command.split()) == (":", b"1"), command
        assert await full() == small
        for key in [*values][::7]:
            await kv.delete(key, consistency="LOCAL_ALL")
            del values[key]
        await eventually(full, lambda names: not names)
        assert [key for key, value in values.items() if await kv.get(key, consistency="LOCAL_ALL") != value] == []

        await eventually(
            lambda: kv.status(PATIENCE_S), lambda told: not any(one["erasure"]["is_running"] for one in told.values())
        )
        for name in small:
            (tmp_path / name / "other").unlink()
        await leave_free(26)
        for name in small:
            await cluster.ready(name)  # or a load balancer would let no client through
        await kv.truncate_bucket("default")
        await eventually(full, lambda names: not names)
        await kv.put("new", 1, consistency="LOCAL_ALL")


async def test_erasure_resumes_after_a_compaction_has_run_out_of_space(tmp_path, small_disk):
    small_disk("disk")
    disk = tmp_path / "disk"
    async with opened(disk, free_space_floor_mib=0, write_buffer_mib=2) as (cluster, kv):
        store = cluster.nodes["eu-1"].disk.store
        await put_all(kv, {"gone": GONE} | {str(number): secret(number, 100_000) for number in range(40)})
        store.compact(0)
        (disk / "other").write_bytes(bytes(shutil.disk_usage(disk).free - (1 << 20)))
        with pytest.raises(StorageError, match="space"):
            store.compact(1)
        assert store._number("rocksdb.background-errors")
        (disk / "other").unlink()
        await kv.delete("gone")
        await eventually(lambda: erase(kv), lambda left: not left)
        assert not holding(disk, GONE)


async def test_erase_removes_the_expired_members_of_a_board_that_another_replica_has_written(tmp_path):
    config, member = cluster_config({"eu": 3}), secret("member", 60)
    async with LocalCluster(config, tmp_path) as cluster, connect_to(config, "eu", timeout=PATIENCE_S) as kv:
        await cluster.nodes["eu-1"].stop()
        for number in range(12):
            await kv.board(str(number)).increment("lasts", 1)
            await kv.board(str(number)).increment(member, 1, ttl=0.1)
        await cluster.start_node("eu-1")
        erased = await program.run("erase", cwd=tmp_path)
        assert (erased.code, holding(tmp_path, member)) == (0, []), erased
