"""A survey keeps a row only for keys that may show something, in whatever order their versions come."""

from contextlib import nullcontext
from functools import reduce
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from crdtkv.archive.messages import Archived
from crdtkv.backup import needed_keys
from crdtkv.backup.merged_changes import MergedChanges
from crdtkv.backup.needed_keys import NeededKeys, is_mostly_over, is_over
from crdtkv.backup.replay import _MostlyOver, _while_mostly_live
from crdtkv.backup.scratch_rows import scratch_rows
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.registry import TYPES
from crdtkv.ids import identity_of
from crdtkv.ring.token import storage_key_of
from tests.laws.histories import histories
from tests.randomness import examples
from tests.two_lives import WRITES, type_of

from .test_key_lives import EU, US, after, life
from .test_merged_changes import DELTAS, ENTRIES
from .test_merged_changes import KEY as SET

NOW = from_wall_ms(1000)
KEY = identity_of("default", "register", "k")
WRITTEN = after(Entry.empty("register"), EU, 1, "put", b"\1")
DELETED = after(WRITTEN, US, 2, "delete")


def is_needed(*versions, key=KEY, at=NOW):
    with scratch_rows() as rows:
        needed = NeededKeys(rows, at, lambda _: False)
        for one in versions:
            needed.survey(one if isinstance(one, Archived) else Archived(key, one.to_bytes()))
        assert (key in needed) == any(rows.pages(b""))
        return key in needed


@pytest.mark.parametrize("kind", WRITES)
def test_a_key_that_was_deleted_or_has_expired_leaves_no_row(kind):
    written = after(Entry.empty(type_of(kind)), EU, 1, *WRITES[kind](1))
    assert is_needed(written)
    assert not is_needed(written, after(written, EU, 2, "delete"))
    expiring = after(Entry.empty(type_of(kind)), EU, 1, *WRITES[kind](1), until=500)
    assert (is_needed(expiring), is_needed(expiring, at=from_wall_ms(400))) == (False, True)


def test_a_version_that_follows_its_tombstone_or_is_concurrent_makes_a_key_needed():
    assert is_needed(WRITTEN, DELETED, WRITTEN)
    assert all(is_needed(*order) for order in permutations([WRITTEN, DELETED, after(WRITTEN, EU, 2, "put", b"\2")]))


def test_only_a_tombstone_that_has_seen_every_delta_ends_a_collection():
    assert not is_needed(*DELTAS, after(ENTRIES[-1], EU, 9, "delete"), key=SET)
    assert is_needed(*DELTAS, after(ENTRIES[-2], EU, 9, "delete"), key=SET)


def test_a_key_is_not_over_while_a_merge_could_show_its_values_again():
    assert not is_over(life("set", EU, 1, 500, 1)[1], NOW)
    added, removed = (after(Entry.empty("rwset"), *one, b"\1") for one in ((EU, 1, "add"), (US, 2, "remove")))
    hidden = added.merge(removed)
    assert hidden.is_tombstone
    assert (is_over(hidden, NOW), is_over(removed, NOW)) == (False, True)


def test_a_key_is_not_over_while_a_removal_that_expires_hides_a_write():
    added = after(Entry.empty("rwset"), EU, 1, "add", b"\1", until=2000)
    hidden = added.merge(after(Entry.empty("rwset"), US, 2, "remove", b"\1", until=3000))
    assert hidden.expires_at == 0
    assert not is_over(hidden, NOW)


def test_an_ended_key_is_needed_if_the_backup_or_the_caller_has_it():
    saved, held = (identity_of("default", "register", name) for name in ("saved", "held"))
    with scratch_rows() as rows:
        needed = NeededKeys(rows, NOW, storage_key_of(saved).__eq__)
        for key in (saved, held, KEY):
            needed.survey(Archived(key, DELETED.to_bytes()))
        needed.keep(held)
        assert [key in needed for key in (saved, held, KEY)] == [True, True, False]


@pytest.mark.parametrize(("live", "expected"), [(20, True), (80, False)])
def test_merged_changes_are_mostly_over_if_ended_keys_take_most_bytes(live, expected):
    with scratch_rows() as merged, scratch_rows() as waiting:
        changes = MergedChanges(merged, waiting, lambda _: [])
        for number in range(100):
            entry = WRITTEN if number < live else DELETED
            changes.add(Archived(identity_of("default", "register", f"k{number}"), entry.to_bytes()), 1)
        assert is_mostly_over(merged, NOW) == expected


@pytest.mark.parametrize(("last", "is_given_up"), [(DELETED, True), (WRITTEN, False)])
def test_a_merge_is_given_up_soon_after_ended_keys_have_filled_their_allowance(last, is_given_up, monkeypatch):
    monkeypatch.setattr(needed_keys, "UNSURVEYED_BYTES", 64 << 10)
    keys = [identity_of("default", "register", f"job:{number:0200}") for number in range(1000)]
    jobs = [(Archived(key, entry.to_bytes()), 1) for key in keys for entry in (WRITTEN, last)]
    with scratch_rows() as merged, scratch_rows() as waiting:
        changes = MergedChanges(merged, waiting, lambda _: [])
        with pytest.raises(_MostlyOver) if is_given_up else nullcontext():
            for change in _while_mostly_live(jobs, merged, NOW):
                changes.add(*change)
        assert (merged.size < 2 * needed_keys.UNSURVEYED_BYTES) == is_given_up


@pytest.mark.long
@pytest.mark.parametrize("type_tag", sorted({*TYPES} - {"bcounter"}))
@examples(60)
@given(data=st.data())
def test_versions_that_are_over_show_nothing_when_they_are_merged(type_tag, data):
    history = data.draw(histories(type_tag, is_timed=True))
    at = data.draw(st.sampled_from([1, *history.expiries.values()]))
    over = [entry for entry in history.entries if is_over(entry, at)]
    for merged in [*(one.merge(other) for one, other in permutations(over[-8:], 2)), reduce(Entry.merge, over)]:
        assert all(merged.at(later).is_tombstone for later in {at, *merged.expiries.values()} if later >= at)
