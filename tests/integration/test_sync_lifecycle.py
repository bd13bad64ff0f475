"""The synchronous client across forks, garbage collection and interpreter exit."""

import asyncio
import sys
import threading

import pytest

import crdtkv.sync

from .conftest import addresses
from .sources import output_of

pytestmark = pytest.mark.asyncio(loop_scope="session")

FORK_AND_EXIT = """
import atexit, ctypes, gc, os, signal, socket, sys, threading, types
signal.alarm(50)
atexit.register(lambda: print("at exit", kv.counter("lifecycle").increment()))
sys.modules["uvloop"] = None  # it has its own resolver
import crdtkv.sync

resolve, names = socket.getaddrinfo, {"seed.test": "127.0.0.1"}
def lookup(host, *args, **options):
    if host not in names:
        raise socket.gaierror(host)
    return resolve(names[host], *args, **options)
socket.getaddrinfo = lookup

sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=lambda: 0)
kv = crdtkv.sync.connect(sys.argv[1].replace("127.0.0.1", "seed.test"), failover=False)
names.clear()  # the children must use the nodes that their parent knows
for fork in (os.fork, ctypes.PyDLL(None).fork):
    if fork() == 0:
        signal.alarm(20)
        print(kv.datacenter, kv.counter("lifecycle").increment(consistency="LOCAL_ALL"), flush=True)
        os._exit(0)
    os.wait()
del sys.modules["uwsgi"]

watch = kv.watch("lifecycle:none")
next(watch)
threading.Thread(target=next, args=[watch], daemon=True).start()

class Finalized:
    def __del__(self, kv=kv, write=os.write, closed=crdtkv.ClosedError):
        try:
            kv.get("k")
        except closed:
            write(1, b"refused during finalization")
gc.set_threshold(0)  # leaves the cycle to the final collection
cycle = [Finalized()]
cycle.append(cycle)
del cycle
"""

WITHOUT_UNIX = """
import asyncio, concurrent.futures.thread, logging, os, random, signal, sys
del os.fork, os.register_at_fork, os.getuid, os.sysconf, os.pread, os.pwrite, os.killpg, signal.SIGHUP
sys.modules.update(fcntl=None, resource=None, uvloop=None, termios=None)
import crdtkv.pytest_plugin, crdtkv.sync, crdtkv.testing, pytest
with crdtkv.sync.embedded() as kv, crdtkv.testing.Cluster(["eu"], 1) as cluster:
    assert kv.counter("n").increment() == cluster.connect().counter("n").increment() == 1
with pytest.raises(crdtkv.ConfigError, match="needs a Unix system"):
    crdtkv.sync.embedded(os.devnull)
print(crdtkv.sync.connect(sys.argv[1]).get("lifecycle:none", "absent"))
"""


async def test_a_client_works_after_any_fork_and_until_the_interpreter_finalizes(cluster):
    python = (sys.executable, "-u", "-W", "ignore::DeprecationWarning")
    outcome = await output_of(*python, "-c", FORK_AND_EXIT, addresses(cluster.config, "us")[0])
    assert outcome == (0, "us 1\nus 2\nat exit 3\nrefused during finalization")


async def test_clients_and_stores_in_memory_need_nothing_that_windows_lacks(cluster):
    assert await output_of(sys.executable, "-c", WITHOUT_UNIX, addresses(cluster.config, "eu")[0]) == (0, "absent\n")


async def test_a_client_closes_when_its_last_handle_is_dropped(cluster):
    def use():
        before = set(threading.enumerate())
        counter = crdtkv.sync.connect(addresses(cluster.config, "eu")).counter("lifecycle:dropped")
        (thread,) = (one for one in set(threading.enumerate()) - before if one.name == "crdtkv")
        assert counter.increment() == 1
        del counter
        thread.join(30)
        assert not thread.is_alive()

    await asyncio.to_thread(use)
