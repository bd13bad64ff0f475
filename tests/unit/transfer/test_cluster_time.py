"""A command takes the time from the nodes, and never falls back on its own clock in an outage."""

from types import SimpleNamespace

import pytest

from crdtkv.cli.cluster.backup_times import time_ms_of
from crdtkv.errors import Forbidden, Unavailable
from crdtkv.transfer import cluster_time, importing
from tests.unit.resp.in_memory import Gateway

pytestmark = pytest.mark.interpreted


@pytest.fixture(autouse=True)
def stopped_clock(monkeypatch):
    monkeypatch.setattr(cluster_time, "time", SimpleNamespace(time=lambda: 10_000.0))


def client_after(error):
    answers = [[2_800_000, None, None], None]

    async def query(*_):
        if (answer := answers.pop()) is None:
            raise error
        return answer

    gateway = Gateway()
    gateway.query = query
    return SimpleNamespace(bucket=lambda _: gateway.kv)


@pytest.mark.asyncio
async def test_the_reading_waits_out_an_outage_or_fails(monkeypatch):
    assert await importing.cluster_ahead_s(client_after(Unavailable(1, 0)), "default", pytest.fail) == -7200
    monkeypatch.setattr(importing, "RETRY_FOR_S", 0)
    with pytest.raises(Unavailable):
        await importing.cluster_ahead_s(client_after(Unavailable(1, 0)), "default", pytest.fail)


@pytest.mark.asyncio
async def test_a_user_who_may_not_ask_is_warned():
    warnings = []
    assert await importing.cluster_ahead_s(client_after(Forbidden("read", "default")), "default", warnings.append) == 0
    assert "this machine's clock" in warnings[0]


@pytest.mark.parametrize(("reading_s", "ahead_s"), [(0, 0), (9_995, 0), (10_001, 0), (9_990, -10), (10_002, 2)])
def test_a_slow_reply_is_not_taken_for_a_wrong_clock(reading_s, ahead_s):
    assert cluster_time.difference_s(1000 * reading_s, asked_s=9_995) == ahead_s


def test_a_rollback_counts_back_from_the_time_of_the_nodes():
    with cluster_time.following(7200):
        assert time_ms_of("10m ago") == 16_600_000
    assert time_ms_of("10m ago") == 9_400_000
