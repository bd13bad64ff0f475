"""A replay merges a delta only into its basis, in whatever order they come."""

from itertools import permutations

import pytest

from crdtkv.archive.messages import Archived
from crdtkv.backup import merged_changes
from crdtkv.backup.key_lives import Life, joined
from crdtkv.backup.merged_changes import MergedChanges, lives_in
from crdtkv.backup.replay import _leaves_no_trace
from crdtkv.backup.scratch_rows import scratch_rows
from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of

from .test_key_lives import EU, RENEWED, US, after

KEY = identity_of("default", "set", "k")
SAVED = after(Entry.empty("set"), EU, 1, "add", b"\1", b"\2")


def changed(*operations):
    """Return the entries from `SAVED` on, and the deltas between them."""
    entries, deltas = [SAVED], []
    for actor, operation, member in operations:
        before = entries[-1]
        delta = before.delta(operation, [member], Event(Dot(actor, before.context.highest(actor) + 1), 1, True), None)
        deltas.append(Archived(KEY, delta.to_bytes(), cbor.encode(before.context.to_wire())))
        entries.append(before.merge(delta))
    return entries, deltas


# Without the second change, the third would leave its member.
ENTRIES, DELTAS = changed((EU, "add", b"\3"), (US, "add", b"\1"), (EU, "remove", b"\1"), (US, "add", b"\4"))


def replay(changes, saved=SAVED, saved_ms=0):
    """Return the entry, and the times from which it is stale."""
    with scratch_rows() as merged, scratch_rows() as waiting:
        merging = MergedChanges(merged, waiting, lambda _: [Life(saved, 0)])
        for sent_ms, change in enumerate(changes, 1):
            merging.add(change, sent_ms)
        gaps = [sent_ms for _, sent_ms in merging.finish(saved_ms)]
        [[(_, value)]] = merged.pages(b"")
        return joined(lives_in(value)), gaps


@pytest.mark.parametrize("waiting_bytes", [1, merged_changes.WAITING_BYTES])
def test_deltas_in_any_order_give_the_entry(waiting_bytes, monkeypatch):
    monkeypatch.setattr(merged_changes, "WAITING_BYTES", waiting_bytes)
    for order in permutations(DELTAS):
        assert replay([*order, order[0]]) == (ENTRIES[-1], [])


def test_a_key_ends_before_a_missing_delta_until_a_whole_entry_follows():
    assert replay([DELTAS[0], *DELTAS[2:]]) == (ENTRIES[1], [2])
    assert replay([DELTAS[0], *DELTAS[2:], Archived(KEY, ENTRIES[3].to_bytes())]) == (ENTRIES[4], [])


def test_deltas_of_a_life_that_was_collected_before_the_backup_are_no_gap():
    next_life = after(Entry.empty("set"), RENEWED, 9, "add", b"\5")
    assert replay(DELTAS, next_life, saved_ms=9) == (next_life, [])
    assert replay(DELTAS, next_life, saved_ms=2) == (next_life, [3])
    assert replay(DELTAS[1:], saved_ms=9) == (SAVED, [1])


def test_merged_deltas_take_no_temporary_space(monkeypatch):
    monkeypatch.setattr(merged_changes, "WAITING_BYTES", 1000)
    with scratch_rows() as merged, scratch_rows() as waiting:
        merging = MergedChanges(merged, waiting, lambda _: [Life(SAVED, 0)])
        for delta in changed(*[(EU, "add", b"\1")] * 200)[1]:
            merging.add(delta, 1)
        assert sum(map(len, waiting.pages(b""))) < 20


def test_an_expired_value_is_left_out_unless_it_has_replaced_another():
    def is_left_out(entry, at_ms):
        return _leaves_no_trace(Archived(identity_of("default", "register", "k"), entry.to_bytes()), at_ms)

    first = after(Entry.empty("register"), EU, 1, "put", b"\1", until=10_000)
    assert (is_left_out(first, 9000), is_left_out(first, 20_000)) == (False, True)
    assert not is_left_out(after(first, EU, 2, "put", b"\2", until=10_000), 20_000)
