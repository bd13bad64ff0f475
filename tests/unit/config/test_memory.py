"""The limits that `storage.memory_mib` implies."""

from dataclasses import asdict

import pytest

from crdtkv.config.memory import BASE_BUFFERS_MIB, BASE_MIB, MIB, SHARES, UNBUDGETED
from crdtkv.config.model import StorageConfig


@pytest.mark.parametrize("memory_mib", [256, 257, 412, 1024, 9160, 1 << 20])
def test_caches_and_limits_together_fit_into_the_setting(memory_mib: int) -> None:
    storage = StorageConfig(memory_mib=memory_mib)
    sized, limits = storage.sized, asdict(storage.budget)
    caches_mib = 2 * sized.entry_cache_mib + sized.block_cache_mib + 3 * sized.write_buffer_mib
    buffers = sum(limit * SHARES[name][1] for name, limit in limits.items())
    assert BASE_MIB - BASE_BUFFERS_MIB + caches_mib + buffers / MIB <= memory_mib
    assert all(0 < limit <= getattr(UNBUDGETED, name) for name, limit in limits.items())


def test_a_larger_setting_raises_every_limit() -> None:
    small, large = (asdict(StorageConfig(memory_mib=memory_mib).budget) for memory_mib in (256, 1024))
    assert all(small[name] < large[name] for name in small)
