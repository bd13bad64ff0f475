"""Changes of the ring: nodes join, leave, or get another weight, while clients read and write.

All of these are changes of weights: a node that joins begins with weight 0, and one that leaves ends with it. So a
change has a ring before it and one after it. A partition whose replicas differ goes through two phases, together with
all others:

- `FILLING`: the replicas that gain it take all writes, and are filled by the others. They count in no quorum.
- `JOINT`: every request needs a quorum of the replicas before the change and one of those after it (`quorum.tally`).

Each phase ends when every node that must has compared all it holds with all other replicas, once since it began
(`movers`): a node that has done so enters itself as ready, and the last one begins the next phase in the same step. So
no process drives a change. A comparison needs both nodes to use the present document. So when the joint phase ends, all
replicas have entered it, and no request can do with an old quorum alone; and the new replicas hold all that an old
quorum alone has acknowledged.

A change of the replication factor of buckets goes through the same phases (`ring.moves`).

Each function returns the next document. There is one change at a time. It may be taken back in both phases.

Sources: Ongaro, "Consensus: Bridging Theory and Practice" (2014), section 4.3 (joint consensus); Cassandra's
transactional cluster metadata (CEP-21, 2022) for phases in which replicas take writes before they are read.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import replace

from crdtkv.errors import InvalidRequest
from crdtkv.ring.catalog import Catalog, Definition, with_definitions
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.moves import with_factors_changing
from crdtkv.ring.topology import FILLING, JOINT, RingNode, Topology


def ring_after(topology: Topology) -> HashRing | None:
    """Return the ring after the change that is under way, None if there is none."""
    if not topology.phase:
        return None
    return HashRing(replace(topology, nodes=tuple(replace(node, weight=node.weight_after) for node in topology.nodes)))


def requested(
    topology: Topology,
    change: str,
    name: str = "",
    weights: Mapping[str, float] | None = None,
    added: RingNode | None = None,
) -> Topology:
    """Begin the change that an operator requests, or take it back.

    `change` is `join`, for the node `added`; `weight`, which gives nodes these `weights`; `leave`, and `lost` for nodes
    that do not come back: for the node `name`, or all in `weights`; `replace`, for a lost node whose place the node
    `added` takes; `factors`, for the replication factors that buckets wait for; or `abort`.

    Raises:
        InvalidRequest: there is no such change, or it cannot begin now; the text says why.
    """
    match change:
        case "join" if added is not None:
            return reweighted(joining(topology, added), {added.name: 1.0, **(weights or {})})
        case "leave" | "lost" | "weight":
            return reweighted(
                topology,
                weights or {} if change == "weight" else {},
                lost=weights or [name] if change == "lost" else (),
                leaves=weights or [name] if change == "leave" else (),
            )
        case "replace" if added is not None:
            lost = topology.node(name)
            if lost is None and topology.node(added.name) is not None:
                return topology  # it was replaced already
            if lost is None:
                raise InvalidRequest(f"no node {name!r:.80} in the ring of {topology.datacenter}")
            same = {added.name: lost.weight_back or lost.weight}
            return reweighted(joining(topology, added, in_place_of=name), same, lost=[name])
        case "factors":
            return with_factors_changing(topology)
        case "abort":
            return aborted(topology)
    raise InvalidRequest(f"unknown ring change {change!r:.40}")


def check_lost(names: Iterable[str], is_up: Callable[[str], bool]) -> None:
    """Check that nodes which are said not to come back are down.

    Raises:
        InvalidRequest: one is up.
    """
    for name in names:
        if is_up(name):
            raise InvalidRequest(f"{name} is up: stop it first, or remove it with `crdtkv leave {name}`")


def reweighted(
    topology: Topology,
    weights: Mapping[str, float],
    lost: Collection[str] = (),
    leaves: Collection[str] = (),
    absent: Collection[str] = (),
) -> Topology:
    """Begin a change: give nodes other weights.

    Those that are `lost` do not come back: they are removed with the change. Those that `leave` are removed when they
    have given away everything. Those that are `absent` get their weight back when they are up again (`returned`). A
    change that is under way already stays as it is.

    Raises:
        InvalidRequest: another change is under way, there is no such node, or no node would have a weight.
    """
    wanted = {**weights, **dict.fromkeys((*lost, *leaves, *absent), 0.0)}
    if topology.phase and not _is_under_way(topology, wanted, lost, leaves):
        raise InvalidRequest(
            f"a ring change is already in progress in {topology.datacenter} ({described(topology)}): wait for it "
            "(`crdtkv ring`) or abort it (`crdtkv ring --abort`)"
        )
    if topology.phase:
        return topology
    for name in wanted:
        if topology.node(name) is None:
            names = ", ".join(node.name for node in topology.nodes)
            raise InvalidRequest(f"no node {name!r:.80} in the ring of {topology.datacenter}: must be one of {names}")
    nodes = tuple(
        replace(
            node,
            next_weight=wanted[node.name] if wanted.get(node.name, node.weight) != node.weight else None,
            is_lost=node.name in lost,
            leaves=node.name in leaves or (node.leaves and node.name not in weights),
            weight_back=_weight_back(node, wanted, lost, absent),
        )
        for node in topology.nodes
    )
    if not any(node.weight_after for node in nodes):
        raise InvalidRequest("the last node of a ring cannot leave it")
    if nodes == topology.nodes:
        return topology
    changed = replace(topology, nodes=nodes)
    if any(node.next_weight is not None for node in nodes):
        return _next(changed, phase=FILLING, ready=())
    return _next(_without(changed, lost))


def joining(topology: Topology, node: RingNode, in_place_of: str = "") -> Topology:
    """Add a node, which holds nothing yet; it may get the points of another one, which it is to replace.

    Raises:
        InvalidRequest: there is one of this name at another address.
    """
    known = topology.node(node.name)
    if known is not None and known.address == node.address:
        return topology
    if known is not None:
        raise InvalidRequest(f"{node.name} is already in the ring of {topology.datacenter}, at {known.address}")
    replaced = topology.node(in_place_of)
    points_of = _points_of(replaced) if replaced is not None else node.name
    if replaced is None and points_of in map(_points_of, topology.nodes):
        points_of = f"{node.name}~{topology.epoch}"  # another node has taken the place of an earlier one of this name
    added = replace(node, weight=0.0, points_of="" if points_of == node.name else points_of)
    return _next(replace(topology, nodes=tuple(sorted([*topology.nodes, added], key=lambda node: node.name))))


def returned(topology: Topology, name: str, absent: Collection[str] = ()) -> Topology:
    """Give a node that was taken over its weight back, or take that change back if it is still under way.

    In the same change the shares of the nodes that are `absent` are taken over. Another change that is under way stays
    as it is.
    """
    node = topology.node(name)
    if node is None or not node.weight_back:
        return topology
    if not topology.phase:
        return reweighted(topology, {name: node.weight_back}, absent=absent)
    changing = [other for other in topology.nodes if other.next_weight is not None]
    return aborted(topology) if node in changing and all(other.weight_back for other in changing) else topology


def left(topology: Topology, name: str) -> Topology:
    """Remove a node that holds nothing any more."""
    return _next(_without(topology, [name]))


def aborted(topology: Topology) -> Topology:
    """Take back the change that is under way: the nodes keep their weights."""
    if not topology.phase:
        return topology
    nodes = tuple(
        replace(
            node,
            next_weight=None,
            is_lost=False,
            leaves=node.leaves and node.next_weight is None,
            weight_back=0.0 if node.weight else node.weight_back,
        )
        for node in topology.nodes
    )
    return _next(replace(topology, nodes=nodes, buckets=_with_factors(topology, is_done=False)), phase="", ready=())


def with_ready(topology: Topology, name: str, movers: Collection[str]) -> Topology:
    """Enter a node as ready; the last of the `movers` begins the next phase, or ends the change."""
    ready = tuple(sorted({*topology.ready, name}))
    if not set(movers) <= set(ready):
        return replace(topology, epoch=topology.epoch + 1, ready=ready)
    if topology.phase == FILLING:
        return _next(topology, phase=JOINT, ready=())
    nodes = tuple(
        replace(
            node,
            weight=node.weight_after,
            next_weight=None,
            weight_back=0.0 if node.weight_after else node.weight_back,
        )
        for node in topology.nodes
    )
    ended = replace(topology, nodes=nodes, buckets=_with_factors(topology, is_done=True))
    return _next(_without(ended, [node.name for node in nodes if node.is_lost]), phase="", ready=())


def not_ready(topology: Topology, name: str) -> Topology:
    """Return the document without a node among those that are ready, because its disk has lost data."""
    return replace(topology, ready=tuple(ready for ready in topology.ready if ready != name))


def replicas_gained(before: HashRing, after: HashRing) -> dict[str, int]:
    """Return how many replicas of partitions each node gains, by name; all others stay where they are."""
    gained = dict.fromkeys((node.name for node in after.topology.nodes), 0)
    for partition in range(before.partitions):
        for name in set(after.replicas_of(partition)).difference(before.replicas_of(partition)):
            gained[name] += 1
    return gained


def described(topology: Topology) -> str:
    """Return the change that is under way, as in `eu-4: weight 0 → 1`."""
    changes = [
        f"{node.name}: weight {node.weight:g} → {node.weight_after:g}"
        + (", lost" if node.is_lost else ", until it is up again" if node.is_absent else "")
        for node in topology.nodes
        if node.next_weight is not None
    ]
    for definition in topology.buckets:
        own, usual = definition.holding(topology.datacenter), topology.replication_factor
        if own.next_factor >= 0:
            changes.append(f"bucket {definition.name}: replicas {own.factor or usual} → {own.next_factor or usual}")
    return ", ".join(changes)


def _with_factors(topology: Topology, is_done: bool) -> Catalog:
    """Return the catalog after a change of the ring has ended, or was taken back."""
    changed: list[Definition] = []
    for definition in topology.buckets:
        own = definition.holding(topology.datacenter)
        if own.next_factor >= 0:
            factor = own.next_factor if is_done else own.factor
            changed.append(definition.with_holding(replace(own, factor=factor, next_factor=-1)))
    return with_definitions(topology.buckets, changed)


def _is_under_way(
    topology: Topology, weights: Mapping[str, float], lost: Collection[str], leaves: Collection[str]
) -> bool:
    """Return whether the change that is under way gives nodes these weights, and removes these."""
    return all(
        node is not None
        and node.weight_after == weight
        and node.is_lost == (name in lost)
        and node.leaves == (name in leaves)
        for name, weight in weights.items()
        for node in [topology.node(name)]
    )


def _weight_back(node: RingNode, wanted: Mapping[str, float], lost: Collection[str], absent: Collection[str]) -> float:
    """Return the weight that a node gets back when it is up again; a node that is to hold nothing gets none."""
    if node.name in absent:
        return node.weight
    return 0.0 if wanted.get(node.name) == 0 and node.name not in lost else node.weight_back


def may_have_changed(before: Topology, after: Topology) -> bool:
    """Return whether a change of the ring may have taken a step between two documents.

    Drops and moves of buckets raise the ring version too. Several steps may hide a node that has joined and left.
    """
    steps = after.ring_version - before.ring_version
    if steps == 1:
        return bool(before.phase or after.phase) or before.nodes != after.nodes
    return steps != 0


def _points_of(node: RingNode) -> str:
    return node.points_of or node.name


def _without(topology: Topology, names: Collection[str]) -> Topology:
    return replace(topology, nodes=tuple(node for node in topology.nodes if node.name not in names))


def _next(topology: Topology, phase: str | None = None, ready: tuple[str, ...] | None = None) -> Topology:
    """Return a document as the next epoch, and the next step of the ring."""
    return replace(
        topology,
        epoch=topology.epoch + 1,
        ring_version=topology.ring_version + 1,
        phase=topology.phase if phase is None else phase,
        ready=topology.ready if ready is None else ready,
    )
