"""The expiry of a whole key, on replicas that may miss writes."""

from dataclasses import replace

import pytest

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.entry import Entry
from crdtkv.transfer.records import with_cutoff
from crdtkv.wire.client_messages import ErrorReply
from tests.unit.node.expiring_keys import Key

from .several_nodes import GRACE_S, is_write

#: By type: a write, another one, and what the other one alone shows.
WRITES = {
    "register": (("put", b"a"), ("put", b"b"), ["b"]),
    "lww": (("put", b"a"), ("put", b"b"), ["b"]),
    "counter": (("increment", 5), ("increment", 2), [2]),
    "set": (("add", b"a"), ("add", b"b"), ["b"]),
    "rwset": (("add", b"a"), ("add", b"b"), ["b"]),
    "flag": (("enable",), ("enable",), [True]),
    "maxreg": (("set", 9), ("set", 2), [2]),
    "board": (("increment", b"a", 5), ("increment", b"b", 2), [["b", 2]]),
    "map": (("update", ["lww", b"a"], "put", b"a"), ("update", ["set", b"b"], "add", b"b"), [["set", "b", ["b"]]]),
}
every_type = pytest.mark.parametrize("type_tag", WRITES)


@every_type
def test_an_expired_key_starts_empty_and_without_expiry(type_tag):
    key, (first, second, alone) = Key(type_tag), WRITES[type_tag]
    assert not key.expire(10)
    key.do(*first)
    assert key.expire(100)
    assert key.expire(10)
    key.wait(9)
    assert key.read()
    key.wait(1)
    assert key.read() == []
    assert not key.expire(100)
    assert not key.expire(0)
    assert key.read() == []
    key.do(*second)
    key.wait(1000)
    assert key.read() == alone


@every_type
def test_writes_keep_the_expiry_unless_they_replace_the_value(type_tag):
    key, (first, second, alone) = Key(type_tag), WRITES[type_tag]
    key.do(*first)
    key.expire(10)
    key.do(*second, at="eu-2")
    key.wait(10)
    assert key.read() == (alone if second[0] == "put" else [])


@pytest.mark.parametrize(("one", "other"), [(10, 50), (50, 10), (0, 10)])
def test_the_longest_of_concurrent_expiries_wins(one, other):
    key = Key()
    key.do("add", b"a")
    key.expire(5)
    key.expire(one, missed_by=("eu-2", "eu-3"))
    key.expire(other, at="eu-2", missed_by=("eu-1", "eu-3"))
    key.wait(49)
    assert key.read() == ["a"]
    key.wait(1)
    assert key.read() == ([] if one else ["a"])


@every_type
def test_a_renewal_does_not_revive_a_key_that_was_deleted_concurrently(type_tag):
    key, (first, second, alone) = Key(type_tag), WRITES[type_tag]
    key.do(*first)
    key.do("delete", missed_by=("eu-3",))
    assert key.expire(10, at="eu-3", missed_by=("eu-1", "eu-2"))
    assert key.read() == []
    key.do(*second)
    key.wait(10)
    assert key.read() == alone


def test_removing_the_last_member_removes_the_expiry():
    key = Key()
    key.do("add", b"a")
    key.expire(10)
    key.do("remove", b"a", missed_by=("eu-3",))
    key.do("add", b"b", at="eu-3")
    key.wait(10)
    assert key.read() == ["b"]


@pytest.mark.parametrize(("after_s", "left"), [(9, []), (10, ["b"])])
def test_the_write_of_a_node_that_missed_the_expiry_ends_with_the_key_only_if_it_was_in_time(after_s, left):
    key = Key()
    key.do("add", b"a")
    key.expire(10, missed_by=("eu-3",))
    key.wait(after_s)
    key.do("add", b"b", at="eu-3")
    key.wait(1)
    assert key.read() == left


def test_a_concurrent_write_ends_with_a_key_that_a_merge_has_made_too_large():
    key = Key(limits={"entry_kib": 64})
    key.do("add", b"a" * 50_000, missed_by=("eu-2", "eu-3"))
    key.expire(10, missed_by=("eu-2", "eu-3"))
    key.do("add", b"b" * 50_000, at="eu-2", missed_by=("eu-1", "eu-3"))
    assert len(key.read()) == 2
    key.wait(10)
    assert key.read() == []


def test_a_node_that_missed_a_renewal_does_not_empty_the_key():
    key = Key()
    key.do("add", b"a")
    key.expire(10)
    key.expire(100, missed_by=("eu-3",))
    key.wait(20)
    key.do("add", b"b", at="eu-3")
    assert key.read() == ["a", "b"]


def test_the_time_to_live_of_a_single_value_is_replaced_and_that_of_a_member_is_kept():
    counter, members = Key("counter"), Key()
    counter.do("increment", 1, ttl_s=5)
    members.do("add", b"a", ttl_s=5)
    members.do("add", b"b")
    for key in (counter, members):
        key.expire(10)
        key.wait(9)
    assert (counter.read(), members.read()) == ([1], ["b"])


def test_readers_get_no_cutoffs_because_older_clients_cannot_parse_them():
    key = Key()
    key.do("add", b"a")
    for ttl_s in (10, 0):
        key.expire(ttl_s)
        assert Entry.from_bytes(key.cluster.stored("eu-1", key.identity)).cutoffs
        read = key.cluster.read(key.identity)
        assert not read.cutoffs
        assert bool(read.expires_at) == bool(ttl_s)


def test_a_change_of_a_large_key_with_an_expiry_is_sent_as_a_delta():
    key = Key()
    key.do("add", *(b"%d" % number for number in range(500)))
    key.cluster.sent.clear()
    key.expire(10)
    key.do("add", b"more")
    assert max(len(repr(message)) for _, _, message in key.cluster.sent if is_write(message)) < 2000
    key.wait(10)
    assert key.read() == []


def test_an_expired_key_is_collected():
    key = Key()
    key.do("add", b"a")
    key.expire(10)
    key.cluster.run(9)
    assert key.read() == ["a"]
    key.cluster.run(3 * GRACE_S + 5)
    assert key.cluster.holders(key.identity) == []


def test_an_expiry_needs_cluster_version_3():
    key = Key()
    key.cluster.topology = replace(key.cluster.topology, cluster_version=2)
    key.cluster.stop("eu-1")
    key.cluster.start("eu-1")
    key.cluster.run(3)
    reply = key.cluster.try_to_mutate("set_expiry", key=key.identity, at="eu-1", ttl_ms=1000, level="ONE")
    assert "needs cluster version 3" in repr(reply)


def test_a_backup_keeps_the_expiry_of_a_key():
    key = Key()
    key.do("add", b"\x01")
    key.expire(10)
    saved = Entry.from_peer(key.cluster.stored("eu-1", key.identity), "set")
    assert with_cutoff({}, saved) == {"key_expires_at_s": wall_ms_of(saved.expires_at) / 1000}
    assert Entry.empty("set").merge(saved).cutoffs == saved.cutoffs


def test_a_bounded_counter_is_refused():
    key = Key("bcounter")
    for ttl_ms in (0, 1000):
        reply = key.cluster.try_to_mutate("set_expiry", key=key.identity, ttl_ms=ttl_ms)
        assert isinstance(reply, ErrorReply)
        assert "does not expire" in repr(reply)
