"""The cache, session and result adapters keep their frameworks' contracts for expiry, settings and sizes."""

import asyncio
import pickle
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
from celery import Celery
from django.contrib.sessions.backends.cache import KEY_PREFIX as SESSION_PREFIX

import crdtkv.cachelib
import crdtkv.django
import crdtkv.starsessions
from crdtkv.adapters import shared_clients
from crdtkv.adapters.shared_clients import shared_client
from crdtkv.features import features_of
from crdtkv.version import CLUSTER_VERSION

from .conftest import addresses

pytestmark = pytest.mark.asyncio(loop_scope="session")
AT_HOME = {"datacenter": "eu", "failover": False}


@pytest.fixture(scope="module")
def address(cluster):
    yield addresses(cluster.config, "eu")[0]
    while shared_clients._clients:
        shared_clients._clients.popitem()[1].close()


@pytest.fixture
def django(address):
    return crdtkv.django.Cache(address, {"KEY_FUNCTION": lambda key, *_: key, "OPTIONS": AT_HOME})


@pytest.fixture
def flask(address):
    return crdtkv.cachelib.Cache(shared_client(address, **AT_HOME))


async def test_deleting_an_absent_key_outranks_earlier_writes_in_other_data_centers(django, flask, eu):
    for cache, key in ((django, "cache:unseen"), (flask, "cachelib:unseen")):
        assert cache.delete("unseen") is False
        assert (await eu.lww().entry(key)).timestamp > 0


async def test_a_value_that_is_too_large_evicts_the_previous_one(django, flask):
    large = bytes(600_000)
    for cache in (django, flask):
        cache.set_many({"one": "old", "many": "old"})
    with pytest.raises(crdtkv.ValueTooLarge):
        django.set("one", large)
    assert flask.set("one", large) is False
    assert django.set_many({"many": large, "small": 1}) == ["many"]
    assert flask.set_many({"many": large, "small": 1}) == ["small"]
    for cache in (django, flask):
        assert [cache.get(key) for key in ("one", "many", "small")] == [None, None, 1]


async def test_add_has_one_winner_and_no_increment_is_lost(django, flask):
    django.set("hits", 0)
    with ThreadPoolExecutor(8) as threads:
        for cache, increment in ((django, django.incr), (flask, flask.inc)):
            for key in ("claim:1", "claim:2", "claim:3"):
                won = list(threads.map(cache.add, [key] * 8, range(8)))
                assert (sum(won), cache.get(key)) == (1, won.index(True))
            assert sorted(threads.map(increment, ["hits"] * 40)) == list(range(1, 41))
    with pytest.raises(ValueError, match="not found"):
        django.incr("no-hits")
    assert flask.add("too large", bytes(600_000)) is False


async def test_only_sessions_are_added_while_conditional_writes_are_refused(django, monkeypatch):
    def refuse(*_, **__):
        raise crdtkv.NoNodeReachable("conditional writes cannot fail over")

    monkeypatch.setattr(crdtkv.sync.Bucket, "put_if_absent", refuse)
    assert [django.add(f"{SESSION_PREFIX}8f3a", {}) for _ in range(2)] == [True, False]
    with pytest.raises(crdtkv.NoNodeReachable):
        django.add("job", 1)


async def test_a_cache_that_is_not_atomic_shares_its_values_with_one_that_is(django, address):
    plain = crdtkv.django.Cache(address, {"KEY_FUNCTION": lambda key, *_: key, "OPTIONS": {**AT_HOME, "atomic": False}})
    assert [plain.add("mixed", 1, 3600), plain.add("mixed", 5), django.add("mixed", 5)] == [True, False, False]
    assert [plain.incr("mixed"), django.incr("mixed"), plain.incr("mixed")] == [2, 3, 4]


@pytest.mark.parametrize("has_conditions", [True, pytest.param(False, marks=pytest.mark.interpreted)])
async def test_increments_keep_the_expiry_whatever_the_clock_of_the_application(
    django, flask, eu, monkeypatch, has_conditions
):
    async def hours_left(key):
        return round(((await eu.lww().entry(key)).expires_at_s - time.time()) / 3600)

    monkeypatch.setattr("crdtkv.runtime.clock.wall_s", lambda: time.time() - 7200)
    if not has_conditions:
        monkeypatch.setattr(features_of(CLUSTER_VERSION), "conditional_writes", False)
    flask.delete("new quota")
    for cache in (django, flask):
        cache.delete("quota")
        assert [cache.add("quota", 0, 3600), cache.add("quota", 7)] == [True, False]
    assert [django.incr("quota"), django.decr("quota", 3), await django.aincr("quota")] == [1, -2, -1]
    assert [flask.inc("quota"), flask.dec("quota"), flask.dec("new quota")] == [1, 0, -1]
    assert [await hours_left("cache:quota"), await hours_left("cachelib:quota")] == [1, 1]
    django.touch("quota", 5 * 3600)
    assert django.incr("quota") == 0
    assert await hours_left("cache:quota") == 5


async def test_timeouts_out_of_range(django, flask):
    for cache in (django, flask):
        cache.set("range", 1, 10**12)
        assert cache.get("range") == 1
        cache.set("range", 2, -1)
        assert cache.get("range") is None


async def test_long_keys_are_stored_and_stay_distinct(flask, eu):
    known, unknown = "é" * 1500 + "1", "é" * 1500 + "2"
    flask.set(known, 1)
    assert flask.get_many(known, unknown, "\ud800") == [1, None, None]
    store = crdtkv.starsessions.Store(eu, key_prefix="long cookie:")
    await store.write(known, b"data", 60, 60)
    assert [await store.read(known, 60), await store.read(unknown, 60)] == [b"data", b""]
    await store.remove(known)
    assert await store.read(known, 60) == b""


async def test_ordinary_django_settings_are_accepted(address):
    for location, options in (([address], {"failover": ["us"]}), (f"{address};{address}", {"MAX_ENTRIES": 10})):
        assert crdtkv.django.Cache(location, {"OPTIONS": options}).get("none", "absent") == "absent"


async def test_backends_with_equal_settings_share_a_client(address):
    def thread_of_django():
        return crdtkv.django.Cache(address, {"OPTIONS": {"timeout": 7}})._cache._kv._thread

    assert len(set(await asyncio.gather(*(asyncio.to_thread(thread_of_django) for _ in range(6))))) == 1
    backend = Celery(broker="memory://", backend=f"crdtkv://{address}/").backend
    assert pickle.loads(pickle.dumps(backend))._kv._thread is backend._kv._thread
