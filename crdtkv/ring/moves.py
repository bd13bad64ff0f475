"""Moves: how a data center brings what it stores of a bucket in line with the catalog (`ring.catalog`).

Data centers do not agree on a move. Each changes only its own holding, by what it knows of the others:

    none -> filling -> serving -> draining -> none

After every change of the bucket's data centers, and again when it begins to drain, a data center that has entries goes
through two rounds. In `SETTLING`, each node waits until no request, hint or ring change can bring another node an entry
that it lacks. In `GIVING`, each node gives what it stores to all *targets*: the data centers that should hold the
bucket. A filling data center serves when all others have given. One that is no target serves until all targets do, then
drains, and deletes its copy when it has given everything.

No copy is lost to concurrent changes. The shards of a moved bucket are numbered by `Definition.placed`, so a data
center gives only to targets with the same one. A target can delete those entries only under a later one, after giving
them to its own targets; and definitions only grow, so entries never go round in a circle.

The replication factor changes within each data center, as a change of its ring (`ring.changes`).

Adding a data center restarts the rounds, because it may be a target that was lost. Only a serving data center gives
rights of bounded counters. One takes part in tombstone collection until it reaches `none`, and then returns only empty.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

from crdtkv.ring.catalog import (
    DRAINING,
    FILLING,
    GIVEN,
    GIVING,
    NONE,
    PAUSED,
    SERVING,
    SETTLING,
    Catalog,
    Definition,
    Holding,
    joined_catalogs,
    options_of,
    with_definitions,
)
from crdtkv.ring.shards import Layout, Placement
from crdtkv.ring.topology import FILLING as FIRST_PHASE
from crdtkv.ring.topology import Topology


def merged(known: Topology, news: Catalog, stored: Mapping[str, Placement], datacenters: Collection[str]) -> Topology:
    """Return the next document, with `news` in its catalog and every step taken that is due; `known` if it has all.

    `stored` says where this data center has put buckets that were not in its catalog. `datacenters` are all of the
    cluster.
    """
    before = {definition.name: definition for definition in known.buckets}
    if not known.features.bucket_grace:  # a data center that was upgraded first tells it again
        news = tuple([one.without_grace() for one in news])
    joined = joined_catalogs(known.buckets, news)
    held = [_held(known, one, before.get(one.name), stored.get(one.name)) for one in joined]
    catalog = tuple([_advanced(known, one, datacenters) for one in held])
    if catalog == known.buckets:
        return known
    # A write that was placed under another ring version is placed again.
    is_rearranged = _arrangement(catalog, known.datacenter) != _arrangement(known.buckets, known.datacenter)
    return replace(known, epoch=known.epoch + 1, ring_version=known.ring_version + int(is_rearranged), buckets=catalog)


def with_factors_changing(known: Topology) -> Topology:
    """Begin the ring change that gives buckets their replication factors; return `known` if none is due or possible."""
    changed: list[Definition] = []
    for definition in known.buckets:
        own, wanted = definition.holding(known.datacenter), definition.placement.replication_factor
        if own.role in (FILLING, SERVING) and own.factor != wanted:
            changed.append(definition.with_holding(replace(own, next_factor=wanted)))
    if known.phase or not changed:
        return known
    return replace(
        known,
        epoch=known.epoch + 1,
        ring_version=known.ring_version + 1,
        phase=FIRST_PHASE,
        ready=(),
        buckets=with_definitions(known.buckets, changed),
    )


def first_holding(datacenter: str, placement: Placement) -> Holding:
    """Return the holding of a data center that stores a bucket as a configuration has placed it."""
    placed = Definition("", 0, options_of({"datacenters": [*placement.datacenters] or None}, 0)).placed
    role = SERVING if placement.includes(datacenter) else NONE
    return Holding(datacenter, 0, role, placed, GIVEN, placement.replication_factor)


def targets_of(definition: Definition, datacenter: str, datacenters: Collection[str]) -> list[str]:
    """Return the other data centers that should hold a bucket."""
    placement = definition.placement
    return [name for name in sorted(datacenters) if name != datacenter and placement.includes(name)]


def have_settled(definition: Definition, targets: list[str]) -> bool:
    """Return whether all nodes of the targets are known to use the present shards of a bucket."""
    holdings, placed = [definition.holding(name) for name in targets], definition.placed
    return all(one.placed == placed and one.round >= GIVING for one in holdings)


def is_paused(definition: Definition, here: str, datacenters: Collection[str]) -> bool:
    """Return whether the data center `here` may decide none of a bucket's conditional writes now.

    Without a deciding one, all pause at the end of a move: from when a data center that gives the bucket up has given
    its entries until it has drained. Those that take over its requests then have its decisions and its ballot. It
    pauses sooner itself if one of them serves already, as when a move is reverted. Another move that begins during the
    pause does not end it.
    """
    if not definition.is_moved or definition.decider is not None:
        return definition.decider == PAUSED
    wanted, placed = definition.placement, definition.placed
    successors = [definition.holding(name) for name in datacenters if wanted.includes(name)]
    leaving = [definition.holding(name) for name in datacenters if not wanted.includes(name)]
    if not successors:  # they were removed from the cluster, and every data center that has entries serves again
        return sum([one.role != NONE for one in leaving]) > 1
    if any(one.owes_decisions for one in [*successors, *leaving]):
        return True
    for one in leaving:
        if one.placed == placed and (one.role == DRAINING or (one.role == SERVING and one.round == GIVEN)):
            return True
        if one.datacenter == here and one.role == SERVING and any(other.role == SERVING for other in successors):
            return True
    return False


def layout_of(definition: Definition, topology: Topology, datacenters: Collection[str]) -> Layout:
    """Return how a bucket is stored now, as the data center of a document sees it."""
    wanted = definition.placement
    if not definition.is_moved:
        return Layout(wanted)
    own = definition.holding(topology.datacenter)
    members = _members(definition, datacenters)
    servers = tuple([name for name in members if definition.holding(name).role == SERVING])
    return Layout(
        Placement(tuple(members) if wanted.datacenters else (), own.factor),
        f"{definition.name} {definition.generation} {definition.placed}",
        own.next_factor if topology.phase and own.next_factor >= 0 else own.factor,
        None if [*servers] == members else servers,
    )


def unfinished(definition: Definition, datacenters: Collection[str]) -> list[str]:
    """Return what remains to be done until a bucket is stored as defined, one line for each data center."""
    if not definition.is_moved:
        return []
    wanted, placed = definition.placement, definition.placed
    lines: list[str] = []
    for name in _members(definition, datacenters):
        holding = definition.holding(name)
        if holding.placed != placed:
            lines.append(f"{name} has not begun the move")
        elif holding.role != SERVING:
            lines.append(f"{name} is {holding.role}")
        elif holding.round != GIVEN:
            lines.append(f"{name} is sending its entries")
        elif not wanted.includes(name):
            lines.append(f"{name} serves until the new data centers do")
        elif holding.factor != wanted.replication_factor:
            lines.append(f"{name} is changing the replication factor")
    return lines


def _members(definition: Definition, datacenters: Collection[str]) -> list[str]:
    """Return the data centers that should hold a bucket, in the order of preference, then those that still do."""
    wanted = [*definition.placement.datacenters] or sorted(datacenters)
    others = [one.datacenter for one in definition.holdings if one.role != NONE and one.datacenter not in wanted]
    return [name for name in [*wanted, *others] if name in datacenters] or wanted


def _held(known: Topology, definition: Definition, before: Definition | None, stored: Placement | None) -> Definition:
    """Return a definition with the holding of this data center, which it lacks if it is new here."""
    here = known.datacenter
    own = definition.holding(here)
    if not own.serial:
        if stored is not None and before is None and not definition.generation:
            own = first_holding(here, stored)
            definition = replace(definition, is_moved=definition.is_moved or stored != definition.placement)
        elif definition.is_moved or definition.is_dropped:
            own = Holding(here, 0, NONE)
        else:
            own = first_holding(here, definition.placement)
    if definition.generation > (before.generation if before is not None else 0):
        own = replace(own, stale=_names(known))
    elif before is not None and before.is_dropped and not definition.is_dropped:
        own = replace(own, stale=before.holding(here).stale)
    return definition.with_holding(own)


def _advanced(known: Topology, definition: Definition, datacenters: Collection[str]) -> Definition:
    own, names = definition.holding(known.datacenter), _names(known)
    own = replace(own, stale=tuple([name for name in own.stale if name in names]))
    if definition.is_dropped:
        return definition.with_holding(own)
    if not definition.is_moved:
        return definition.with_holding(replace(own, placed=definition.placed))
    own = _next_round(known, _followed(definition, own))
    has_given = own.owes_decisions or (own.role == SERVING and own.round == GIVEN and known.features.move_marks)
    own = _next_role(definition, own, datacenters, names)
    stays = definition.placement.includes(own.datacenter) or not targets_of(definition, own.datacenter, datacenters)
    is_over = own.role == NONE or (own.role == SERVING and stays)
    own = replace(own, owes_decisions=has_given and not is_over)
    if own.role == NONE:
        own = replace(own, factor=definition.placement.replication_factor, next_factor=-1)
    return definition.with_holding(own)


def _followed(definition: Definition, own: Holding) -> Holding:
    """Return a holding after a change of the bucket's data centers."""
    if own.placed == definition.placed:
        return own
    role = own.role
    if role == NONE:
        own = replace(own, factor=definition.placement.replication_factor)
    if definition.placement.includes(own.datacenter):
        role = SERVING if role == SERVING else FILLING
    elif role == FILLING:
        role = DRAINING
    return replace(own, role=role, placed=definition.placed, round=GIVEN if role == NONE else SETTLING, ready=())


