"""Slow disks make writes slow, and do not fail them."""

import pytest

from crdtkv.client.core.conditional import Condition, ConditionalWrite
from crdtkv.client.core.modifying import Modify
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.reading import Read
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.quorum.level import LOCAL_QUORUM
from tests.unit.node.one_node import identity
from tests.unit.node.timed_disks import TimedDisks


def slowed(down=None, fsync_s=0.5):
    cluster = TimedDisks()
    cluster.increment(["warm"] * 20, per_s=100)
    if down:
        cluster.stop(down)
    cluster.fsync_s = dict.fromkeys(cluster.names, fsync_s)
    return cluster


@pytest.fixture
def slow():
    return slowed()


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


def test_reads_of_a_key_that_is_written_all_the_time_end_with_a_late_answer(slow):
    key, calls = b"default\0counter\0" + b"0", []
    for _ in range(60):
        calls += Read(key, LOCAL_QUORUM, 5.0), Write(key, Mutation("increment", [1]), LOCAL_QUORUM, 5.0, Observations())
    assert set(slow.call(calls, per_s=20)) <= {"NoneType", "bytes", "MutateReply"}


def acquire(key):
    """Take a lock that expires before the next round."""
    return ConditionalWrite(identity(str(key)), Condition("put", b"\1", [], 300), 5.0, Observations())


@pytest.mark.parametrize(("keys", "fsync_s"), [(4, 0.5), (80, 0.5), (80, 0.7)])
def test_rounds_on_two_slow_replicas_neither_time_out_nor_duel(keys, fsync_s):
    cluster = slowed("eu-1", fsync_s)
    assert cluster.call([acquire(n % keys) for n in range(80)], per_s=10) == {"Decided": 80}
    assert cluster.counted("conditional_rounds_failed") == 0


@pytest.mark.parametrize("down", ["eu-1", "eu-2", "eu-3"])
def test_writes_of_a_hot_key_stay_with_a_replica_that_their_retries_would_need(down):
    cluster = slowed(down)
    assert cluster.increment([0] * 100, per_s=20) == {"MutateReply": 100}
    assert max(cluster.took_s.values()) < 6 * 0.525


def test_a_backlog_of_modifies_still_writes_once_in_two_fsyncs(slow):
    calls = [Modify(identity("k"), None, False, 5.0, Observations()) for _ in range(80)]
    assert slow.call(calls, per_s=4)["Decided"] >= 18


def test_a_client_leaves_a_coordinator_whose_disk_delays_reads_of_recent_writes():
    nodes, calls = TimedDisks(), []
    nodes.fsync_s[nodes.client.routing.route(identity("0"), LOCAL_QUORUM)[1].node] = 0.3
    for key in map(identity, map(str, range(50))):
        calls += Write(key, Mutation("put", [b"\1"]), LOCAL_QUORUM, 5.0, Observations()), Read(key, LOCAL_QUORUM, 5.0)
    nodes.call(calls, per_s=50)
    assert max(nodes.took_s[call] for call in calls[:20]) > 0.2
    assert max(nodes.took_s[call] for call in calls[50:]) < 0.1
