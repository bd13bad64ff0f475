"""An undo beside writes that have not seen the damage."""

import pytest

from crdtkv.backup.undo_content import content_at
from crdtkv.backup.undo_rules import History, reverted
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms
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
