"""The synchronous client on real nodes: in threads, in forked processes, in callbacks."""

import asyncio
import contextlib
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any, TypeVar

import pytest

import crdtkv
import crdtkv.sync
from crdtkv.local.cluster import LocalCluster
from crdtkv.sync.loop_thread import LoopThread

from .conftest import addresses

pytestmark = pytest.mark.asyncio(loop_scope="session")
T = TypeVar("T")
FORKING = """
import os, sys
import crdtkv.sync

kv = crdtkv.sync.connect(sys.argv[1], datacenter="eu", failover=False)
session, counter, watch = kv.session(), kv.counter("forked"), kv.watch("forked:")
session.put("forked:parent", 1)
assert next(watch).key == "forked:parent"
scan = kv.scan("forked:")
for number in range(3):
    if os.fork() == 0:
        # A worker process: it connects for itself, and continues the session and the watch.
        assert session.get("forked:parent") == 1
        try:
            next(scan)
        except crdtkv.InvalidRequest as error:
            assert "begin it again" in str(error)
        else:
            raise AssertionError("a scan of the parent went on")
        counter.increment()
        kv.put(f"forked:{number}", os.getpid())
        while (change := next(watch)) is crdtkv.CAUGHT_UP or change.key != f"forked:{number}":
            pass
        kv.close()
        os._exit(0)
assert [os.wait()[1] for _ in range(3)] == [0, 0, 0]
assert counter.value() == 3
assert kv.moves == 0
print("done")  # what is still open is closed at the end
"""


@pytest.fixture(scope="module")
def address(cluster: LocalCluster) -> str:
    return ",".join(addresses(cluster.config, "eu"))


@pytest.fixture(scope="module")
def kv(address: str) -> Iterator[Any]:
    with crdtkv.sync.connect(address, datacenter="eu", failover=False) as kv:
        yield kv


async def elsewhere(work: Callable[..., T], *args: Any) -> T:
    """Run what blocks in a thread of its own: this one carries the links between the nodes."""
    return await asyncio.wait_for(asyncio.to_thread(work, *args), 60)


async def test_values_of_all_kinds(kv: Any) -> None:
    def use() -> None:
        written = kv.put("sync:a", {"x": 1})
        assert kv.wait_for(written, datacenters=["eu"]) == ("eu",)
        assert kv.get("sync:a") == {"x": 1}
        assert kv.get("sync:none", "nothing") == "nothing"
        assert kv.counter("sync:c").increment(3) == 3
        kv.set("sync:s").add("a", "b")
        assert kv.set("sync:s").members() == {"a", "b"}
        kv.map("sync:m").register("name").put("Ada")
        assert kv.map("sync:m").value() == {"name": "Ada"}
        other = kv.hll("sync:h2")
        other.add("b")
        kv.hll("sync:h1").add("a")
        assert kv.hll("sync:h1").count_union(other) == 2
        assert kv.bucket("carts").get("sync:a") is None
        assert kv.datacenter == "eu"

    await elsewhere(use)


async def test_a_scan_is_an_ordinary_iterator(kv: Any) -> None:
    def use() -> None:
        assert set(kv.put_many({f"sync:scan:{number}": number for number in range(450)}).values()) == {None}
        assert sorted(entry.value for _, entry in kv.scan("sync:scan:")) == list(range(450))
        for _ in kv.scan("sync:scan:"):
            break  # it ends in the background
        assert len(list(kv.scan("sync:scan:", limit=7))) == 7

    await elsewhere(use)


async def test_a_watch_is_an_ordinary_iterator(kv: Any) -> None:
    def use() -> None:
        with kv.watch("watched:") as watch:
            assert next(watch) is crdtkv.CAUGHT_UP
            kv.put("watched:1", 1)
            assert next(watch).value == 1
        assert list(watch) == []
        assert kv.watch("watched:", token=watch.token) is not None

    await elsewhere(use)


async def test_an_update_may_use_the_client(kv: Any) -> None:
    def use() -> None:
        kv.put("update:other", 5)
        assert kv.update("update:it", lambda value: (value or 0) + kv.get("update:other")) == 5

    await elsewhere(use)


async def test_one_client_serves_many_threads(kv: Any) -> None:
    def use() -> None:
        with ThreadPoolExecutor(32) as threads:
            counted = threads.map(lambda _: [kv.counter("threads").increment() for _ in range(20)], range(32))
            assert len({count for counts in counted for count in counts}) > 1
        assert kv.counter("threads").value() == 640

    await elsewhere(use)


