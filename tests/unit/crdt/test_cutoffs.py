"""A write under a key's expiry meets a concurrent change of that expiry, early or late."""

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.sim.world.shown import plain, values_of

from .acting import act, everywhere

CUTOFF, LATER, END = 100, 200, 2**62
#: By type: three writes, and what the last one alone shows.
WRITES = {
    "counter": (("increment", 1), ("increment", 2), ("increment", 4), [4]),
    "set": (("add", b"a"), ("add", b"b"), ("add", b"c"), ["c"]),
    "rwset": (("add", b"a"), ("add", b"b"), ("add", b"c"), ["c"]),
    "maxreg": (("set", 9), ("set", 8), ("set", 2), [2]),
    "board": (("increment", b"a", 1), ("set", b"b", 2), ("increment", b"a", 4), [["a", 4]]),
    "map": (*(("update", ["lww", name], "put", b"v") for name in (b"a", b"b", b"c")), [["lww", "c", ["v"]]]),
}
pytestmark = pytest.mark.parametrize("type_tag", WRITES)


def shown(entry, now):
    return plain(values_of(entry.at(now).state))


def diverged(type_tag):
    """Return a key that expires at `CUTOFF`, and the same after a write in another data center."""
    first, second, *_ = WRITES[type_tag]
    shared = act(act(Entry.empty(type_tag), ("eu", 1), *first), ("eu", 2), "set_expiry", at=2, expires_at=CUTOFF)
    return shared, act(shared, ("us", 1), *second, at=50)


def test_an_expired_write_does_not_return_in_a_key_that_has_started_again(type_tag):
    (shared, there), (*_, third, alone) = diverged(type_tag), WRITES[type_tag]
    met = everywhere(act(shared, ("eu", 3), *third, at=CUTOFF + 1), there)
    assert not met.needs_cover(CUTOFF + 2)
    assert shown(met, CUTOFF + 2) == shown(met, END) == alone


@pytest.mark.parametrize("deleted_at", [60, CUTOFF + 1])
def test_an_expired_write_does_not_return_when_a_delete_arrives(type_tag, deleted_at):
    shared, there = diverged(type_tag)
    assert shown(everywhere(act(shared, ("eu", 3), "delete", at=deleted_at), there), CUTOFF + 2) == []


def test_a_write_that_meets_a_delete_in_time_starts_the_key_without_an_expiry(type_tag):
    shared, there = diverged(type_tag)
    met = everywhere(act(shared, ("eu", 3), "delete", at=40), there)
    assert met.needs_cover(60)
    covered = everywhere(act(met, ("eu", 4), "cover", at=60), there)
    assert not covered.needs_cover(60)
    assert shown(covered, END) == shown(met, 60) != []


def test_a_write_ends_with_a_renewal_that_it_has_not_met_in_time(type_tag):
    shared, there = diverged(type_tag)
    met = everywhere(act(shared, ("eu", 3), "set_expiry", at=40, expires_at=LATER), there)
    assert shown(met, LATER - 1) == shown(there, 50)
    assert shown(met, LATER) == []


def test_a_write_survives_a_shorter_expiry_that_may_have_passed_before_it(type_tag):
    shared, there = diverged(type_tag)
    assert shown(everywhere(act(shared, ("eu", 3), "set_expiry", at=10, expires_at=20), there), END) != []


def test_a_write_does_not_undo_a_concurrent_change_of_the_expiry(type_tag):
    shared, there = diverged(type_tag)
    for expires_at in (70, None):
        met = everywhere(act(shared, ("eu", 3), "set_expiry", at=40, expires_at=expires_at), there)
        assert act(met, ("eu", 4), "cover", at=60).expires_at == expires_at


@pytest.mark.parametrize("expires_at", [None, 10 * LATER])
def test_a_write_that_has_met_a_renewal_does_not_fall_back_to_its_old_expiry(type_tag, expires_at):
    shared, there = diverged(type_tag)
    renewed = act(shared, ("eu", 3), "set_expiry", at=40, expires_at=expires_at)
    met = everywhere(renewed, there)
    assert met.needs_cover(60)
    met = act(met, ("us", met.context.highest("us") + 1), "cover", at=60)
    assert not met.needs_cover(60)
    assert shown(everywhere(met, act(renewed, ("eu", 4), "delete", at=LATER)), LATER + 1) != []


def test_writes_do_not_accumulate_cutoffs(type_tag):
    entry = diverged(type_tag)[1]
    for _ in range(5):
        entry = act(entry, ("us", entry.context.highest("us") + 1), *WRITES[type_tag][2], at=60)
    assert len(entry.cutoffs) == 2
