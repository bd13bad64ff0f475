"""The other data centers of a cluster, as the nodes of one data center know them.

They are those of the configuration, without the ones that were removed, and with the ones that were added while the
cluster runs. The topology document of each data center has these changes, so they are agreed, stored and spread as
changes of the ring are. An operator makes them in all data centers (`crdtkv datacenter`); each function here returns
the next document of one, or the same one if there is nothing to change.

The changes are a join: of each data center the one with the higher epoch counts. So a document that was set back with
its bucket, and changed since, does not undo them (`ring.agreement`).

Where a data center is, the configuration says if it names it: its addresses may change there. Only one that is added
again while a node runs is where the operator says (`ClusterView`).
"""

from collections.abc import Iterable, Mapping
from dataclasses import replace

from crdtkv.ring.catalog import GIVING, SETTLING, with_definitions
from crdtkv.ring.topology import (
    ADDED,
    LEAVING,
    REMOVED,
    STAYING,
    DatacenterChange,
    PeerDatacenter,
    Topology,
)

_Changes = tuple[DatacenterChange, ...]


def peers_of(topology: Topology, configured: Iterable[PeerDatacenter]) -> dict[str, PeerDatacenter]:
    """Return the other data centers by name, sorted; `configured` are those of the configuration."""
    described = {peer.name: peer for peer in configured}
    added = {peer.name: described.get(peer.name, peer) for peer in topology.added}
    kept = {name: peer for name, peer in described.items() if name not in topology.removed}
    return dict(sorted({**kept, **added}.items()))


def with_peer(topology: Topology, peer: PeerDatacenter) -> Topology:
    """Return the document after another data center was added."""
    wanted = _changed(topology, DatacenterChange(peer.name, topology.epoch + 1, ADDED, peer.nats_url, peer.nodes))
    if wanted is topology:
        return topology
    # The nodes that are ready in a move have given it nothing.
    holdings = [(one, one.holding(topology.datacenter)) for one in topology.buckets]
    again = [one.with_holding(replace(own, round=SETTLING, ready=())) for one, own in holdings if own.round == GIVING]
    return replace(wanted, buckets=with_definitions(topology.buckets, again))


def without_peer(topology: Topology, name: str) -> Topology:
    """Return the document after another data center was removed."""
    return _changed(topology, DatacenterChange(name, topology.epoch + 1, REMOVED))


def leaving(topology: Topology, is_leaving: bool) -> Topology:
    """Return the document of a data center that is about to be removed, or is not any more."""
    if is_leaving == topology.is_leaving:
        return topology
    return _changed(
        topology, DatacenterChange(topology.datacenter, topology.epoch + 1, LEAVING if is_leaving else STAYING)
    )


def joined(one: _Changes, other: _Changes) -> _Changes:
    """Return the last change of each data center."""
    last: dict[str, DatacenterChange] = {}
    for change in (*one, *other):
        known = last.get(change.name)
        if known is None or (known.since, known.state) < (change.since, change.state):
            last[change.name] = change
    return tuple(sorted(last.values(), key=lambda change: change.name))


def unconfigured(
    topology: Topology, peers: Mapping[str, PeerDatacenter], configured: Iterable[PeerDatacenter]
) -> list[str]:
    """Return the changes that a node's configuration does not have, one line each; `peers` are those in use."""
    described = {peer.name: peer for peer in configured}
    differences: list[str] = []
    for name, peer in peers.items():
        if name not in described:
            differences.append(f"data center {name}: added, not configured")
        elif peer.nats_url != described[name].nats_url:
            differences.append(
                f"data center {name}: added again with a NATS address that differs from the configuration"
            )
    return differences + [
        f"data center {name}: removed, but configured" for name in topology.removed if name in described
    ]


def _changed(topology: Topology, change: DatacenterChange) -> Topology:
    before = next((one for one in topology.datacenters if one.name == change.name), None)
    if before is not None and replace(before, since=change.since) == change:
        return topology
    return replace(topology, epoch=topology.epoch + 1, datacenters=joined(topology.datacenters, (change,)))
