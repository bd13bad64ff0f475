"""The collector skips what it has visited before, and nothing stays for ever."""

import gc
import weakref

from crdtkv.server.short_collections import ShortCollections


class Cycle:
    def __init__(self) -> None:
        self.me = self


def test_a_cycle_that_a_collection_has_left_is_collected_in_the_end() -> None:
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
        collections.collect(collections.whole_at_s)
        assert old() is None
    finally:
        gc.unfreeze()
