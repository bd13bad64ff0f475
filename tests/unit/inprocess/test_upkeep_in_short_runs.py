"""A durable embedded store that is open only for moments still removes expired values and traces."""

import pytest

import crdtkv
from crdtkv.inprocess.driver import Driver
from crdtkv.node.kernel.events import Now
from crdtkv.server.run_marker import RUNTIME_DIR
from crdtkv.storage import rows
from crdtkv.storage.patching import PatchingStore
from crdtkv.storage.rocks import RocksStore

SECRET = "s" * 1100
HOUR_MS = 3_600_000


def keys_with_the_secret(directory):
    store = RocksStore(directory / "db")
    try:
        return sum(SECRET.encode() in entry for _, entry in PatchingStore(store, 0).scan(*rows.DATA_RANGE, 10))
    finally:
        store.close()


@pytest.mark.parametrize("is_proven", [True, False])
async def test_a_few_runs_of_one_request_each_remove_everything(tmp_path, tmp_path_factory, monkeypatch, is_proven):
    async with crdtkv.embedded(tmp_path) as kv:
        await kv.put("session", SECRET, ttl=1800)
        await kv.set("tags").add("lasts")
        await kv.set("tags").add(SECRET, ttl=1800)
        await kv.board("scores").increment(SECRET, 1, ttl=1800)
        await kv.rwset("members").remove(SECRET)
    assert keys_with_the_secret(tmp_path) >= 2  # pruning may have begun
    now, ahead_ms = Driver.now, 0
    monkeypatch.setattr(Driver, "now", lambda self: Now(now(self).monotonic_s, now(self).wall_ms + ahead_ms))
    for _ in range(8):
        ahead_ms += HOUR_MS
        if not is_proven:
            monkeypatch.setenv(RUNTIME_DIR, str(tmp_path_factory.mktemp("run")))
        async with crdtkv.embedded(tmp_path) as kv:
            await kv.put("last run", ahead_ms)
    assert keys_with_the_secret(tmp_path) == 0
