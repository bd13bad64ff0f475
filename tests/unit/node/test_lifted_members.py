"""Under a default time to live, a replica that has missed a lift does not remove the members that it has renewed."""

import pytest

from crdtkv.crdt.cutoffs import LIFT, SET_EXPIRY

from .expiring_keys import Key, cut_off, nodes
from .test_expired_traces import BOARD, GONE_S, LONG, stored_score

BUCKETS = {"default": {"ttl_s": 5}}


def test_a_write_reads_a_quorum_before_it_removes_expired_members():
    key = Key(buckets=BUCKETS)
    key.do("add", b"a", ttl_s=5)
    key.do(SET_EXPIRY, LIFT, missed_by=["eu-3"])
    key.wait(6)
    key.do("add", b"b", at="eu-3")
    assert key.cluster.read(key.identity).state.count == 2


def counted_and_cut_off(names, **sections):
    cluster = nodes(buckets=BUCKETS, **sections)
    for name in names:
        cluster.mutate("increment", name, 1, key=BOARD, ttl_ms=0)
    cluster.mutate("increment", b"m", 1, key=BOARD, at="eu-1", ttl_ms=5000)
    cut_off(cluster, "eu-1")
    return cluster


@pytest.mark.parametrize("is_lifted", [True, False])
def test_an_expired_increment_waits_for_the_other_replicas(is_lifted):
    cluster = counted_and_cut_off([LONG])
    if is_lifted:
        cluster.mutate(SET_EXPIRY, LIFT, key=BOARD, at="eu-2", ttl_ms=0, level="ONE")
    cluster.run(GONE_S)
    cut_off(cluster, None)
    cluster.run(GONE_S)
    assert stored_score(cluster) == (1 if is_lifted else None)


def test_a_half_full_entry_does_not_wait():
    cluster = counted_and_cut_off([LONG + b"%d" % number for number in range(40)], limits={"entry_kib": 64})
    cluster.run(GONE_S)
    assert cluster.cores["eu-1"].stats.counters.get("entries_voided") == 1
