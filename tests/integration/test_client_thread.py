"""The methods of `crdtkv.sync.ClientThread` that only programs written for 0.2.0 call."""

import asyncio
import contextlib
import queue
import subprocess
import sys

import pytest

import crdtkv
from crdtkv.sync.deprecated import ClientThread

from .conftest import addresses

FORKING = """
import os, sys
import crdtkv.sync

thread = crdtkv.sync.ClientThread(crdtkv.connect(sys.argv[1], datacenter="eu", failover=False))
inherited, generation = thread.client, thread.generation

def sockets():
    return sum("socket:" in os.path.realpath(f"/proc/self/fd/{one}") for one in os.listdir("/proc/self/fd"))

def use():
    client = thread.client
    thread.forked()  # this process has connected by itself, so it has nothing to give up
    return thread.run(client.counter("client thread").increment())

crdtkv.sync.client_thread._instances.clear()  # as under a server that forks without running Python's hooks
if os.fork() == 0:
    before = sockets()
    thread.forked()
    assert sockets() < before
    assert (use(), thread.generation) == (1, generation + 1)
    os._exit(0)
assert os.wait()[1] == 0
use()
assert thread.client is inherited
print(thread.run(inherited.counter("client thread").value()))
"""


@pytest.mark.asyncio(loop_scope="session")
async def test_forked_gives_up_the_connections_of_the_parent_and_no_others(cluster):
    command = [sys.executable, "-c", FORKING, ",".join(addresses(cluster.config, "eu"))]
    done = await asyncio.to_thread(subprocess.run, command, capture_output=True, text=True, timeout=60)
    assert done.stdout == "2\n", done.stderr


@pytest.mark.parametrize("is_in_thread", [False, True])
def test_close_iterator_closes_it_in_the_client_thread_without_waiting(is_in_thread):
    may_end, closed_in = asyncio.Event(), queue.SimpleQueue()

    async def generate():
        try:
            yield asyncio.get_running_loop()
        finally:
            await may_end.wait()
            closed_in.put(asyncio.get_running_loop())

    items = generate()
    with contextlib.closing(ClientThread(crdtkv.embedded())) as thread:
        loop = thread.run(anext(items))
        if is_in_thread:
            thread.call(lambda: thread.close_iterator(items))
        else:
            thread.close_iterator(items)
        thread.call(may_end.set)
        assert closed_in.get(timeout=60) is loop
    thread.close_iterator(items)  # a finalizer may run after the client is closed
