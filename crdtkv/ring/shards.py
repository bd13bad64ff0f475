"""Shards: the keys of one partition whose buckets have the same placement.

The *placement* of a bucket names the data centers that hold it, and how many replicas a key has in each. All keys of a
shard have the same home replicas, so shards are what replicas compare, and what data centers replicate. Without a
placement of its own a bucket is in all data centers, and its shards have the numbers of their partitions.

The number of a placement is a hash of its text. So two nodes with different configurations never take one placement for
another, and a new bucket leaves the numbers of all others as they are.

A bucket that is missing from a node's configuration is *undeclared* there, for example during a rolling restart that
adds it. Its placement is unknown, so its keys get negative shard numbers, which belong to no placement. The node
stores and repairs such entries within its own data center, but never exchanges them with another one.

A bucket whose placement has changed has shards of its own, so that its replicas can change while those of other buckets
stay (`ring.moves`). The keys of a *void* bucket have shard numbers without a placement, which no node holds.
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from crdtkv.hashing import token_hash
from crdtkv.ids import DEFAULT_BUCKET
from crdtkv.ring.token import TOKEN_BITS, TOKEN_BYTES, partition_in

#: The number of a placement has this many bits, so that the number of a shard fits 63.
_NUMBER_BITS = 40


class Placement(NamedTuple):
    """The data centers that hold a bucket, the first choice first (none: all of the cluster), and the replicas in each.

    `replication_factor` 0 is that of the data center.
    """

    datacenters: tuple[str, ...] = ()
    replication_factor: int = 0

    def includes(self, datacenter: str) -> bool:
        """Return whether a data center holds the bucket."""
        return not self.datacenters or datacenter in self.datacenters

    def __str__(self) -> str:
        """Return it as operators read it, as in `eu, us (2 replicas each)`."""
        where = ", ".join(self.datacenters) or "all data centers"
        return f"{where} ({self.replication_factor} replicas each)" if self.replication_factor else where


EVERYWHERE = Placement()


class Layout(NamedTuple):
    """How a bucket is stored now.

    One with a `label` has shards of its own. It has `next_factor` replicas after the ring change in progress. While
    some of the data centers that store it take no requests, `servers` are the others.
    """

    placement: Placement
    label: str = ""
    next_factor: int | None = None
    servers: tuple[str, ...] | None = None


class Shards:
    """The numbers of all shards; `placements` are those of all declared buckets, by name."""

    def __init__(self, partitions: int, placements: Mapping[str, Placement] | None = None) -> None:
        self.partitions = partitions
        #: By the number of its first shard. One that is no longer used stays, for the requests in flight.
        self.placements: dict[int, Placement] = {0: EVERYWHERE}
        #: By declared bucket: the first shard of its placement.
        self._first: dict[bytes, int] = {}
        #: The layouts in use, by their first shard.
        self.layouts: dict[int, Layout] = {}
        self.void: frozenset[bytes] = frozenset()
        #: The buckets that this node does not serve until other data centers have filled it (`comparison_marks`).
        self.unfilled: frozenset[bytes] = frozenset()
        self.first_void = partitions << _NUMBER_BITS
        #: Whether keys have changed their shards since the start, so that a number found earlier may be outdated.
        self.were_regrouped = False
        self.follow({bucket: Layout(placement) for bucket, placement in (placements or {}).items()}, ())

    def follow(self, layouts: Mapping[str, Layout], void: Collection[str]) -> None:
        """Use these buckets from now on."""
        self.layouts = {0: Layout(EVERYWHERE)}
        self._first = {}
        for bucket, layout in {DEFAULT_BUCKET: Layout(EVERYWHERE), **layouts}.items():
            first = _number_of(layout) * self.partitions
            known = self.layouts.setdefault(first, layout)
            assert known == layout, "two placements have the same number"
            self.placements[first] = layout.placement
            self._first[bucket.encode()] = first
        self.void = frozenset([bucket.encode() for bucket in void])
        self._first.update(dict.fromkeys(self.void, self.first_void))

    def first_of(self, bucket: bytes) -> int:
        """Return the first shard of the placement of a bucket; the others follow in the order of their partitions."""
        return self._first.get(bucket, -self.partitions)

    def shard_of(self, storage_key: bytes) -> int:
        """Return the shard of a storage key."""
        bucket = storage_key[TOKEN_BYTES : storage_key.find(b"\0", TOKEN_BYTES)]
        return partition_in(storage_key, self.partitions) + self.first_of(bucket)

    def partition_of(self, shard: int) -> int:
        """Return the partition of a shard."""
        return shard % self.partitions

    def placement_of(self, shard: int) -> Placement | None:
        """Return the placement of a shard, None if no bucket has it."""
        return self.placements.get(shard - shard % self.partitions)

    def layout_of(self, shard: int) -> Layout | None:
        """Return the layout of a shard, None if no bucket has it now."""
        return self.layouts.get(shard - shard % self.partitions)

    def with_undeclared(self, shard: int) -> tuple[int, ...]:
        """Return a shard and, if it has the default placement, that of undeclared buckets, which has its replicas."""
        return (shard, shard - self.partitions) if 0 <= shard < self.partitions else (shard,)


def is_undeclared(shard: int) -> bool:
    """Return whether a shard stands for buckets that are missing from this node's configuration."""
    return shard < 0


def _number_of(layout: Layout) -> int:
    """Return the number of a layout; only that of the default placement is 0."""
    placement = layout.placement
    if placement == EVERYWHERE and not layout.label:
        return 0
    text = layout.label or f"{','.join(placement.datacenters)}/{placement.replication_factor}"
    return (token_hash(text.encode()) >> (TOKEN_BITS - _NUMBER_BITS)) or 1
