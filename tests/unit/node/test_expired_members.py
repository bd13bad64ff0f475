"""Expired members and siblings leave a key that is never written again, and never before their time has passed."""

import pytest

from crdtkv.causality.context import EMPTY
from crdtkv.ids import identity_of
from crdtkv.sim.world.shown import values_of
from crdtkv.storage import rows

from .expiring_keys import cut_off, nodes, restart
from .several_nodes import KEY, Cluster, config

SECRET = b"secret"
SET = identity_of("default", "set", "k")
#: Long enough for the margin and a comparison.
GONE_S = 14
WRITES = {
    "set": lambda value: ("add", value),
    "rwset": lambda value: ("add", value),
    "gset": lambda value: ("add", value),
    "board": lambda value: ("set", value, 1),
    "map": lambda value: ("update", ["register", value[:1]], "put", value),
    "register": lambda value: ("put", value),
}


def write(cluster, type_tag, value, ttl_s=0, at="eu-1"):
    """Add a member or a sibling; return its key."""
    key, seen = identity_of("default", type_tag, "k"), EMPTY if type_tag == "register" else None
    cluster.mutate(*WRITES[type_tag](value), key=key, seen=seen, ttl_ms=1000 * ttl_s, at=at, level="ONE")
    return key


def keeping(cluster, key, value=SECRET):
    return sum(value in cluster.stored(name, key) for name in cluster.names)


def pass_time(cluster, seconds):
    cluster.now_s += seconds
    cluster.run(GONE_S)


def has_rows(cluster):
    return any(store.scan(*rows.EXPIRY_RANGE, 1) for store in cluster.stores.values())


@pytest.mark.parametrize("is_first", [False, True])
@pytest.mark.parametrize("type_tag", WRITES)
def test_an_expired_value_leaves_the_others(type_tag, is_first):
    cluster = nodes()
    for arguments in sorted([(b"lasts", 0, "eu-2"), (SECRET, 60, "eu-1")], reverse=is_first):
        key = write(cluster, type_tag, *arguments)
    cluster.now_s += 60
    shown = values_of(cluster.read(key).state)
    assert keeping(cluster, key) == 3
    cluster.run(GONE_S)
    assert (keeping(cluster, key), keeping(cluster, key, b"lasts")) == (0, 3)
    assert values_of(cluster.read(key).state) == shown
    assert not has_rows(cluster)


def test_each_member_goes_at_its_own_time_with_one_row_for_all():
    cluster = nodes()
    for value, ttl_s in ((b"lasts", 0), (b"later", 600), (SECRET, 60)):
        write(cluster, "set", value, ttl_s)
    assert len(cluster.stores["eu-1"].scan(*rows.due_range(rows.MEMBERS), 9)) == 1
    restart(cluster)
    pass_time(cluster, 60)
    assert (keeping(cluster, SET), keeping(cluster, SET, b"later")) == (0, 3)
    pass_time(cluster, 540)
    assert keeping(cluster, SET, b"later") == 0


def test_a_member_goes_although_its_writer_has_lost_power():
    cluster = nodes()
    write(cluster, "set", b"lasts")
    write(cluster, "set", SECRET, 60)
    cluster.stores["eu-1"].put(rows.POWER_LOSS, rows.IS_NEW)
    restart(cluster)
    pass_time(cluster, 60)
    assert keeping(cluster, SET) == 0


@pytest.mark.parametrize("type_tag", ["set", "register"])
def test_clocks_that_jump_ahead_destroy_nothing(type_tag):
    cluster = nodes()
    key = write(cluster, type_tag, SECRET, 600)
    cluster.jump(590)
    write(cluster, type_tag, b"lasts", at="eu-2")
    write(cluster, type_tag, b"brief", 1)
    for _ in range(2):
        pass_time(cluster, 250)
        restart(cluster)
    assert keeping(cluster, key) == 3
    for _ in range(2):
        pass_time(cluster, 200)
    assert keeping(cluster, key) == 0


def test_a_sibling_stays_that_a_replica_has_renewed_while_it_was_cut_off():
    cluster = nodes()
    write(cluster, "register", b"lasts")
    key = write(cluster, "register", SECRET, 60)
    cut_off(cluster, "eu-3")
    cluster.mutate("set_expiry", key=key, at="eu-3", ttl_ms=0, level="ONE")
    pass_time(cluster, 70)
    cut_off(cluster, None)
    cluster.run(2 * GONE_S)
    assert SECRET in values_of(cluster.read(key).state)
    assert not has_rows(cluster)


def test_the_members_of_an_expired_key_go_when_a_write_has_survived_it():
    cluster = nodes()
    write(cluster, "set", SECRET, at="eu-2")
    cut_off(cluster, "eu-3")
    cluster.mutate("set_expiry", key=SET, at="eu-1", ttl_ms=60_000, level="ONE")
    pass_time(cluster, 60)
    write(cluster, "set", b"lasts", at="eu-3")
    cut_off(cluster, None)
    cluster.run(3 * GONE_S)
    assert (keeping(cluster, SET), values_of(cluster.read(SET).state)) == (0, [b"lasts"])


def test_a_small_value_without_siblings_needs_no_row():
    cluster = nodes()
    for _ in range(2):
        cluster.mutate("put", SECRET, key=KEY, ttl_ms=60_000)
    assert not has_rows(cluster)


def test_the_row_goes_with_its_key():
    cluster = Cluster(config(3))
    write(cluster, "set", SECRET, 86_400)
    cluster.mutate("delete", key=SET)
    assert has_rows(cluster)
    cluster.run(40)
    assert (cluster.holders(SET), has_rows(cluster)) == ([], False)
