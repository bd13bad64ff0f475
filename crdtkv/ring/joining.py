"""How a data center finds its place in a cluster, from the topology documents of the others (`ring.lives`).

    asking -> provisional -> member

A new life *asks*. If it finds a *senior*, a data center that has served without it, all its nodes are *joining*, and it
is as provisional as that one. If all others are new too, they are cofounders, and serve at once. If some stay silent it
serves *provisionally*, until it has met them all or has found a senior after all.

Data centers do not agree on any of this. Where their views differ, one is filled that need not have been.

A provisional data center accepts no entries or catalog from one that it has not met. So all its entries are newer than
its life, and it can carry them into the bucket generations of a senior. A data center that is itself being filled is a
source only when no other remains.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

from crdtkv.ring.catalog import DRAINING, SERVING, SETTLING, Catalog, Definition, Option, definition_in, joined_catalogs
from crdtkv.ring.lives import ASKING, MEMBER, ORIGINAL, PROVISIONAL, Kept, Life, Met
from crdtkv.ring.moves import merged
from crdtkv.ring.purges import purge_mark
from crdtkv.ring.shards import Placement
from crdtkv.ring.topology import Topology

#: The documents of the other data centers that have been read, by name.
Heard = Mapping[str, Topology]


def advanced(
    own: Topology, heard: Heard, peers: Collection[str], stored: Mapping[str, Placement], has_waited: bool
) -> Topology:
    """Return the next document, `own` if no step is due. `stored` says where this data center has put each bucket."""
    life = own.life
    if life == ORIGINAL:
        return own
    others = [heard[name] for name in sorted(heard)]
    if life.state == MEMBER:
        clusters = [one.life.cluster for one in others if one.life.state == MEMBER]
        return _with(own, replace(_having_met(own, others, False), cluster=min([life.cluster, *clusters])))
    if life.state == PROVISIONAL:
        # One that asks will find this one senior, and a newcomer to another cluster lacks the catalog of that cluster.
        others = [one for one in others if not _is_newcomer(one) or one.life.kept or _has_joined(one, own)]
    seniors = [one for one in others if _is_senior(one, own)]
    if seniors:
        senior = min(seniors, key=_seniority)
        restores = own.restores.following(senior.restores)
        if own.restores != restores:  # it is filled with whatever the cluster has
            own = replace(own, restores=replace(restores, serial=own.restores.serial + 1))
        nodes = tuple([node.name for node in own.nodes])
        member = replace(_having_met(own, others, False), cluster=senior.life.cluster, state=MEMBER, joining=nodes)
        if life.state == ASKING:
            is_provisional = all(one.life.state == PROVISIONAL for one in seniors)
            return _with(own, replace(member, state=PROVISIONAL) if is_provisional else member)
        catalog, kept = _keeping_entries(own, senior, stored)
        wanted = merged(own, catalog, stored, [own.datacenter, *peers])
        return replace(wanted, epoch=own.epoch + 1, life=replace(member, kept=kept))
    if life.state == ASKING and len(others) < len(peers) and not has_waited:
        return own
    life = _having_met(own, others, True)
    state = MEMBER if all(life.meeting(name) is not None for name in peers) else PROVISIONAL
    return _with(own, replace(life, state=state, cluster=min([life.cluster, *[one.life.cluster for one in others]])))


def admitted(own: Topology, node: str) -> Topology:
    """Return the document in which a node has finished joining."""
    return _with(own, replace(own.life, joining=tuple([name for name in own.life.joining if name != node])))


def with_missed_restores(own: Topology, heard: Heard) -> Topology:
    """Return the document with the notes of its cluster (`ring.restores`), `own` if it has them."""
    notes = [note for one in heard.values() if one.life.cluster == own.life.cluster for note in one.restores.missed]
    restores = own.restores.noting(notes if own.features.restores else [], own.datacenter)
    return own if restores is own.restores else replace(own, epoch=own.epoch + 1, restores=restores)


def with_lost_buckets(own: Topology, heard: Heard, stored: Mapping[str, Placement]) -> Topology:
    """Return the document of a rebuilt data center in which only its own buckets wait, `own` unless that is due.

    It knows them once it has the catalog of a data center that does not wait for all buckets itself.
    """
    known = own.restores
    if not known.awaits_all or all(one.is_cofounder for one in own.life.met):
        return own
    for _, other in sorted(heard.items()):
        is_informed = other.life.cluster == own.life.cluster and not (other.restores.awaits_all or _is_newcomer(other))
        if is_informed and {one.name for one in other.buckets} <= {one.name for one in own.buckets}:
            unfilled, ended = _unfilled(own, other, stored), tuple(sorted({*known.ended, *other.restores.ended}))
            restores = replace(known, serial=known.serial + 1, awaits_all=False, ended=ended, unfilled=unfilled)
            return replace(own, epoch=own.epoch + 1, restores=restores)
    return own


def may_hand_over(own: Topology, heard: Heard, peers: Collection[str], bucket: str) -> bool:
    """Return whether a move may go on. The new holders of a bucket that was lost here would serve it empty."""
    is_all_lost = all(name in heard and heard[name].restores.awaits_all for name in peers)
    restores = own.restores
    may_be_lost = restores.awaits_all and not is_all_lost and bucket not in restores.begun + restores.ended
    return bucket not in restores.unfilled and not may_be_lost


def admitters(own: Topology, heard: Heard, peers: Collection[str]) -> list[str]:
    """Return the data centers whose catalog lets a node finish joining: no other newcomer, unless all are.

    One that an operator has added may know this one only from its configuration, so it admits none that was not added.
    """
    here = own.datacenter
    settled = [name for name in sorted(heard) if not (_is_newcomer(heard[name]) or is_apart(heard[name], own))]
    names = settled if settled or len(heard) < len(peers) else sorted(heard)
    additions = [(one.life.id, peer.name) for one in heard.values() for peer in one.added]
    if all(name != here for _, name in additions):
        later = [name for adder, name in additions if name in heard and adder < heard[name].life.id]
        names = [name for name in names if name not in later]
    return [name for name in names if here not in heard[name].removed]


def is_apart(other: Topology, own: Topology) -> bool:
    """Return whether another data center serves provisionally outside this one's cluster, and so lacks its data."""
    return other.life.state == PROVISIONAL and not _has_joined(own, other)


