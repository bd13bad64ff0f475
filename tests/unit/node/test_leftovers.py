"""What the other rules leave in an entry is removed by the erasure deadline, and nothing before its time."""

import pytest

from crdtkv.config.model import CollectionConfig
from crdtkv.ids import identity_of
from crdtkv.sim.world.shown import values_of
from crdtkv.storage import rows
from crdtkv.storage.store import scan_all

from .expiring_keys import cut_off, nodes, restart
from .several_nodes import Cluster, config
from .test_expired_members import SECRET, WRITES, has_rows, keeping, pass_time, write

DAY_S = 86_400
REMOVED = {
    "rwset": [("add", SECRET), ("remove", SECRET)],
    "board": [("increment", SECRET, 1), ("remove", SECRET)],
    "map": [("update", ["lww", SECRET], "put", b"v"), ("update", ["lww", SECRET], "delete")],
}


def pass_days(cluster, *days):
    for some in days:
        pass_time(cluster, some * DAY_S)


def with_unqueued_member(type_tag, ttl_s=60):
    """Return a cluster and a key with an expiring member, as if its writer were gone or of an earlier release."""
    cluster = nodes()
    write(cluster, type_tag, b"lasts")
    key = write(cluster, type_tag, SECRET, ttl_s, at="eu-2")
    for row, _ in [*scan_all(cluster.stores["eu-2"], *rows.EXPIRY_RANGE)]:
        cluster.stores["eu-2"].delete(row)
    restart(cluster)
    return cluster, key


@pytest.mark.parametrize("type_tag", REMOVED)
def test_the_name_of_a_removed_member_leaves_a_small_entry(type_tag):
    cluster = nodes()
    key = write(cluster, type_tag, b"lasts")
    for call in REMOVED[type_tag]:
        cluster.mutate(*call, key=key, at="eu-2")
    pass_time(cluster, 60)
    assert keeping(cluster, key) == 3
    pass_days(cluster, 7, 0)
    assert (keeping(cluster, key), keeping(cluster, key, b"lasts"), has_rows(cluster)) == (0, 3, False)


def test_a_removal_with_a_time_to_live_leaves_a_set_that_is_empty_and_reused():
    cluster, key = nodes(), identity_of("default", "rwset", "k")
    for member in (SECRET, b"other"):
        for operation in ("add", "remove"):
            cluster.mutate(operation, member, key=key, ttl_ms=365_000 * DAY_S)
        pass_days(cluster, 7, 0)
    assert keeping(cluster, key) == 0


@pytest.mark.parametrize("type_tag", WRITES)
def test_an_expired_member_goes_without_its_writer(type_tag):
    cluster, key = with_unqueued_member(type_tag)
    pass_days(cluster, 7)
    assert keeping(cluster, key) == 3
    restart(cluster)
    pass_days(cluster, 3.6)
    assert (keeping(cluster, key), keeping(cluster, key, b"lasts"), has_rows(cluster)) == (0, 3, False)


@pytest.mark.parametrize(("type_tag", "operation"), [("register", "put"), ("lww", "put"), ("set", "add")])
def test_a_small_expired_value_does_not_wait_for_a_long_grace_period(type_tag, operation):
    cluster = Cluster(config(3).model_copy(update={"collection": CollectionConfig(gc_grace_s=90 * DAY_S)}))
    key = identity_of("default", type_tag, "k")
    cluster.mutate(operation, SECRET, key=key, ttl_ms=1000)
    pass_days(cluster, 7, 3.6, 7, 3.6)
    assert (keeping(cluster, key), cluster.counted("leftovers_removed"), has_rows(cluster)) == (0, 1, False)


def test_clocks_that_are_all_wrong_for_three_days_destroy_nothing():
    cluster, key = with_unqueued_member("set", ttl_s=30 * DAY_S)
    for _ in range(2):
        cluster.jump(365 * DAY_S)
        pass_days(cluster, 0, 1.5)
    assert has_rows(cluster)
    cluster.jump(-2 * 365 * DAY_S)
    pass_days(cluster, 0, 14)
    assert SECRET in values_of(cluster.read(key).state)
    pass_days(cluster, 21, 3.6)
    assert (keeping(cluster, key), has_rows(cluster)) == (0, False)


def test_a_value_stays_that_a_replica_has_renewed_while_it_was_cut_off():
    cluster, key = with_unqueued_member("register")
    cluster.run(3)
    cut_off(cluster, cluster.homes[0])
    renewer = next(name for name, core in cluster.cores.items() if name != cluster.homes[0])
    cluster.mutate("set_expiry", key=key, at=renewer, ttl_ms=0, level="ONE")
    pass_days(cluster, 7, 3.6)
    assert has_rows(cluster)
    cut_off(cluster, None)
    pass_days(cluster, 0, 0.1)
    assert (SECRET in values_of(cluster.read(key).state), has_rows(cluster)) == (True, False)


def test_the_search_is_spread_over_its_period_and_survives_restarts():
    cluster = nodes(1)
    keys = [identity_of("default", "rwset", str(number)) for number in range(280)]
    for key in keys:
        cluster.mutate("add", b"lasts", key=key)
        cluster.mutate("remove", SECRET, key=key)
    left = [len(keys)]
    for _ in range(7):
        cluster.now_s += DAY_S
        restart(cluster)
        cluster.run(8)
        left.append(sum(keeping(cluster, key) for key in keys))
        assert 20 < left[-2] - left[-1] < 60
    assert left[-1] == 0
