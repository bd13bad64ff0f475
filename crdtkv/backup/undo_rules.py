"""What an undo makes of one key, given its good content and what it holds now. Nothing here reads or writes.

Contents are always compared as of one time, so an expiry that merely passes is no change.
"""

from typing import NamedTuple

from crdtkv.backup.times import shown_time
from crdtkv.backup.undo_content import Content, Part, Place, content_at, traceless_writes
from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.version_vector import VersionVector
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.intents import writers_in
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.crdt.traces import TRACED
from crdtkv.transfer.lifetimes import Expiry, earliest, is_past, is_same


class Verdict(NamedTuple):
    """What a key is to hold. `kept` says what stays different from the good content, and `doubt` what may be wrong."""

    wanted: Content
    kept: str = ""
    doubt: str = ""
    #: The parts to write although they look right: they have been written since, and some expiry is hidden.
    rewritten: frozenset[Place] = frozenset()
    #: The damaged counts that look right. Either an undo has written them, or later increments hide the damage.
    recounted: frozenset[Place] = frozenset()


class History(NamedTuple):
    """A key at the start and the end of a window, and after the `RESOLUTION_MS` by which each may lag.

    The window has removed the `rewritten` parts, and they were written after it. A second removal leaves no other sign.
    The place of the whole key is among them if that was deleted again; the cluster may no longer have the tombstone.
    For the same reason, `later` has the archived writes after the window, if that has removed any part.
    """

    start: Entry
    after_start: Entry
    end: Entry
    after_end: Entry
    rewritten: frozenset[Place] = frozenset()
    later: CausalContext = EMPTY

    @property
    def size(self) -> int:
        """The bytes of its entries."""
        return self.start.size + self.after_start.size + self.end.size + self.after_end.size


def undeleted(good: Content, now: Content, is_big: bool, is_unfinished: bool = False) -> Verdict:
    """Bring back a key that is absent, or complete one that an interrupted run has left `is_unfinished`.

    A key of a big collection also comes back around newer members.
    """
    if now.equals(good):
        return Verdict(now)
    if not now.parts:
        return Verdict(good)
    if any(part.writes & good.parts[place].writes for place, part in now.parts.items() if place in good.parts):
        return Verdict(now, "changed since")
    if is_unfinished and all(_is_begun(place, now, good) for place in now.parts):
        return Verdict(good, doubt="completed after an interruption, which undoes any remove in between")
    if not is_big:
        return Verdict(now, "changed since")
    changed = now.differences(good) & now.parts.keys() & good.parts.keys()
    kept = [_line(place, was=good, now=now) for place in sorted(changed)]
    return Verdict(_mixed(now, good, good.parts.keys() - now.parts.keys(), now.cutoff), "; ".join(kept))


def overwritten(good: Content, now: Content, is_big: bool) -> Verdict:
    """Replace a key. The newer members of a big collection stay, as they do in its keys that the backup lacks."""
    alike = [place for place in good.parts if now.agrees(good, place) and not now.continues(good, place)]
    cut_off = {one for one in alike if good.parts[one].uncut or (now.cutoff and now.parts[one].expiry == now.cutoff)}
    blended = {one for one in alike if good.parts[one].is_blended or now.parts[one].is_blended}
    rewritten = frozenset(cut_off - {Place()} | blended)
    if not is_big:
        return Verdict(good, rewritten=rewritten)
    known = {place.path[:2] or place.member for place in good.parts}
    newer = {place for place in now.parts if (place.path[:2] or place.member) not in known}
    kept = [_line(place, was=good, now=now) for place in sorted(newer)]
    return Verdict(_mixed(good, now, newer, good.cutoff), "; ".join(kept), rewritten=rewritten)