def may_merge(own: Topology, sender: Topology | None, catalog: Catalog) -> bool:
    """Return whether a catalog may be merged now; `sender` is the last known document of its data center.

    A provisional data center waits until that document shows each drop, and shows that none came from a senior.
    """
    if own.life.state == MEMBER:
        return True
    if sender is None or _is_senior(sender, own):
        return False
    here = own.datacenter
    shown = dict(sorted([(one.name, purge_mark(one, here)) for one in [*own.buckets, *sender.buckets]]))
    return all(purge_mark(one, here) <= shown.get(one.name, [0, 0]) for one in catalog)


def members_among(heard: Heard) -> list[str]:
    """Return the data centers whose word counts: those that no other has removed, or all if that leaves none."""
    removed = {name for one in heard.values() for name in one.removed}
    return sorted(heard.keys() - removed) or sorted(heard)


def has_removed(other: Topology, own: Topology) -> bool:
    """Return whether another data center has removed this life, and not an earlier one of the same name."""
    if own.datacenter not in other.removed:
        return False
    met = own.life.meeting(other.datacenter)
    if met is None:
        return own.life == ORIGINAL or _is_cofounder(own, other)
    return other.life.id != met.life or _last_change(other, own) > met.since


def _unfilled(own: Topology, senior: Topology, stored: Mapping[str, Placement]) -> tuple[str, ...]:
    """Return the buckets that wait for a restore: those that belong here, or had not moved away yet."""
    here = own.datacenter
    is_held = {name: placement.includes(here) for name, placement in stored.items()}
    for one in joined_catalogs(own.buckets, senior.buckets):
        is_held[one.name] = not one.is_dropped and (one.placement.includes(here) or one.holding(here).role == SERVING)
    return tuple([name for name in sorted(is_held) if is_held[name] and own.restores.refuses(name)])


