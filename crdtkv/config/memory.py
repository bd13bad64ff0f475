"""`MemoryBudget`: divides `storage.memory_mib` among the caches, buffers and queues of a node.

A limit is checked before something is added, so each may be exceeded by one item. Thus the largest legal message gets
through at any budget.
"""

from dataclasses import dataclass
from typing import Final

MIB: Final = 1024 * 1024
#: What a busy node takes without caches and memtables, and the part of that which is for buffers and queues.
BASE_MIB: Final = 160
BASE_BUFFERS_MIB: Final = 64
MEMORY_MIB_MIN: Final = 256

#: For each limit: its share of the memory for buffers and queues, the memory that one of its units takes in bytes, and
#: its ceiling, which also applies without a budget.
SHARES: Final = {
    "request_bytes": (16, 2, 256 * MIB),  # a value is held both encoded and decoded
    "calls": (6, 2048, 1 << 62),
    "lingering_bytes": (6, 2, 128 * MIB),
    "answer_bytes": (6, 2, 128 * MIB),  # of one step, and of those that wait for an fsync
    "client_link_bytes": (8, 1, 256 * MIB),
    "peer_link_bytes": (12, 1, 1024 * MIB),
    "disk_wait_bytes": (8, 1, 64 * MIB),
    "reading_bytes": (6, 2, 256 * MIB),  # RocksDB has a copy
    "read_ahead_bytes": (2, 1, 64 * MIB),
    "patched_bytes": (4, 1, 64 * MIB),
    "recent_bytes": (4, 1, 64 * MIB),
    "remote_bytes": (4, 2, 64 * MIB),  # of remote quorums, and of forwarded requests
    "bus_bytes": (4, 2, 32 * MIB),  # of direct messages, and of streams
    "proposal_bytes": (4, 1, 64 * MIB),
    "outbox_bytes": (12, 1, 256 * MIB),
    "hints": (3, 256, 1 << 62),
    "watch_log_keys": (2, 256, 1 << 62),
    "watch_prefix_bytes": (2, 2, 64 * MIB),  # of polls that wait for a change, and for a later step
    "segments": (6, 8, 1 << 23),
}
#: For each setting of a size: how often it counts, and its ninths of a budget unless it is configured. There are three
#: memtables, and the entry cache has a reserve of its own size.
SIZES: Final = {"entry_cache_mib": (2, 2), "block_cache_mib": (1, 3), "write_buffer_mib": (3, 3)}


@dataclass(frozen=True, slots=True)
class MemoryBudget:
    """The limits of one node. Where a setting limits the same thing, the lower value applies."""

    #: Requests that are queued or in progress, with the entries and pages that they hold.
    request_bytes: int
    calls: int
    #: Writes that are answered, and still wait for their slowest replicas.
    lingering_bytes: int
    #: Answers to all clients.
    answer_bytes: int
    #: Unsent data and incomplete frames of all clients; unsent data for all peers.
    client_link_bytes: int
    peer_link_bytes: int
    #: Messages that wait for the disk, the rows that are being read for them, and those that were.
    disk_wait_bytes: int
    reading_bytes: int
    read_ahead_bytes: int
    #: The stored form of large entries, against which patches are made, and their recent changes.
    patched_bytes: int
    recent_bytes: int
    #: What waits for other data centers, and what has arrived from them.
    remote_bytes: int
    bus_bytes: int
    #: Conditional writes that wait here, or are accepted and undecided; beyond it this node proposes no new ones.
    proposal_bytes: int
    outbox_bytes: int
    hints: int
    watch_log_keys: int
    watch_prefix_bytes: int
    #: Segments of Merkle trees.
    segments: int


def ninth_mib(memory_mib: int) -> int:
    """Return the unit in which a budget is divided: eight go to caches and memtables, one to buffers and queues."""
    return (memory_mib - BASE_MIB) // 9


def sizes_in(memory_mib: int, configured: dict[str, int]) -> dict[str, int]:
    """Return all `SIZES`. The `configured` ones shrink only to leave the others as much as the smallest budget does."""
    room_mib, shares = 8 * ninth_mib(memory_mib), sum(SIZES[name][1] for name in SIZES if name not in configured)
    scale = min(1.0, (room_mib - shares * ninth_mib(MEMORY_MIB_MIN)) / max(_cost_mib(configured), 1))
    sizes = {name: max(int(size * scale), min(size, 1)) for name, size in configured.items()}
    share_mib = (room_mib - _cost_mib(sizes)) // max(shares, 1)
    sizes.setdefault("entry_cache_mib", share_mib)
    sizes.setdefault("write_buffer_mib", min(share_mib, 128))  # a start replays the log of the last memtable
    sizes.setdefault("block_cache_mib", room_mib - _cost_mib(sizes))
    return sizes


def memory_mib_for(sizes: dict[str, int]) -> int:
    """Return a budget that has room for all `SIZES`."""
    return BASE_MIB + 9 * (_cost_mib(sizes) // 8 + 1)


def _cost_mib(sizes: dict[str, int]) -> int:
    return sum(SIZES[name][0] * size for name, size in sizes.items())


def budget_of(memory_mib: int | None) -> MemoryBudget:
    """Return the limits for a node of this size; without one, the ceilings."""
    if memory_mib is None:
        return MemoryBudget(**{name: ceiling for name, (_, _, ceiling) in SHARES.items()})
    total = (BASE_BUFFERS_MIB + ninth_mib(memory_mib)) * MIB
    one = total // sum(share for share, _, _ in SHARES.values())
    return MemoryBudget(**{name: min(share * one // unit, ceiling) for name, (share, unit, ceiling) in SHARES.items()})


UNBUDGETED: Final = budget_of(None)
