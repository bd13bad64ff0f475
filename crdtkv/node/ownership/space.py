"""The space that a ring change needs on each disk, for the nodes (`room_check`) and the commands (`autoscale.moves`).

Keys are spread evenly over the partitions, so the sizes of the stores give the size of one partition. A node drops
nothing until the change is complete, so it needs room for all that it gains.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from crdtkv.config.memory import MIB
from crdtkv.ring.changes import ring_after
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.topology import Topology
from crdtkv.storage.blob_policy import COLLECTED_SHARE


class Disk(NamedTuple):
    """The bytes of a node's store without blob garbage, and those that it can still take; None if it cannot tell.

    The `volume` is equal for nodes that share a file system, and empty if it is unknown.
    """

    stored: int
    room: int | None
    volume: str


def disk_in(figures: Mapping[str, float], volume: str) -> Disk:
    """Return the disk that the `figures` of a status describe."""
    stored = sum([figures.get(f"storage_{kind}_bytes", 0.0) for kind in ("sst", "blob", "memtable")])
    garbage, headroom = figures.get("storage_blob_garbage_bytes", 0.0), figures.get("disk_headroom_bytes", 0.0)
    return Disk(int(stored - garbage), max(0, int(headroom)) if headroom else None, volume)


class Shares:
    """How much of the data each node holds before a change, has `gained` after it, and has `shed`, in one unit."""

    def __init__(self, wanted: Topology, sizes: Mapping[tuple[int, int], int]) -> None:
        """Take the topology that begins it, and the relative sizes of buckets by their factors before and after it.

        The replication factor 0 is that of the data center.
        """
        before = HashRing(wanted)
        after = ring_after(wanted) or before
        self._held: Counter[str] = Counter()
        self.gained: Counter[str] = Counter()
        self.shed: Counter[str] = Counter()
        for (factor, next_factor), size in sizes.items():
            for partition in range(before.partitions):
                old, new = {*before.replicas_of(partition, factor)}, {*after.replicas_of(partition, next_factor)}
                for counts, names in ((self._held, old), (self.gained, new - old), (self.shed, old - new)):
                    counts.update(dict.fromkeys(names, size))

    def scaled(self, shares: Mapping[str, int], amounts: Mapping[str, int]) -> dict[str, int]:
        """Convert shares to bytes or keys, given the amounts that some members hold now."""
        total = sum([amount for name, amount in amounts.items() if self._held[name]])
        units = sum([self._held[name] for name in amounts]) or 1
        return {name: total * share // units for name, share in shares.items()}


def shortages(gained: Mapping[str, int], disks: Mapping[str, Disk], growth: float = 0.0) -> Iterator[str]:
    """Describe each disk that is known to lack room for its `gained` bytes, and for so much `growth` of its data."""
    volumes: dict[str, dict[str, Disk]] = {}
    for name, disk in disks.items():
        if disk.room is not None and gained.get(name):
            volumes.setdefault(disk.volume or name, {})[name] = disk
    for sharing in volumes.values():
        more, stored = sum([gained[name] for name in sharing]), sum([disk.stored for disk in sharing.values()])
        needed = (more + growth * (more + stored)) * (1 + COLLECTED_SHARE)  # with the compaction reserve
        room = min([disk.room or 0 for disk in sharing.values()])
        if needed > room:
            yield f"the disk of {', '.join(sharing)} needs {needed / MIB:,.0f} MiB, and has {room / MIB:,.0f} MiB"
