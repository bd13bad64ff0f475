"""The collector skips what it has visited before, and nothing stays for ever."""

import asyncio
import gc
import sys
import weakref
from types import SimpleNamespace

import pytest

from crdtkv.server.short_collections import WHOLE_EVERY_S, ShortCollections


class Cycle:
    def __init__(self) -> None:
        self.me = self


@pytest.mark.parametrize(("later_s", "blocks"), [(1.5 * WHOLE_EVERY_S, 1000), (1.0, 3001)])
def test_a_cycle_that_a_collection_has_left_is_collected_in_the_end(monkeypatch, later_s, blocks) -> None:
    monkeypatch.setattr(sys, "getallocatedblocks", lambda: 1000)
    collections = ShortCollections()
    try:
        cycle = Cycle()
        old = weakref.ref(cycle)
        collections.collect(0.0)
        del cycle
        young = weakref.ref(Cycle())
        collections.collect(0.0)
        assert young() is None
        assert old() is not None, "it is exempt"
        monkeypatch.setattr(sys, "getallocatedblocks", lambda: blocks)
        collections.collect(later_s)
        assert old() is None
    finally:
        gc.unfreeze()


def test_each_collection_schedules_the_next(monkeypatch) -> None:
    collections, scheduled = ShortCollections(), []
    loop = SimpleNamespace(call_later=lambda _, callback: scheduled.append(callback))
    monkeypatch.setattr(asyncio, "get_running_loop", lambda: loop)
    try:
        collections.run()
    finally:
        gc.unfreeze()
    assert scheduled == [collections.run]
