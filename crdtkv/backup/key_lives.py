"""Joins the versions of a key in a backup and an archive, without the lives that had ended.

A key that is written after its tombstone was collected begins another *life*, which has seen nothing of the last one.
To a merge the two are concurrent, so the later cutoff would count for both, and bring back what had expired. Nodes
remove cutoffs before they collect a key, but up to release 0.5.0 they did not, and a copy may predate that removal.

No node continues its actor in a key that it has forgotten, so versions with such an actor in common are of one life,
as a renewal and the value that it renews are. Versions without one may be of two lives, or stem from nodes that
created the key at the same time. The *horizon* of a version tells which: when it was recorded, only keys that had
ended before then could have been collected. Leaving a life out gives the entry that the cluster had.
"""

from collections.abc import Iterable
from functools import reduce
from typing import NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.cutoffs import FOREVER, cutoff_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.intents import writers_in
from crdtkv.ids import Actor, node_of
from crdtkv.node.conditional.acceptor import actor_of


class Life(NamedTuple):
    """Some versions of one life, merged, and the earliest of their horizons."""

    entry: Entry
    horizon_ms: int


def is_conditional(actor: Actor) -> bool:
    """Return whether an actor is that of a data center's conditional writes, which all lives of a key share."""
    return actor == actor_of(node_of(actor))


def with_version(lives: list[Life], version: Life) -> list[Life]:
    """Return the lives of a key with one more version, which may show that several are one."""
    others = []
    for life in lives:
        if _share_a_node(life.entry.context, version.entry.context):
            entry = life.entry if life.entry == version.entry else life.entry.merge(version.entry)
            version = Life(entry, min(life.horizon_ms, version.horizon_ms))
        elif life.entry.context.descends(version.entry.context):  # it has only conditional writes
            return lives
        elif not version.entry.context.descends(life.entry.context):
            others.append(life)
    return [*others, version]


def with_delta(lives: list[Life], basis: CausalContext, delta: bytes) -> list[Life] | None:
    """Return the lives of a key with a delta; None if the versions of its life have not seen its basis."""
    own = [life for life in lives if _share_a_node(life.entry.context, basis)]
    if not own or not reduce(CausalContext.merge, [life.entry.context for life in own]).descends(basis):
        return None
    others = [life for life in lives if not _share_a_node(life.entry.context, basis)]
    return with_version(others, Life(_merged(own).merge(Entry.from_bytes(delta)), min(one.horizon_ms for one in own)))


def is_of_any(lives: list[Life], context: CausalContext) -> bool:
    """Return whether a context belongs to one of some lives."""
    return any(_share_a_node(life.entry.context, context) for life in lives)


def joined(versions: list[Life]) -> Entry:
    """Merge the versions of a key, except for the lives with a cutoff that had ended when the next one began."""
    if len(versions) == 1 or not any(one.entry.cutoffs for one in versions):
        return _merged(versions)
    lives: list[Life] = reduce(with_version, versions, [])
    began_ms = ended_ms = 0
    for life in sorted(lives, key=lambda one: one.horizon_ms):
        if ended_ms < life.horizon_ms:
            began_ms = life.horizon_ms
        ended_ms = max(ended_ms, _end_ms(life.entry))
    present = [one.entry for one in lives if _end_ms(one.entry) >= began_ms]

    def is_over(entry: Entry) -> bool:
        return bool(entry.cutoffs) and _end_ms(entry) < began_ms and all(_may_follow(one, entry) for one in present)

    return _merged([one for one in lives if not is_over(one.entry)] or lives)


def _share_a_node(one: CausalContext, other: CausalContext) -> bool:
    return any(other.highest(actor) and not is_conditional(actor) for actor in writers_in(one))


def _end_ms(entry: Entry) -> int:
    end = entry.expires_at
    return wall_ms_of(FOREVER if end is None else end or cutoff_of(entry.cutoffs) or 0)


def _may_follow(entry: Entry, ended: Entry) -> bool:
    """Return whether an entry may be of a later life; if it is merely stale, the ended one may have replaced it."""
    is_older = 0 < entry.state.newest() < ended.state.newest()
    return not is_older and not any(dot in ended.context for dot in entry.state.dots())


def _merged(lives: Iterable[Life]) -> Entry:
    return reduce(Entry.merge, [life.entry for life in lives])
