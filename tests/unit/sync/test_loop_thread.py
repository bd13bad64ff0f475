"""`LoopThread` survives interrupts and re-entry at every line of a call, and never waits for a blocked loop."""

import asyncio
import gc
import itertools
import subprocess
import sys
import threading
import types

import pytest

from crdtkv import CrdtkvError
from crdtkv.sync import loop_thread
from crdtkv.sync.loop_thread import LoopThread


async def echo(value=None):
    return value


@pytest.fixture
def thread():
    thread = LoopThread(echo, echo)
    thread.start()
    yield thread
    thread.stop()
    thread.join()


def run_with_handler(thread, line, handler):
    """Make a call, and run `handler` before its nth line, as a signal handler or finalizer could."""
    lines, work, previous = itertools.count(), echo("outer"), sys.gettrace()

    def trace(frame, event, _):
        if event == "line" and next(lines) == line:
            handler()
        return trace

    gc.disable()  # finalizers of unrelated objects would count as lines
    sys.settrace(trace)
    try:
        return thread.run(work)
    finally:
        sys.settrace(previous)
        gc.enable()


def test_a_call_can_be_reentered_at_every_line(thread):
    inner = []
    for line in range(100):
        assert run_with_handler(thread, line, lambda: inner.append(thread.run(echo("inner")))) == "outer"
    assert 20 < inner.count("inner") < 100


@pytest.mark.filterwarnings("ignore:coroutine 'echo' was never awaited")
def test_an_interrupt_at_any_line_reaches_the_caller_and_leaves_the_thread_usable(thread):
    raised, caught = [], []

    def interrupt():
        raised.append(RuntimeError("time is up"))
        raise raised[-1]

    for line in range(100):
        try:
            run_with_handler(thread, line, interrupt)
        except RuntimeError as error:
            caught.append(error.with_traceback(None))
        assert thread.run(echo(line)) == line
    assert caught == raised
    assert 20 < len(caught) < 100


def test_starting_runs_no_code_of_threading_that_a_signal_could_interrupt():
    thread, files, previous = LoopThread(echo, echo), set(), sys.gettrace()
    gc.disable()  # finalizers of unrelated objects would be traced
    sys.settrace(lambda frame, *_: files.add(frame.f_code.co_filename))
    try:
        thread.start()
    finally:
        sys.settrace(previous)
        gc.enable()
    assert thread.run(echo(1)) == 1
    thread.stop()
    thread.join()
    assert loop_thread.__file__ in files
    assert threading.__file__ not in files


FORKED_FROM_A_THREAD = """
import asyncio, os, signal, sys, threading
from crdtkv.sync.loop_thread import LoopThread

async def signal_this_thread(seconds):
    signal.pthread_kill(threading.get_ident(), signal.SIGUSR1)  # so it interrupts no system call of the caller
    await asyncio.sleep(seconds)

def worker():
    if child := os.fork():
        os.waitpid(child, 0)
        return
    signal.signal(signal.SIGUSR1, signal.default_int_handler)
    thread, outcome = LoopThread(None, None), b"lost"
    thread.start()
    try:
        thread.run(signal_this_thread(float(sys.argv[1])))
        if sys.argv[1] == "0":
            thread.run(asyncio.sleep(0))
    except KeyboardInterrupt:
        outcome = b"interrupted"
    os.write(1, outcome)
    os._exit(0)

parent = threading.Thread(target=worker)
parent.start()
parent.join()
"""


@pytest.mark.parametrize("seconds", ["0", "30"], ids=["the next call", "a long call"])
def test_a_signal_interrupts_a_process_that_was_forked_from_a_thread(seconds):
    assert subprocess.check_output([sys.executable, "-c", FORKED_FROM_A_THREAD, seconds], timeout=60) == b"interrupted"


def test_calls_time_out_while_the_loop_is_blocked(thread, monkeypatch):
    monkeypatch.setattr(loop_thread, "TICK_S", 0.01)
    blocked, release, ran = threading.Event(), threading.Event(), []

    async def block():
        blocked.set()
        release.wait(30)

    async def write():
        ran.append("write")

    blocker = threading.Thread(target=thread.run, args=[block()])
    blocker.start()
    assert blocked.wait(30)
    with pytest.raises(CrdtkvError, match="has been blocked") as caught:
        thread.run(write(), 0.05)
    release.set()
    blocker.join()
    assert thread.run(echo(1)) == 1
    assert (caught.value.maybe_applied, ran) == (False, [])


def test_in_a_uwsgi_master_nothing_runs_between_calls(thread, monkeypatch):
    monkeypatch.setitem(sys.modules, "uwsgi", types.SimpleNamespace(worker_id=lambda: 0))
    fired = threading.Event()

    async def get_loop():
        return asyncio.get_running_loop()

    thread.run(get_loop()).call_soon_threadsafe(fired.set)
    assert not fired.wait(0.05)
    thread.run(echo())
    assert fired.is_set()


def test_a_uwsgi_worker_inherits_no_waiter_of_a_lock():
    program = """
import asyncio, ctypes, functools, os, signal, sys, threading, time, types
from crdtkv.sync.loop_thread import LoopThread

sys.modules["uwsgi"] = types.SimpleNamespace(worker_id=lambda: 0)
sys.setswitchinterval(100)  # the thread keeps the GIL until it blocks
threading.stack_size(64 << 20)  # too large for glibc's cache: a child unmaps it when any thread ends
locks = [threading.Lock() for _ in range(2000)]
nothing = functools.partial(asyncio.sleep, 0)
thread = LoopThread(nothing, nothing)
thread.start()
thread.run(nothing())
time.sleep(0.2)
if ctypes.PyDLL(None).fork():  # as uWSGI does, without telling Python
    os._exit(os.wait()[1] != 0)
signal.alarm(60)
threading.stack_size(1 << 20)
threading.Thread().start()
time.sleep(0.2)
for lock in locks:
    lock.acquire()
    lock.acquire(timeout=0.0001)
os._exit(0)
"""
    subprocess.run([sys.executable, "-c", program], check=True)


def test_after_a_pause_a_call_waits_until_connections_are_restored(thread):
    events = []

    async def note(event, delay_s=0):
        await asyncio.sleep(delay_s)
        events.append(event)

    async def pause():
        thread._ticked_at -= 2 * loop_thread.PAUSE_S

    thread._on_resume = lambda: note("restored", 0.01)
    thread.run(pause())
    thread.run(note("call"))
    assert events == ["restored", "call"]
