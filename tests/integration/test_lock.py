"""The lease lock, and the conditional writes of the synchronous client and the CLI."""

import asyncio
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from types import SimpleNamespace

import pytest

import crdtkv.sync
from crdtkv import InvalidRequest, LockLost, LockTimeout, WriteTimeout
from crdtkv.client import lock as locks

from . import program
from .conftest import addresses
from .waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")

HOUR = 3600


def lose_next_answer(lock):
    """Let the next write of a lock be applied, and end in a timeout."""
    put = lock._put

    async def unanswered(*arguments):
        lock._put = put
        await put(*arguments)
        raise WriteTimeout(0, 2)

    lock._put = unanswered


async def test_holders_exclude_each_other_and_get_rising_tokens(eu):
    tokens, inside = [], []

    async def hold():
        async with eu.lock("lock:turns", ttl=HOUR) as lock:
            assert not inside
            inside.append(lock)
            await eu.get("lock:turns")
            tokens.append(inside.pop().token)
        assert not lock.is_held

    await asyncio.gather(*(hold() for _ in range(8)))
    assert tokens == sorted(set(tokens))


async def test_a_lease_that_has_ended_passes_to_the_next_holder_for_good(eu, monkeypatch):
    first, second = eu.lock("lock:brief", ttl=0.05), eu.lock("lock:brief", ttl=HOUR)
    with monkeypatch.context() as patched:  # however long the answer takes
        patched.setattr(locks, "time", SimpleNamespace(monotonic=lambda: 0.0))
        assert await first.acquire()
    assert await second.acquire()
    assert second.token > first.token
    assert (first.is_held, await first.renew(), await first.release()) == (False, False, False)
    assert not await eu.lock("lock:brief", wait=0).acquire()
    with pytest.raises(LockTimeout):
        await eu.lock("lock:brief", wait=0.02).__aenter__()
    assert await second.release()


async def test_a_block_renews_its_lease_and_reports_its_loss(eu, monkeypatch):
    monkeypatch.setattr(locks, "RENEWALS", 100 * HOUR)
    lock = await eu.lock("lock:renewed", ttl=HOUR).__aenter__()
    token, first = lock.token, await eu.entry("lock:renewed")
    await eventually(partial(eu.entry, "lock:renewed"), lambda entry: entry.expires_at_s > first.expires_at_s)
    assert (lock.is_held, lock.token) == (True, token)
    await eu.modify("lock:renewed", lambda _: "taken")
    with pytest.raises(LockLost):
        await lock.__aexit__(None)
    assert await eu.get("lock:renewed") == "taken"


async def test_writes_of_unknown_outcome_do_not_lock_out_their_own_client(eu):
    lock = eu.lock("lock:unknown", ttl=HOUR, wait=60)
    lose_next_answer(lock)
    assert await lock.acquire()
    for then in (lock.renew, lock.release):
        lose_next_answer(lock)
        with pytest.raises(WriteTimeout):
            await lock.renew()
        assert await then()
    assert not await eu.exists("lock:unknown")


async def test_wrong_use_of_a_lock_is_refused(eu):
    for options in ({"ttl": 0}, {"ttl": None}, {"wait": -1}, {"wait": float("nan")}, {"timeout": 0}):
        with pytest.raises(InvalidRequest):
            eu.lock("lock:wrong", **options)
    async with eu.lock("lock:wrong", ttl=HOUR) as lock:
        with pytest.raises(InvalidRequest, match="in use"):
            await lock.acquire()


async def test_the_synchronous_client_locks_and_modifies_in_the_callers_thread(cluster):
    def work(kv, _):
        caller = threading.get_ident()
        with kv.lock("lock:sync", ttl=HOUR) as lock:
            assert lock.is_held
            kv.put("lock:guarded", kv.get("lock:guarded", 0) + 1)

        def add_step(value):
            assert threading.get_ident() == caller
            return value + kv.get("lock:step")

        return kv.modify("lock:modified", add_step, default=0)

    def run():
        seeds = addresses(cluster.config, "eu")
        with crdtkv.sync.connect(*seeds, datacenter="eu", failover=False) as kv, ThreadPoolExecutor(4) as threads:
            assert [bool(kv.put_if_absent("lock:step", step)) for step in (1, 2)] == [True, False]
            assert sorted(threads.map(partial(work, kv), range(8))) == list(range(1, 9))
            assert kv.get("lock:guarded") == 8
            with pytest.raises(KeyError), kv.lock("lock:sync", ttl=HOUR):
                raise KeyError
            assert kv.lock("lock:sync", wait=0).acquire()

    await asyncio.to_thread(run)


@pytest.mark.parametrize("type_tag", ["register", "lww"])
async def test_the_cli_writes_on_a_condition(cluster, type_tag):
    def run(verb, *arguments):
        return program.run(verb, "cli:conditional", "--type", type_tag, *arguments, cwd=cluster.directory)

    assert (await run("put", "1", "--if-absent")).code == 0
    lost = await run("put", "2", "--if-absent")
    assert (lost.code, lost.complaint) == (1, "crdtkv: the condition does not hold: cli:conditional has the value 1")
    first = (await run("get", "--json")).json["version"]
    assert (await run("put", "3", "--if-version", first)).code == 0
    assert (await run("modify", "--", sys.executable, "-Sc", "print(int(input()) + 1)")).out == "4\n"
    for wrong in (("modify", "false"), ("put", "5", "--if-version", "junk"), ("put", "5", "--keep-ttl")):
        assert (await run(*wrong)).code == 2
    stale = await run("delete", "--if-version", first, "--json")
    assert (stale.code, stale.json["ok"], stale.json["value"]) == (1, False, 4)
    assert (await run("delete", "--if-version", stale.json["version"])).code == 0
    assert (await run("get")).code == 1