def _is_senior(other: Topology, own: Topology) -> bool:
    """Return whether another data center may have data, or a catalog, that replication alone will not bring here."""
    theirs, met = other.life, own.life.meeting(other.datacenter)
    if met is not None and met.life == theirs.id:
        has_senior = bool(theirs.kept) or (theirs.state == MEMBER and not all(one.is_cofounder for one in theirs.met))
        return has_senior and not _has_joined(other, own)  # it has found that one since
    if _has_dropped_more(other, own):
        return True
    if _is_cofounder(own, other) or _has_joined(other, own):
        return False
    awaits_first_life = own.datacenter in theirs.listed and theirs.meeting(own.datacenter) is None
    if theirs.state == MEMBER or not awaits_first_life or _last_change(other, own):
        return True
    return (theirs.state, own.life.state) == (PROVISIONAL, ASKING)


def _has_joined(other: Topology, own: Topology) -> bool:
    """Return whether another data center has joined the cluster of this one, under any of its earlier identities."""
    identities = [own.life.id, own.life.cluster, *[one.life for one in own.life.met]]
    return other.life.state != ASKING and other.life.cluster in identities


def _is_cofounder(own: Topology, other: Topology) -> bool:
    met = other.life.meeting(own.datacenter)
    return met is not None and met.is_cofounder and met.life == own.life.id


def _has_dropped_more(other: Topology, own: Topology) -> bool:
    generations = {one.name: one.generation for one in own.buckets}
    return any(one.generation > generations.get(one.name, 0) for one in other.buckets)


def _is_newcomer(topology: Topology) -> bool:
    return topology.life.state == ASKING or all(node.name in topology.life.joining for node in topology.nodes)


def _seniority(topology: Topology) -> tuple[bool, str]:
    return _is_newcomer(topology), topology.life.cluster


def _last_change(other: Topology, own: Topology) -> int:
    """Return the epoch in which another data center last added or removed this one's name, 0 if it never has."""
    return max([one.since for one in other.datacenters if one.name == own.datacenter], default=0)


def _having_met(own: Topology, others: list[Topology], as_cofounders: bool) -> Life:
    new = [
        Met(one.datacenter, one.life.id, 0 if _is_cofounder(own, one) else _last_change(one, own), as_cofounders)
        for one in others
        if own.life.meeting(one.datacenter) is None
    ]
    return replace(own.life, met=tuple(sorted([*own.life.met, *new])))


def _keeping_entries(
    own: Topology, senior: Topology, stored: Mapping[str, Placement]
) -> tuple[Catalog, tuple[Kept, ...]]:
    """Return a senior's catalog, and the buckets that it must not empty here: clients wrote them after those drops.

    A bucket that no longer belongs here is drained, as at the end of a move.
    """
    here = own.datacenter
    catalog: list[Definition] = []
    kept: list[Kept] = []
    for theirs in senior.buckets:
        name, mine = theirs.name, definition_in(own.buckets, theirs.name)
        definition = _prevailing(theirs.public(), mine)
        holding = definition.holding(here)
        is_stored = name in stored and stored[name].includes(here) and (mine is None or not mine.holding(here).stale)
        is_kept = is_stored and not definition.is_dropped
        if is_kept:
            kept.append(Kept(name, definition.generation, holding.emptied))
        if is_kept and not definition.placement.includes(here):
            factor = stored[name].replication_factor
            draining = replace(holding, role=DRAINING, placed=definition.placed, round=SETTLING, factor=factor)
            catalog.append(replace(definition, is_moved=True).with_holding(draining))
        else:
            catalog.append(definition)
    return tuple(catalog), tuple(kept)


def _prevailing(theirs: Definition, mine: Definition | None) -> Definition:
    """Return a senior's definition in a form that wins against one that was made here in ignorance of it."""
    if mine is None or theirs.is_dropped or mine.generation != theirs.generation:
        return theirs
    both, texts = theirs.joined(mine), {one.name: one.text for one in theirs.options}
    lost = [one.name for one in both.options if one.text != texts.get(one.name, "null")]
    options = {one.name: one for one in both.options}
    options |= {name: Option(name, both.version + 1, texts.get(name, "null")) for name in lost}
    return replace(both, options=tuple(options.values()))


def _with(own: Topology, life: Life) -> Topology:
    return own if life == own.life else replace(own, epoch=own.epoch + 1, life=life)