async def test_a_callback_that_would_wait_for_itself_is_refused(kv: Any) -> None:
    def use() -> None:
        async def on_the_loop() -> None:
            kv.get("a")

        with pytest.raises(crdtkv.InvalidRequest, match="it would wait for itself"):
            kv._thread.run(on_the_loop())

    await elsewhere(use)


async def test_after_close_calls_are_refused_and_waiting_ones_end(address: str) -> None:
    def use() -> None:
        kv = crdtkv.sync.connect(address, datacenter="eu", failover=False)
        watch = kv.watch("nothing:")
        assert next(watch) is crdtkv.CAUGHT_UP
        with ThreadPoolExecutor(1) as threads:
            waiting = threads.submit(next, watch, None)
            kv.close()
            with pytest.raises(crdtkv.ClosedError):
                waiting.result(10)
        kv.close()
        with pytest.raises(crdtkv.ClosedError):
            kv.get("a")

    await elsewhere(use)


async def test_calls_that_race_with_close_end(address: str) -> None:
    def use() -> None:
        for _ in range(10):
            kv = crdtkv.sync.connect(address, datacenter="eu", failover=False)

            def work(kv: Any = kv) -> None:
                with contextlib.suppress(crdtkv.CrdtkvError):
                    while True:
                        kv.get("a")

            with ThreadPoolExecutor(4) as threads:
                working = [threads.submit(work) for _ in range(4)]
                kv.close()
                for one in working:
                    one.result(10)

    await elsewhere(use)


async def test_without_a_node_connecting_fails_and_leaves_no_thread() -> None:
    def use() -> None:
        with pytest.raises(crdtkv.NoNodeReachable):
            crdtkv.sync.connect("127.0.0.1:1", timeout=1)

    await elsewhere(use)


async def test_each_process_after_a_fork_connects_for_itself(address: str) -> None:
    program = await asyncio.create_subprocess_exec(
        sys.executable,
        "-W",
        "error",
        "-c",
        FORKING,
        address,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.PIPE,
    )
    out, err = await asyncio.wait_for(program.communicate(), 60)
    assert (out, err.decode()) == (b"done\n", "")


async def test_the_client_thread_of_release_0_2_0_works_with_a_warning(cluster):
    def use():
        with pytest.deprecated_call(match=r"use crdtkv\.sync\.connect"):
            from crdtkv.sync import ClientThread
        thread = ClientThread(crdtkv.connect(cluster.config, datacenter="eu"))
        try:
            thread.run(thread.client.put("sync:thread", 1))
            kv = crdtkv.sync.Client(thread, thread.client, lambda _: thread.client)
            with pytest.deprecated_call(match="timeout=0") as warned:
                assert kv.get("sync:thread", timeout=0) == 1
            assert [one.filename for one in warned] == [__file__]
        finally:
            thread.close()

    await asyncio.to_thread(use)


@pytest.mark.parametrize("block", ["lock", "watch"])
async def test_a_block_keeps_its_exception_if_it_has_closed_the_client(address: str, block: str) -> None:
    def use() -> None:
        with crdtkv.sync.connect(address) as kv, getattr(kv, block)("sync:closed"):
            kv.close()
            raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await elsewhere(use)


async def test_a_closed_client_fails_a_block_only_if_that_leaves_its_lease_behind(address: str) -> None:
    def use() -> None:
        with crdtkv.sync.connect(address) as kv, kv.lock("sync:released") as lock:
            assert lock.release()
            kv.close()
        with crdtkv.sync.connect(address) as kv, pytest.raises(crdtkv.ClosedError), kv.lock("sync:left"):
            kv.close()

    await elsewhere(use)


async def test_a_scan_waits_for_a_blocked_loop_as_long_as_its_own_timeout(address: str, monkeypatch) -> None:
    def use() -> None:
        with crdtkv.sync.connect(address, timeout=5) as kv:
            scan, waits, run = kv.scan("sync:none", timeout=7), [], LoopThread.run
            monkeypatch.setattr(LoopThread, "run", lambda *given: waits.append(given[2]) or run(*given))
            assert ([*scan], waits) == ([], [7])

    await elsewhere(use)
