"""Slow disks make writes slow, and do not fail them."""

import pytest

from crdtkv.client.core.conditional import Condition, ConditionalWrite
from crdtkv.client.core.observations import Observations
from tests.unit.node.one_node import identity
from tests.unit.node.timed_disks import TimedDisks


@pytest.fixture
def slow():
    cluster = TimedDisks()
    cluster.increment(["warm"] * 20, per_s=100)
    cluster.fsync_s = dict.fromkeys(cluster.names, 0.5)
    return cluster


@pytest.mark.long
def test_a_client_keeps_its_rate_and_each_write_waits_for_two_fsyncs_at_most(slow):
    assert slow.increment(range(3600), per_s=300) == {"MutateReply": 3600}
    assert max(slow.took_s.values()) < 1.1


@pytest.mark.parametrize(("keys", "per_s"), [(2, 20), (20, 100)])
def test_writes_that_wait_for_their_key_neither_expire_nor_fence_each_other(slow, keys, per_s):
    assert slow.increment([number % keys for number in range(5 * per_s)], per_s) == {"MutateReply": 5 * per_s}
    assert slow.counted("offers_abandoned") == 0


def test_conditional_writes_are_not_starved_by_their_retries(slow):
    calls = [ConditionalWrite(identity(f"c{n}"), Condition("put", b"\1", []), 5.0, Observations()) for n in range(50)]
    assert slow.call(calls, per_s=5) == {"Decided": 50}