def _next_round(known: Topology, own: Holding) -> Holding:
    if own.round == GIVEN:
        return own
    if own.ring_version != known.ring_version:
        # Entries may have moved to nodes that were ready.
        return replace(own, round=SETTLING, ring_version=known.ring_version, ready=())
    if all(node.name in own.ready for node in known.nodes):
        return replace(own, round=own.round + 1, ready=())
    return own


def _next_role(definition: Definition, own: Holding, datacenters: Collection[str], nodes: tuple[str, ...]) -> Holding:
    here, placed = own.datacenter, definition.placed
    if own.round != GIVEN:
        return own
    targets = [definition.holding(name) for name in targets_of(definition, here, datacenters)]
    if own.role == DRAINING:
        # Without a target, which was removed from the cluster, this is the last copy.
        return replace(own, role=NONE, emptied=own.emptied + 1, stale=nodes) if targets else replace(own, role=SERVING)
    if own.role == FILLING:
        others = [definition.holding(name) for name in _members(definition, datacenters) if name != here]
        is_filled = all(one.placed == placed and one.round == GIVEN for one in others)
        return replace(own, role=SERVING) if is_filled else own
    is_replaced = bool(targets) and all(one.placed == placed and one.role == SERVING for one in targets)
    if own.role == SERVING and is_replaced and not definition.placement.includes(here):
        return replace(own, role=DRAINING, round=SETTLING)
    return own


def _arrangement(catalog: Catalog, datacenter: str) -> list[tuple[str, int, str, str]]:
    """Return what decides the shards and the role of the buckets that are not where their creation put them."""
    return [
        (one.name, one.generation, one.placed, one.holding(datacenter).role)
        if one.is_moved
        else (one.name, one.generation, "", "")
        for one in catalog
        if one.is_moved or one.generation
    ]


def _names(known: Topology) -> tuple[str, ...]:
    return tuple([node.name for node in known.nodes])
