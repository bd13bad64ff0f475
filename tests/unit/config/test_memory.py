"""The limits that `storage.memory_mib` implies."""

from dataclasses import asdict

import pytest

from crdtkv.config.memory import BASE_BUFFERS_MIB, BASE_MIB, MIB, SHARES, SIZES, UNBUDGETED
from crdtkv.config.model import StorageConfig


@pytest.mark.parametrize("memory_mib", [256, 257, 412, 1024, 9160, 1 << 20])
@pytest.mark.parametrize(
    "sizes", [{}, {"entry_cache_mib": 0}, dict.fromkeys(SIZES, 99), *({one: 256} for one in SIZES)]
)
def test_caches_and_limits_together_fit_into_the_setting(memory_mib: int, sizes: dict[str, int]) -> None:
    storage = StorageConfig(memory_mib=memory_mib, **sizes)
    sized, limits = storage.sized, asdict(storage.budget)
    caches_mib = 2 * sized.entry_cache_mib + sized.block_cache_mib + 3 * sized.write_buffer_mib
    buffers = sum(limit * SHARES[name][1] for name, limit in limits.items())
    assert BASE_MIB - BASE_BUFFERS_MIB + caches_mib + buffers / MIB <= memory_mib
    assert all(0 < limit <= getattr(UNBUDGETED, name) for name, limit in limits.items())


def test_a_larger_setting_raises_every_limit() -> None:
    small, large = (asdict(StorageConfig(memory_mib=memory_mib).budget) for memory_mib in (256, 1024))
    assert all(small[name] < large[name] for name in small)


def test_a_configured_size_takes_its_share_from_the_others() -> None:
    sized = StorageConfig(memory_mib=1024, entry_cache_mib=256).sized
    assert (sized.entry_cache_mib, sized.block_cache_mib, sized.write_buffer_mib) == (256, 130, 42)
