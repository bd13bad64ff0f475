"""Watches, sessions, contexts and revisions that are older than a collected tombstone."""

import asyncio
from collections import namedtuple
from itertools import takewhile

import pytest

import crdtkv
from crdtkv.resp.protocol.replies import Pushes
from crdtkv.resp.pubsub.channels import Channels
from crdtkv.resp.pubsub.relay import Relay
from crdtkv.resp.stored.stored_keys import StoredKeys
from tests.unit.inprocess.collecting import HOUR_S, collect, hourly_cluster

Subscriber = namedtuple("Subscriber", "source push hang_up")


def caught_up(kv, token=None):
    """Return the values that a watch begins with, and its token."""
    with kv.watch(token=token) as watch:
        changes = takewhile(lambda change: change is not crdtkv.CAUGHT_UP, watch)
        return {change.key: change.value for change in changes}, watch.token


def restart(cluster, name="eu-1"):
    cluster.stop_node(name)
    cluster.start_node(name)


def test_a_token_works_until_a_later_delete_is_forgotten():
    with hourly_cluster() as cluster:
        kv = cluster.connect()
        kv.put_many({"kept": 1, "deleted": 2})
        _, token = caught_up(kv)
        cluster.advance(100 * HOUR_S)
        kv.delete("deleted")
        kv.put("expired", 3, ttl=1)
        cluster.advance(2)
        restart(cluster)
        assert caught_up(kv)[0] == {"kept": 1}
        assert caught_up(kv, token)[0] == {"kept": 1, "deleted": None, "expired": None}
        collect(cluster)
        with pytest.raises(crdtkv.WatchExpired, match="watch again without a token"):
            caught_up(kv, token)


def test_a_token_from_within_the_first_page_or_from_an_ended_watch_keeps_its_age():
    with hourly_cluster() as cluster:
        kv = cluster.connect()
        kv.put_many({"a": 1, "b": 2})
        with kv.watch() as watch:
            key, token = next(watch).key, watch.token
        kv.delete(key)
        assert caught_up(kv, token)[0][key] is None
        collect(cluster)
        for _ in range(2):
            with kv.watch(token=token) as watch, pytest.raises(crdtkv.WatchExpired):
                next(watch)
            token = watch.token


@pytest.mark.long
def test_another_data_center_refuses_a_token_from_before_the_collection_only():
    with hourly_cluster(("eu", "us")) as cluster:
        eu, us = cluster.connect("eu"), cluster.connect("us")
        eu.put_many({"kept": 1, "deleted": 2})
        _, token = caught_up(eu)
        eu.delete("deleted")
        collect(cluster)
        with pytest.raises(crdtkv.WatchExpired):
            caught_up(us, token)
        told, later = caught_up(eu, token)
        assert (told, caught_up(us, later)[0]["kept"]) == ({"deleted": None}, 1)


@pytest.mark.parametrize("shape", [(("eu",), 1), pytest.param((("eu", "us"), 3), marks=pytest.mark.long)], ids=str)
def test_sessions_and_contexts_outlive_the_tombstones_of_their_keys(shape):
    with hourly_cluster(*shape) as cluster:
        kv = cluster.connect(timeout=30)
        session = kv.session()
        for key in ("read", "written", "replaced", "scanned", "edited"):
            session.put(key, "old", ttl=60)
        session.set("queried").add("old", ttl=60)
        entry, token = kv.entry("edited"), session.token
        collect(cluster)
        session.put("written", "new")
        kv.put("replaced", "new")
        assert [session.get(key) for key in ("read", "written", "replaced")] == [None, "new", "new"]
        assert not session.set("queried").contains("old")
        assert sorted(key for key, _ in session.scan()) == ["replaced", "written"]
        assert cluster.connect(shape[0][-1], timeout=30).session(token=token).get("read") is None
        kv.put("edited", "unseen")
        kv.put("edited", "new", context=entry.context)
        assert sorted(kv.entry("edited").siblings) == ["new", "unseen"]


def test_conditions_hold_and_revisions_rise_across_a_collection():
    with hourly_cluster() as cluster:
        kv = cluster.connect()
        first, alive = kv.put_if_absent("key", 1), kv.entry("key")
        kv.delete("key")
        dead = kv.entry("key")
        collect(cluster)
        assert not kv.put_if_unchanged("key", 2, alive)
        assert kv.put_if_unchanged("key", 1, dead).revision > first.revision
        assert not kv.put_if_unchanged("key", 2, alive)


async def test_subscribers_of_a_gateway_outlast_the_end_of_its_watch():
    with hourly_cluster() as cluster:
        async with crdtkv.connect(cluster.url()) as kv:
            channels, heard, keys = Channels(), asyncio.Queue(), StoredKeys(kv.bucket("default"))
            relay, other = Relay(keys, channels), Relay(keys, Channels())
            channels.add(Subscriber(relay, heard.put_nowait, lambda: heard.put_nowait("hung up")), b"news", False)
            await relay.listen()
            await kv.put("key", 1, ttl=1)
            collect(cluster)  # it blocks the event loop, so the watch stands still
            cluster.connect().put("key", 1, ttl=1)
            collect(cluster)
            restart(cluster)
            await kv.get("key")
            await other.table["publish"].run([b"news", b"late"])
            assert await heard.get() == Pushes([[b"message", b"news", b"late"]])
            relay.close()
