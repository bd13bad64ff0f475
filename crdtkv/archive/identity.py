"""`Identity`: tells a cluster from another one of the same name.

A cluster that was restored from a backup has other disks. One that was started from snapshots, beside the original, has
the same disks at other addresses. So a cluster stays itself while one of its data centers keeps a disk and an address.
What was not recorded, as before release 0.6.0, contradicts nothing.
"""

from collections.abc import Iterable, Mapping

from pydantic import BaseModel

from crdtkv.ring.lives import ORIGINAL
from crdtkv.ring.topology import Topology

_ByDatacenter = dict[str, list[str]]


class Identity(BaseModel):
    """The incarnations and addresses of nodes, and the identities of `ring.lives`."""

    disks: _ByDatacenter = {}
    addresses: _ByDatacenter = {}
    lives: list[str] = []

    @classmethod
    def of(cls, topologies: Iterable[Topology]) -> "Identity":
        """Return the identity of the cluster with these documents."""
        found = cls()
        for one in topologies:
            found |= cls(
                disks={one.datacenter: [node.incarnation for node in one.nodes]},
                addresses={one.datacenter: [node.address for node in one.nodes]},
                lives=[*{one.life.id, one.life.cluster} - {ORIGINAL.id}],
            )
        return found

    def __or__(self, other: "Identity") -> "Identity":
        return Identity(
            disks=_united(self.disks, other.disks),
            addresses=_united(self.addresses, other.addresses),
            lives=sorted({*self.lives, *other.lives}),
        )

    def matches(self, other: "Identity") -> bool:
        """Return whether both may describe one cluster. Only lives can tell if they are of different data centers."""
        if self.disks.keys().isdisjoint(other.disks) and self.has_other_life_than(other):
            return False
        return _agree(self.disks, other.disks) and self.is_in_place_of(other)

    def shares_a_disk_with(self, other: "Identity") -> bool:
        """Return whether one cluster is known to be the other, or to have been started from its snapshots."""
        return any({*disks}.intersection(other.disks.get(name, ())) for name, disks in self.disks.items())

    def is_in_place_of(self, other: "Identity") -> bool:
        """Return whether two clusters may share an address, and so cannot both be running."""
        return _agree(self.addresses, other.addresses)

    def has_other_life_than(self, other: "Identity") -> bool:
        """Return whether two clusters are known to have been founded separately."""
        return bool(self.lives and other.lives) and {*self.lives}.isdisjoint(other.lives)


def _united(one: Mapping[str, list[str]], other: Mapping[str, list[str]]) -> _ByDatacenter:
    both = {name: sorted({*one.get(name, ()), *other.get(name, ())} - {""}) for name in sorted({*one, *other})}
    return {name: items for name, items in both.items() if items}


def _agree(one: Mapping[str, list[str]], other: Mapping[str, list[str]]) -> bool:
    common = one.keys() & other.keys()
    return not common or any({*one[name]}.intersection(other[name]) for name in common)
