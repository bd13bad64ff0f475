"""Whether the copies of some nodes contain every write that a quorum had acknowledged.

A copy counts as a replica if its node was one, and no learner, by the ring that it knew. One data center that has
everything is enough. While a ring changes, no copy says what others must have.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from crdtkv.quorum.level import majority
from crdtkv.ring.catalog import DRAINING, FILLING, SERVING, Catalog
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.shards import Placement


class Witness(NamedTuple):
    """A node of which there is a copy, and the ring that it knew."""

    node: str
    datacenter: str
    ring: HashRing


def partitions_missing_writes(copies: Sequence[Witness], placement: Placement) -> int:
    """Return the number of partitions of a placement of which too few replicas are among at least one copy."""
    missing = [
        _missing_in([copy for copy in copies if copy.datacenter == datacenter], placement.replication_factor)
        for datacenter in {copy.datacenter for copy in copies}
        if placement.includes(datacenter)
    ]
    return min(missing, default=copies[0].ring.partitions)


def unrestored(copies: Sequence[Witness], placements: Mapping[str, Placement]) -> list[str]:
    """Return the buckets that waited for a restore in each copy that should have them."""
    moving = {name: now for one in copies for name, now in moving_placements(one.ring.topology.buckets).items()}
    placements = {name: moving.get(name, placement) for name, placement in placements.items()}
    return [
        name
        for name, placement in sorted(placements.items())
        if {one.ring.topology.restores.refuses(name) for one in copies if placement.includes(one.datacenter)} == {True}
    ]


def moving_placements(catalog: Catalog) -> dict[str, Placement]:
    """Return where the buckets are that move between data centers: only those that serve one have all of it."""
    placements = {}
    for definition in catalog:
        serving = [one for one in definition.holdings if one.role == SERVING]
        if serving and any(one.role in (FILLING, DRAINING) for one in definition.holdings):
            placements[definition.name] = Placement(tuple(one.datacenter for one in serving), serving[0].factor)
    return placements


def _missing_in(copies: list[Witness], factor: int) -> int:
    """Return the partitions of one data center of which these copies may lack acknowledged writes."""
    partitions = copies[0].ring.partitions
    topologies = [copy.ring.topology for copy in copies]
    if len({topology.ring_version for topology in topologies}) > 1 or any(topology.phase for topology in topologies):
        return partitions
    held = [0] * partitions
    for node, _, ring in copies:
        if node not in ring.learners:
            for partition in range(partitions):
                held[partition] += node in ring.replicas_of(partition, factor)
    replicas = [len(copies[0].ring.replicas_of(partition, factor)) for partition in range(partitions)]
    return sum(count <= wanted - majority(wanted) for count, wanted in zip(held, replicas, strict=True))
