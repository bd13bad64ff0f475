"""`Key`: a key in one generation of its bucket, and what the disks hold of it.

After a drop, the same row belongs to another key: its contexts begin anew, and nothing is owed to the old one. Rows do
not show their generation. An entry is of the generation for which its disk was last emptied; a request, a write or a
hint is of the generation in its node's topology. The two differ while a purge is due.
"""

from functools import lru_cache
from typing import NamedTuple

import cbor2

from crdtkv.ring.catalog import definition_in
from crdtkv.ring.token import bucket_in, identity_in, storage_key_of
from crdtkv.ring.topology import Topology
from crdtkv.sim.world.view import NodeView
from crdtkv.storage import rows
from crdtkv.storage.memory import Batch


class Emptied(NamedTuple):
    """How often a bucket was dropped, and how often it has left a data center since."""

    generation: int = 0
    moves: int = 0


class Key(NamedTuple):
    """The data row of a key, and the generation of its bucket."""

    row: bytes
    generation: int

    @classmethod
    def at(cls, node: NodeView, identity: bytes) -> "Key":
        """Return the key that a node means by an identity now."""
        return cls.under(topology_of(node), identity)

    @classmethod
    def under(cls, topology: Topology | None, identity: bytes) -> "Key":
        """Return the key that an identity means under a topology."""
        row = rows.data_row(storage_key_of(identity))
        return cls(row, emptied_by(topology, bucket_of(row)).generation)

    @classmethod
    def stored(cls, node: NodeView, row: bytes, batch: Batch | None = None) -> "Key":
        """Return the key of a committed entry, or of one in a batch that is being committed."""
        return cls(row, emptied_on(node, bucket_of(row), batch).generation)

    @classmethod
    def synced(cls, node: NodeView, row: bytes, batch: Batch | None = None) -> "Key":
        """Return the key of a durable entry, or of one in a batch that is becoming durable."""
        mark = emptied_row(bucket_of(row))
        return cls(row, _emptied_in((batch or {}).get(mark) or node.disk.durable(mark)).generation)

    @property
    def storage_key(self) -> bytes:
        """The token and the identity."""
        return rows.storage_key_in(self.row)

    @property
    def identity(self) -> bytes:
        """The bucket, the type and the name."""
        return identity_in(self.storage_key)

    @property
    def bucket(self) -> str:
        """The name of the bucket."""
        return bucket_of(self.row)

    def durable_on(self, node: NodeView) -> bytes | None:
        """Return the entry that a disk would hold after a power loss now."""
        return node.disk.durable(self.row) if Key.synced(node, self.row) == self else None

    def hints_on(self, node: NodeView) -> list[bytes]:
        """Return the hints that a disk would hold after a power loss now."""
        hints = [hint for _, hint in node.disk.durable_rows(*rows.hints_of(self.storage_key))]
        document = node.disk.durable(rows.TOPOLOGY) if hints else None
        return (
            hints if document and emptied_by(topology_in(document), self.bucket).generation == self.generation else []
        )

    def is_dropped_at(self, node: NodeView) -> bool:
        """Tell whether a node knows that this generation was dropped."""
        return emptied_by(topology_of(node), self.bucket).generation > self.generation

    def __str__(self) -> str:
        return f"{self.identity!r} of generation {self.generation}" if self.generation else repr(self.identity)


@lru_cache(maxsize=1024)
def bucket_of(row: bytes) -> str:
    """Return the bucket of a data row."""
    return bucket_in(rows.storage_key_in(row)).decode()


@lru_cache(maxsize=256)
def topology_in(document: bytes) -> Topology:
    """Parse a stored topology document."""
    return Topology.from_json(document)


def topology_of(node: NodeView) -> Topology | None:
    """Return the topology of a process, or else that of its disk; None if the disk is empty."""
    return node.core.topology if node.core is not None else stored_topology(node)


def stored_topology(node: NodeView) -> Topology | None:
    """Return the committed topology of a disk. During a step, it is the one with which the step began."""
    document = node.disk.visible(rows.TOPOLOGY)
    return topology_in(document) if document else None


def emptied_row(bucket: str) -> bytes:
    """Return the row in which a disk notes how far it has been emptied of a bucket."""
    return rows.EMPTIED_RANGE[0] + bucket.encode()


def emptied_on(node: NodeView, bucket: str, batch: Batch | None = None) -> Emptied:
    """Return how far a disk has been emptied of a bucket, after a batch if one is given."""
    row = emptied_row(bucket)
    return _emptied_in((batch or {}).get(row) or node.disk.visible(row))


def emptied_by(topology: Topology | None, bucket: str) -> Emptied:
    """Return how far a document requires the disks of its data center to be emptied of a bucket."""
    if topology is None or (definition := definition_in(topology.buckets, bucket)) is None:
        return Emptied()
    return Emptied(definition.generation, definition.holding(topology.datacenter).emptied)


def is_purging(node: NodeView, bucket: str) -> bool:
    """Tell whether a node knows that it must delete all its entries of a bucket."""
    return emptied_on(node, bucket) < emptied_by(topology_of(node), bucket)


@lru_cache(maxsize=64)
def _emptied_in(mark: bytes | None) -> Emptied:
    return Emptied(*cbor2.loads(mark)) if mark else Emptied()
