"""Which versions of a key in a backup and an archive are merged. Times are in milliseconds."""

from itertools import permutations
from types import SimpleNamespace

import pytest

from crdtkv.backup.backup_files import Backup
from crdtkv.backup.key_lives import Life, joined
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.ids import actor_name, identity_of
from crdtkv.node.conditional.acceptor import actor_of, covering
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from tests.two_lives import WRITES, type_of

EU, US, RENEWED, DECIDER = actor_name("eu-1", 1), actor_name("us-1", 2), actor_name("eu-1", 1, 1), actor_of("eu")
every_kind = pytest.mark.parametrize("kind", WRITES)


def after(entry, actor, at, operation, *arguments, until=None):
    event = Event(Dot(actor, entry.context.highest(actor) + 1), from_wall_ms(at), True)
    return entry.merge(entry.delta(operation, [*arguments], event, None, until and from_wall_ms(until)))


def life(kind, actor, at, until, number):
    """Return a new key before and after it gets its expiry."""
    written = after(Entry.empty(type_of(kind)), actor, at, *WRITES[kind](number))
    return written, after(written, actor, at + 1, "set_expiry", until=until)


def in_any_order(*versions):
    (entry,) = {joined([Life(*one) for one in order]) for order in permutations(versions)}
    return entry


@every_kind
def test_only_the_last_of_three_lives_is_left(kind):
    lasting, first = life(kind, EU, 1, 10, 100)
    second, third = life(kind, RENEWED, 30, 40, 50)[1], life(kind, US, 60, None, 1)[1]
    assert in_any_order((lasting, 0), (first, 0), (second, 20), (third, 50)) == third


@every_kind
@pytest.mark.parametrize(("horizon_ms", "is_collected"), [(10, False), (11, True)])
def test_the_copies_of_a_backup_are_judged_by_their_latest_horizon(kind, horizon_ms, is_collected):
    first, second = life(kind, EU, 1, 10, 100)[1], life(kind, US, 30, 90, 1)[1]
    identity = identity_of("default", type_of(kind), "key")

    def copy(entry, at_ms):
        page = [(rows.data_row(storage_key_of(identity)), entry.to_bytes())]
        return SimpleNamespace(catalog=(), read=lambda *_: [iter([page])], horizon_ms=lambda _: at_ms)

    found = [*Backup([copy(first, 0), copy(second, horizon_ms)]).read()]
    assert found == [(identity, second if is_collected else first.merge(second))]


@every_kind
def test_a_concurrent_renewal_wins_however_late_it_is_recorded(kind):
    written, expiring = life(kind, EU, 1, 10, 100)
    changed, renewed = after(expiring, EU, 5, *WRITES[kind](7)), after(written, US, 5, "set_expiry", until=90)
    assert in_any_order((changed, 0), (renewed, 50)) == changed.merge(renewed)


@every_kind
def test_keys_that_were_created_concurrently_share_the_longest_expiry(kind):
    short, long, late = life(kind, EU, 1, 10, 3)[1], life(kind, US, 2, 90, 2)[1], life(kind, RENEWED, 60, 70, 1)[1]
    assert in_any_order((short, 0), (long, 1), (late, 50)) == short.merge(long).merge(late)


def test_what_the_cluster_has_merged_stays_merged():
    first, second = life("set", EU, 1, 10, 100)[1], life("set", US, 30, 90, 1)[1]
    both = after(first.merge(second), US, 40, "add", b"\2")
    assert in_any_order((first, 0), (second, 20), (both, 30)) == both


def test_a_life_whose_members_expired_first_does_not_prolong_the_next():
    first = after(after(Entry.empty("set"), EU, 1, "add", b"\2", until=10), EU, 2, "set_expiry")
    second = life("set", US, 30, 40, 1)[1]
    assert in_any_order((first, 0), (second, 20)) == second


def test_conditional_writes_do_not_join_two_lives_and_a_stale_one_is_no_new_life():
    claimed = after(Entry.empty("register"), DECIDER, 1, "put", b"\1")
    first = after(after(claimed, EU, 2, "put", b"\2"), EU, 3, "set_expiry", until=10)
    absent = Entry(Entry.empty("register").state, covering(claimed.context, DECIDER, 8))
    second = after(after(absent, DECIDER, 30, "put", b"\3"), US, 31, "set_expiry", until=90)
    assert in_any_order((claimed, 0), (first, 0), (second, 20)) == second
    stale = after(claimed, US, 2, "set_expiry", until=90)
    assert in_any_order((first, 20), (stale, 20)) == first.merge(stale)


def test_an_older_put_that_is_recorded_late_still_loses():
    older, newer = life("lww", US, 1, 90, 1)[0], life("lww", EU, 5, 10, 2)[1]
    assert in_any_order((newer, 0), (older, 50)) == newer.merge(older)