def reverted(history: History, end_s: float, now: Content, seen: CausalContext, now_s: float, is_big: bool) -> Verdict:
    """Return the parts that changed in a window, and not since, to their start. `seen` is the key's present context."""
    start, after_start, end, after_end = [content_at(entry, end_s) for entry in history[:4]]
    good, bad = content_at(history.start, now_s), content_at(history.end, now_s)
    damaged = (start.differences(end) | good.differences(bad)) & now.differences(good)
    undone = {place for place in damaged if now.continues(bad, place) or now.continues(end, place)}
    undone -= history.rewritten
    is_deleted = bad.parts or Place() in history.rewritten or is_deleted_again(history.end, seen)
    if not now.parts and not is_big and is_deleted:
        undone.clear()
    if now.parts and bad.parts and not is_big and not any(map(seen.highest, writers_in(history.end.context))):
        undone.clear()  # it has been deleted, collected and used again
    if is_past(_cutoff_in(history.start), now_s) and not now.equals(bad):
        undone.clear()  # the key would have expired, but is in use: its old parts are no damage
    kept = [_line(place, was=start, became=end, now=now) for place in sorted(damaged - undone)]
    kept += _hidden_expiries(start, end, (now.parts.keys() & start.parts.keys()) - start.differences(end) - damaged)

    cutoff, is_kept = now.cutoff, False
    if not good.parts and now.parts.keys() - undone:
        cutoff, is_kept = _cutoff_of_newer_parts(history, now, now_s)
    elif good.parts and not is_same(good.cutoff, now.cutoff) and Place() not in damaged - undone:
        is_damaged = bool(undone) if not now.parts else not (bad.parts and is_same(good.cutoff, bad.cutoff))
        # A key that has begun anew must not lose its new parts to the old expiry.
        is_harmless = all(is_same(part.expiry, earliest(part.expiry, good.cutoff)) for part in now.parts.values())
        if is_damaged and is_same(now.cutoff, bad.cutoff) and (bad.parts or is_harmless):
            cutoff = good.cutoff
        else:
            is_kept = is_damaged
    if is_kept:
        kept.append(f"expiry: was {_time(_cutoff_in(history.start))}, became {_time(end.cutoff)}, now {_time(cutoff)}")
    # In a key that has begun anew without an expiry, the old parts keep theirs as a time to live.
    wanted = _mixed(now, good if bad.parts or cutoff else Content(good.parts), undone, cutoff)

    doubts = [
        *_doubts("--at", start, after_start, wanted, content_at(history.after_start, now_s)),
        *_doubts("--until", end, after_end, wanted, good),
    ]
    if traceless_writes(history.end.context, seen.merge(history.later), now) > 0:
        returning = sorted(wanted.parts.keys() - now.parts.keys())
        doubts += [f"{place}: brought back, but may have been removed again" for place in returning]
        doubts += [
            f"{place}: brought back, but may have been removed by a write that had not seen the damage"
            for place in _outliving(undone & wanted.parts.keys() & now.parts.keys(), history.end.context, seen, now)
        ]
        if Place() in undone & now.parts.keys() or (now.parts and wanted.parts and not is_same(cutoff, now.cutoff)):
            doubts.append("undone, but its expiry may have been set again")
    counts = {place for place, part in now.parts.items() if part.is_counted and now.agrees(good, place)}
    recounted = frozenset(place for place in counts if _value_in(start, place) != _value_in(end, place))
    return Verdict(wanted, "; ".join(kept), "; ".join(doubts), recounted=recounted)


def _value_in(content: Content, place: Place) -> object:
    return content.parts[place].value if place in content.parts else None


def _hidden_expiries(start: Content, end: Content, places: set[Place]) -> list[str]:
    """Name the parts that look unchanged, although a write has changed an expiry that no read shows."""
    lines = []
    for place in sorted(places):
        first, last = start.parts[place], end.parts[place]
        was, became = start.own_expiry(place), end.own_expiry(place)
        if first.writes != last.writes and place != Place() and not is_same(was, became):
            lines.append(f"{place}: its own expiry was {_time(was)}, and became {_time(became)}")
        elif first.writes != last.writes and (first.is_blended or last.is_blended):
            lines.append(f"{place}: written with the same result, but a part of it may now expire at another time")
    return lines


