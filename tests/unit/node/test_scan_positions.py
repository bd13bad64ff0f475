"""The pages of a scan: every wanted key once, and no sign of others."""

import pytest

from crdtkv.ids import identity_of
from crdtkv.node.read.pages import read_page
from crdtkv.ring.token import TOKEN_BYTES, identity_in, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.store import SCAN_BYTES

WANTED = [identity_of("default", "register", f"user:{number}") for number in range(20)]
OTHERS = [identity_of("carts", "set", f"secret:{number}") for number in range(60)]


@pytest.fixture(params=[10, SCAN_BYTES], ids=["small", "one entry fills a scan"])
def store(request) -> MemoryStore:
    entry = bytes(request.param)
    store = MemoryStore()
    for identity in (*WANTED, *OTHERS):
        store.put(rows.data_row(storage_key_of(identity)), entry)
    store.commit()
    return store


@pytest.mark.parametrize("limit", [1, 2, 3, 7, 100])
def test_every_wanted_key_comes_once_and_positions_show_no_other_key(store: MemoryStore, limit: int) -> None:
    found: list[bytes] = []
    position: bytes | None = b""
    while position is not None:
        page, end = read_page(store, 1, 0, (b"default\0register\0user:",), position, limit)
        assert len(page) <= limit
        found += [identity_in(storage_key) for storage_key, _ in page]
        if end is not None:
            assert len(end) == TOKEN_BYTES or identity_in(end) in WANTED
            assert end > position
        position = end
    assert found == sorted(WANTED, key=storage_key_of)
