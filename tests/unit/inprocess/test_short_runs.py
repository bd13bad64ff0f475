"""A durable embedded store that is open only for moments still collects its tombstones."""

import pytest

import crdtkv
from crdtkv.config import model
from crdtkv.inprocess.driver import Driver
from crdtkv.node.kernel.events import Now
from tests.integration.waiting import eventually

DAY_S = 86_400


@pytest.mark.parametrize("created_at_version", [4, model.CLUSTER_VERSION])
async def test_what_one_run_finds_due_is_collected_by_the_next(tmp_path, monkeypatch, created_at_version):
    async def run_until(condition):
        async with crdtkv.embedded(tmp_path) as kv:

            async def tombstones():
                [status] = (await kv.status()).values()
                return status["tombstones"]

            await eventually(tombstones, condition)
            assert await kv.get("kept") == 1
            return await tombstones()

    with monkeypatch.context() as earlier:
        earlier.setattr(model, "CLUSTER_VERSION", created_at_version)
        async with crdtkv.embedded(tmp_path) as kv:
            await kv.put_many({f"session:{number}": 1 for number in range(200)}, ttl=60)
            await kv.put("kept", 1, ttl=30 * DAY_S)
    now = Driver.now
    monkeypatch.setattr(Driver, "now", lambda self: Now(now(self).monotonic_s, now(self).wall_ms + 11_000 * DAY_S))
    assert (await run_until(lambda tombstones: tombstones["due"] == 200))["rows"] == 201
    await run_until(lambda tombstones: tombstones["rows"] == 1)
