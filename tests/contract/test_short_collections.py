"""The collector skips what it has visited before, and nothing stays for ever."""

import gc
import weakref

import pytest

from crdtkv.server.short_collections import ShortCollections


class Cycle:
    def __init__(self) -> None:
        self.me = self


@pytest.mark.parametrize("limit", ["whole_at_s", "whole_at_blocks"])
def test_a_cycle_that_a_collection_has_left_is_collected_in_the_end(limit) -> None:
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
        setattr(collections, limit, 1.0)
        collections.collect(1.0)
        assert old() is None
    finally:
        gc.unfreeze()
