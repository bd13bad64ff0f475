"""What the entry cache evicts."""

from crdtkv.node.replica.entry_cache import OVERHEAD_BYTES, EntryCache, Held


def test_a_stream_of_cold_keys_does_not_evict_one_that_is_in_use():
    cache = EntryCache(100 * OVERHEAD_BYTES)
    cache.put(b"hot", Held(0, 0, None, False, None))
    for number in range(1000):
        cache.put(b"%d" % number, Held(0, 0, None, False, None))
        if number % 10 == 0:
            assert cache.get(b"hot") is not None
    assert sum(cache.has(b"%d" % number) for number in range(1000)) < 100


def test_the_bound_holds_when_all_entries_are_in_use():
    cache = EntryCache(10 * OVERHEAD_BYTES)
    for number in range(100):
        cache.put(b"%d" % number, Held(0, 0, None, False, None))
        assert sum(cache.get(b"%d" % earlier) is not None for earlier in range(100)) <= 10
