"""A signal handler can raise at any line of the main thread, which `threading.Thread.start` does not survive."""

import _thread
import gc
import queue
import signal
import sys
import threading

import pytest

from crdtkv.inprocess.driver import Driver
from crdtkv.runtime import native


def test_an_embedded_store_starts_its_thread_without_code_of_threading_in_the_caller():
    files, previous = set(), sys.gettrace()
    gc.disable()  # finalizers of unrelated objects would be traced
    sys.settrace(lambda frame, *_: files.add(frame.f_code.co_filename))
    try:
        driver = Driver()
    finally:
        sys.settrace(previous)
        gc.enable()
    driver.close()
    assert native.__file__ in files
    assert threading.__file__ not in files


def test_an_embedded_store_that_is_interrupted_while_it_starts_its_thread_ends_it(monkeypatch):
    started, start = queue.SimpleQueue(), threading.Thread.start

    def interrupt_and_start(thread):
        _thread.interrupt_main(signal.SIGUSR1)
        start(thread)
        started.put(thread)

    monkeypatch.setattr(threading.Thread, "start", interrupt_and_start)
    previous = signal.signal(signal.SIGUSR1, signal.default_int_handler)
    try:
        with pytest.raises(KeyboardInterrupt):
            Driver()
    finally:
        signal.signal(signal.SIGUSR1, previous)
    thread = started.get(timeout=20)
    thread.join(20)
    assert not thread.is_alive()


def test_a_thread_is_a_daemon_with_the_given_name():
    threads, ran = [], threading.Event()
    native.start_thread(lambda: (threads.append(threading.current_thread()), ran.set()), "named")
    assert ran.wait(60)
    assert [(thread.name, thread.daemon) for thread in threads] == [("named", True)]


def test_a_thread_that_cannot_start_raises_in_the_caller(monkeypatch):
    def refuse(_self):
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", refuse)
    with pytest.raises(RuntimeError, match="can't start new thread"):
        native.start_thread(print)