def _cutoff_of_newer_parts(history: History, now: Content, now_s: float) -> tuple[Expiry, bool]:
    """Judge a key without a good part that lasts. Return its cutoff, and whether that may still be the damage."""
    was, became = _cutoff_in(history.start), _cutoff_in(history.end)
    is_unchanged = now.cutoff is not None and is_same(now.cutoff, became)  # a key that has begun anew has none either
    if Place() in now.parts or is_same(was, became) or is_same(was, now.cutoff):
        return now.cutoff, False
    if history.start.is_tombstone or is_past(was, now_s):  # without the cutoff, a session would last forever
        return now.cutoff, is_unchanged
    return (was, False) if is_unchanged else (now.cutoff, True)


def _cutoff_in(stored: Entry) -> Expiry:
    return content_at(stored, 0).cutoff


def _outliving(damaged: set[Place], end: CausalContext, seen: CausalContext, now: Content) -> list[Place]:
    """Return the parts that may be concurrent with a later write that no longer shows, as in a partition.

    Such a delete, or a put that has expired, leaves the damage as it is. Only its own writer has surely seen it.
    """
    writers = {place: {dot.actor for dot in now.parts[place].writes if isinstance(dot, Dot)} for place in damaged}
    rivaled = {
        actor
        for actor in set().union(*writers.values())
        if traceless_writes(end.merge(CausalContext(VersionVector({actor: seen.highest(actor)}))), seen, now) > 0
    }
    return sorted(place for place in damaged if writers[place] & rivaled)


def _doubts(option: str, before: Content, after: Content, wanted: Content, otherwise: Content) -> list[str]:
    """Name the changes that may precede a time although its data lacks them, if the result would be `otherwise`."""
    places = sorted(before.differences(after) & wanted.differences(otherwise))
    lines = [_line(place, was=before, became=after) for place in places]
    if not is_same(before.cutoff, after.cutoff) and not is_same(wanted.cutoff, otherwise.cutoff):
        lines.append(f"expiry: was {_time(before.cutoff)}, became {_time(after.cutoff)}")
    return [f"{line} close to {option}" for line in lines]


def is_deleted_again(end: Entry, seen: CausalContext) -> bool:
    """Judge an absent key. Nodes also advance a context, when they prune traces or remove expired values."""
    return end.is_tombstone and end.type_tag not in TRACED and not end.context.descends(seen)


def _is_begun(place: Place, now: Content, good: Content) -> bool:
    """Return whether a part is as wanted, or after the first writes of its siblings or of a very large score."""
    part, wanted = now.parts[place], good.parts.get(place)
    if wanted is None:
        return False
    if type(part.value) is tuple and set(part.value) < set(wanted.value):
        return True
    first = max(-MAX_WHOLE, min(wanted.value, MAX_WHOLE)) if type(wanted.value) is int else wanted.value
    expiry = part.expiry if now.cutoff else earliest(part.expiry, good.cutoff)
    return part.value in (first, wanted.value) and is_same(expiry, wanted.expiry)


def _mixed(base: Content, other: Content, places: set[Place], cutoff: Expiry) -> Content:
    """Return `base` with some places as in `other`. What expired with its key does so under the new cutoff."""
    parts = {
        place: _under(cutoff, part) if part.expiry == source.cutoff else part
        for source, is_taken in ((base, False), (other, True))
        for place, part in source.parts.items()
        if (place in places) == is_taken
    }
    return Content(parts, cutoff if parts else None)


def _under(cutoff: Expiry, part: Part) -> Part:
    if part.uncut and earliest(part.uncut.expiry, cutoff) != cutoff:
        return part.uncut
    return part._replace(expiry=cutoff)


def _line(place: Place, **contents: Content) -> str:
    return f"{place}: " + ", ".join(f"{word} {_shown(one.parts.get(place))}" for word, one in contents.items())


def _shown(part: Part | None) -> str:
    return "absent" if part is None else f"{part} until {_time(part.expiry)}" if part.expiry else str(part)


def _time(expiry: Expiry) -> str:
    return "none" if expiry is None else shown_time(round(1000 * expiry))
