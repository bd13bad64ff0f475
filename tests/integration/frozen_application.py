"""The tests of an application that moves time. `test_frozen_time` runs them in a process of their own."""

import asyncio
import datetime
from functools import partial

import pytest
import time_machine
from freezegun import freeze_time
from pydantic import BaseModel

import crdtkv
import crdtkv.sync

MOVES = {
    "frozen in 1960": partial(freeze_time, "1960-01-01"),
    "frozen in 2200": partial(freeze_time, "2200-01-01"),
    "ticking in 2024": partial(freeze_time, "2024-01-01", tick=True),
    "traveling to 1970": partial(time_machine.travel, 0, tick=False),
    "traveling to 2200": partial(time_machine.travel, "2200-01-01"),
}
moves = pytest.mark.parametrize("moved", MOVES.values(), ids=list(MOVES))


class Order(BaseModel):
    at: datetime.datetime
    day: datetime.date
    signature: bytes = b"\xff"


@moves
def test_a_cluster_is_loaded_and_started_at_another_date(moved, request):
    with moved():
        cluster = request.getfixturevalue("crdtkv_cluster")
        eu, now = cluster.connect("eu"), datetime.datetime.now(datetime.UTC)
        eu.put("times", [now, now.date()], ttl=3600)
        orders = eu.bucket("default", of=crdtkv.model(Order))
        orders.put("order", Order(at=now.replace(tzinfo=None), day=now.date()))
        cluster.settle()
    assert cluster.connect("us").get("times") == [now, now.date()]
    eu.put("times", [datetime.datetime.now(datetime.UTC), datetime.date.min])


@moves
def test_only_advance_expires_a_value(moved, crdtkv_store):
    kv = crdtkv_store.connect()
    kv.put("session", 1, ttl=3600)
    with kv.lock("job", ttl=3600) as lock, moved():
        crdtkv_store.advance(60)
        assert 3000 < kv.ttl("session") <= 3540
        assert lock.is_held
        assert not kv.lock("job", wait=0.02).acquire()
    with moved():
        crdtkv_store.advance(3600)
        assert kv.get("session") is None


@moves
def test_the_timers_of_the_asynchronous_client_run(moved, crdtkv_store):
    async def main():
        async with crdtkv.connect(crdtkv_store.url()) as kv, kv.lock("job"):
            with moved():
                await kv.create_bucket("new")
                assert not await kv.lock("job", wait=0.02).acquire()
            assert not await kv.lock("job", wait=0.02).acquire()

    asyncio.run(main())


@moves
def test_a_directory_keeps_its_values(moved, tmp_path):
    with moved(), crdtkv.sync.embedded(tmp_path) as kv:
        kv.put("session", 1, ttl=3600)
        assert [key for key, _ in kv.scan()] == ["session"]
    with crdtkv.sync.embedded(tmp_path) as kv:
        assert 3000 < kv.ttl("session") <= 3600


def test_real_processes_are_reached_again_after_a_restart():
    from crdtkv.testing import ProcessCluster

    async def main(cluster):
        async with crdtkv.connect(cluster.url(), timeout=30) as kv:
            with freeze_time("2200-01-01"):
                await kv.put("name", "Ada")
            cluster.stop_node("eu-1")
            cluster.start_node("eu-1")
            await kv.ping()
            assert await kv.get("name") == cluster.connect().get("name") == "Ada"

    with freeze_time("1960-01-01"), ProcessCluster(["eu"], 1) as cluster:
        asyncio.run(main(cluster))
