"""`Store.scan_keys` and `Store.first_above` on every implementation."""

from itertools import product

import pytest

from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.rocks import RocksStore


@pytest.mark.parametrize("kind", ["memory", "memtable", "table"])
def test_keys_come_in_order_from_either_end_with_buffered_writes(kind, tmp_path):
    store = MemoryStore() if kind == "memory" else RocksStore(tmp_path)
    for row in b"b c d f g".split():
        store.put(row, b"")
    store.commit()
    if kind == "table":
        store.close()
        store = RocksStore(tmp_path)
    store.delete(b"c")
    store.delete(b"g")
    store.put(b"e", b"")
    store.put(b"d", b"again")
    bounds = b"a b c d e f g h".split()
    for _ in range(2):
        for start, stop, limit, step in product(bounds, bounds, (1, 2, 9), (1, -1)):
            expected = [row for row in b"b d e f".split() if start <= row < stop][::step][:limit]
            assert store.scan_keys(start, stop, limit, step < 0) == expected
        store.commit()
    store.close()


@pytest.mark.parametrize("kind", ["memory", "rocks"])
def test_the_first_row_above_a_bound_is_found_from_either_end(kind, tmp_path):
    store = MemoryStore() if kind == "memory" else RocksStore(tmp_path)
    values = {b"b": b"1", b"c": b"5", b"d": b"", b"e": b"2", b"f": b"6", b"g": b"3", b"h": b"3"}
    for row, value in values.items():
        store.put(row, value)
    store.commit()
    bounds = b"a b c d e f g h i".split()
    for start, stop, limit, step in product(bounds, bounds, (0, 1, 9), (1, -1)):
        within = [row for row in values if start <= row < stop][::step]
        expected = [row for row in within if row in b"df" or within.index(row) == limit]
        passed = [values[row] for row in (within[: within.index(expected[0])] if expected else within)]
        reached = next(iter(expected), None), len(passed), max(passed, default=b"")
        assert store.first_above(start, stop, b"5", limit, step < 0) == reached
    store.put(b"c", b"")
    store.put(b"gg", b"9")
    assert [store.first_above(b"a", b"z", b"5", 9, reverse)[0] for reverse in (False, True)] == [b"c", b"gg"]
    store.close()
