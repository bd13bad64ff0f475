"""`Store.scan_keys` on every implementation."""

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
