"""Purges that a node owes, although a topology document does not say so (`catalog.Holding.stale`)."""

from dataclasses import replace

from crdtkv.ring.catalog import Definition, with_definitions
from crdtkv.ring.topology import Topology


def purge_mark(definition: Definition, datacenter: str) -> list[int]:
    """Return the last event that emptied a bucket in a data center: the generation, and the moves away within that."""
    return [definition.generation, definition.holding(datacenter).emptied]


def missed_purges(found: Topology, known: Topology, node: str) -> list[Definition]:
    """Return the buckets that were emptied after `known`, and of which `found` says that a node has no old entries."""
    here = found.datacenter
    before = {one.name: purge_mark(one, here) for one in known.buckets}
    emptied = [one for one in found.buckets if purge_mark(one, here) > before.get(one.name, [0, 0])]
    return [one for one in emptied if node not in one.holding(here).stale] if found.node(node) is not None else []


def with_purges_owed(found: Topology, known: Topology, node: str) -> Topology:
    """Return the document after `found`, which lists a node for its missed purges."""
    changed: list[Definition] = []
    for definition in missed_purges(found, known, node):
        own = definition.holding(found.datacenter)
        changed.append(definition.with_holding(replace(own, stale=tuple(sorted([*own.stale, node])))))
    return replace(found, epoch=found.epoch + 1, buckets=with_definitions(found.buckets, changed))
