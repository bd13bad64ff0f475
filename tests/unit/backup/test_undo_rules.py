"""An undo beside writes that have not seen the damage."""

from types import SimpleNamespace

import pytest

from crdtkv.backup.undo_content import content_at
from crdtkv.backup.undo_rules import History, reverted
from crdtkv.backup.undo_writes import writes_for
from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.crdt.bounded_counter import BoundedCounter, Share
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.ids import actor_name

EU, US = actor_name("eu-1", 1), actor_name("us-1", 2)


def after(entry, actor, at_s, operation, *arguments, ttl_s=0):
    event = Event(Dot(actor, entry.context.highest(actor) + 1), from_wall_ms(1000 * at_s))
    expires_at = from_wall_ms(1000 * (at_s + ttl_s)) if ttl_s else None
    return entry.merge(entry.delta(operation, [*arguments], event, None, expires_at))


def doubt_of(good, bad, now):
    verdict = reverted(History(good, good, bad, bad), 30, content_at(now, 100), now.context, 100, False)
    assert verdict.wanted.equals(content_at(good, 100))
    return verdict.doubt


@pytest.mark.parametrize(("later", "ttl_s"), [(["delete"], 0), (["put", b"\x03"], 8)])
def test_a_value_that_was_ended_beside_its_damage_is_listed(later, ttl_s):
    good = after(Entry.empty("register"), EU, 10, "put", b"\x01")
    bad = after(good, US, 20, "put", b"\x02")
    assert doubt_of(good, bad, bad) == ""
    assert "had not seen the damage" in doubt_of(good, bad, bad.merge(after(good, EU, 40, *later, ttl_s=ttl_s)))


def test_a_removal_by_the_writer_of_the_damage_raises_no_doubt():
    good = after(Entry.empty("board"), EU, 10, "set", b"\x01", 5)
    bad = after(good, US, 20, "set", b"\x01", 0)
    assert doubt_of(good, bad, after(bad, US, 40, "remove", b"\x02")) == ""
    assert "had not seen the damage" in doubt_of(good, bad, bad.merge(after(good, EU, 40, "remove", b"\x01")))


def session():
    """Return a set that ends at 5,000 s, and whose member ends at 60 s."""
    return after(after(Entry.empty("set"), EU, 10, "add", b"\x01", ttl_s=50), EU, 10, "set_expiry", ttl_s=4990)


def verdict_after_an_add(good, bad, *later):
    now = after(bad, EU, 40, "add", b"\x02")
    now = after(now, EU, 41, *later) if later else now
    return reverted(History(good, good, bad, bad), 30, content_at(now, 100), now.context, 100, False)


def test_a_second_remove_is_listed_although_the_members_of_the_period_have_expired():
    good = after(session(), EU, 11, "add", b"\x03")
    bad = after(good, EU, 20, "remove", b"\x03")
    assert "may have been removed again" in verdict_after_an_add(good, bad, "remove", b"\x03").doubt


@pytest.mark.parametrize(("ttl_s", "cutoff", "is_listed"), [(300, 5000, False), (0, None, True)])
def test_a_damaged_expiry_returns_or_is_listed_although_the_old_members_have_expired(ttl_s, cutoff, is_listed):
    verdict = verdict_after_an_add(session(), after(session(), EU, 20, "set_expiry", ttl_s=ttl_s))
    assert (verdict.wanted.cutoff, "expiry: was" in verdict.kept) == (cutoff, is_listed)
    assert [part.expiry for part in verdict.wanted.parts.values()] == [cutoff]


@pytest.mark.parametrize(("was_s", "became_s"), [(9000, 0), (0, 9000), (9000, 8000)])
def test_a_change_of_an_expiry_that_the_key_hides_is_listed(was_s, became_s):
    good = after(session(), EU, 11, "add", b"\x03", ttl_s=was_s)
    bad = after(good, EU, 20, "add", b"\x03", ttl_s=became_s)
    assert "member 3: its own expiry was" in verdict_after_an_add(good, bad).kept


@pytest.mark.parametrize(("used", "operation"), [(1, "decrement"), (5, "increment")])
def test_a_bounded_counter_that_did_not_exist_is_brought_to_zero_from_either_side(used, operation):
    state = BoundedCounter({EU: Share(Dot(EU, 1), 3, used, {})})
    now, nothing = (
        content_at(one, 100) for one in (Entry(state, CausalContext(cloud=[Dot(EU, 1)])), Entry.empty("bcounter"))
    )
    (write,) = writes_for(SimpleNamespace(type_tag="bcounter"), state, now, nothing, set())
    assert (write.operation, write.arguments) == (operation, [2])
