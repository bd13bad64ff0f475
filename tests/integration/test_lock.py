"""The lease lock, and the conditional writes of the synchronous client and the CLI."""

import asyncio
import gc
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import count

import pytest

import crdtkv.sync
from crdtkv import InvalidRequest, LockLost, LockTimeout

from . import program
from .conftest import addresses
from .waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")

HOUR = 3600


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


async def test_a_lock_that_was_lost_stays_with_the_next_holder(eu):
    first, second = eu.lock("lock:brief", ttl=HOUR), eu.lock("lock:brief", ttl=HOUR)
    assert await first.acquire()
    assert await eu.delete_if_unchanged("lock:brief", await eu.entry("lock:brief"))
    assert await second.acquire()
    assert second.token > first.token
    assert (await first.renew(), first.is_held, await first.release()) == (False, False, False)
    assert not await eu.lock("lock:brief", wait=0).acquire()
    with pytest.raises(LockTimeout):
        await eu.lock("lock:brief", wait=0.02).__aenter__()
    assert await second.release()


async def test_a_block_reports_the_loss_of_its_lease(eu):
    lock = await eu.lock("lock:renewed", ttl=HOUR).__aenter__()
    await eu.modify("lock:renewed", lambda _: "taken")
    with pytest.raises(LockLost):
        await lock.__aexit__(None)
    assert await eu.get("lock:renewed") == "taken"


async def are_free(kv, names):
    return not any([await kv.exists(name) for name in names])


async def test_a_task_that_is_canceled_at_any_point_leaves_the_lock_free(eu):
    async def hold(name):
        async with eu.lock(name, ttl=HOUR):
            await asyncio.sleep(0)

    names = []
    for turns in (2**power for power in count()):
        names.append(f"lock:canceled:{turns}")
        task = asyncio.create_task(hold(names[-1]))
        for _ in range(turns):
            await asyncio.sleep(0)
        if not task.cancel():
            break
        await asyncio.wait([task])
    await eventually(partial(are_free, eu, names), bool)


@pytest.mark.long
@pytest.mark.filterwarnings("ignore:coroutine .* was never awaited")
async def test_an_interrupt_at_any_line_of_a_synchronous_block_leaves_the_lock_free(cluster, eu):
    def is_interrupted(lock, lines):
        def trace(frame, *_):
            nonlocal lines
            if frame.f_globals.get("__name__") not in ("crdtkv.sync.mirror", "crdtkv.sync.loop_thread"):
                return None
            lines -= 1
            if lines == 0:
                raise KeyboardInterrupt
            return trace

        before = sys.gettrace()
        try:
            sys.settrace(trace)
            with lock:
                pass
        except KeyboardInterrupt as error:
            kept.append((lock, error))  # neither may keep the lease alive
        finally:
            sys.settrace(before)
        return lines <= 0

    def interrupt_everywhere():
        for lines in count(1):
            names.append(f"lock:interrupted:{lines}")
            if not is_interrupted(kv.lock(names[-1], ttl=HOUR), lines):
                return

    names, kept = [], []
    seeds = addresses(cluster.config, "eu")
    with await asyncio.to_thread(crdtkv.sync.connect, *seeds, datacenter="eu", failover=False) as kv:
        await asyncio.to_thread(interrupt_everywhere)
        assert len(kept) > 50
        await eventually(partial(are_free, eu, names), bool)
    kept.clear()
    gc.collect()


async def test_a_client_warns_once_of_each_bucket_that_can_have_several_winners(cluster, caplog):
    async with crdtkv.connect(*addresses(cluster.config, "eu"), datacenter="eu", failover=False) as kv:
        for name in 2 * ("default", "locks", "carts"):
            async with kv.bucket(name).lock("lock:warned", ttl=HOUR):
                await kv.bucket(name).put_if_absent("lock:claimed", 1)
    assert [record.args for record in caplog.records if "both win" in record.message] == [("default",), ("carts",)]


async def test_wrong_use_of_a_lock_is_refused(eu):
    for options in ({"ttl": 0}, {"ttl": None}, {"wait": -1}, {"wait": float("nan")}, {"timeout": -1}):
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
