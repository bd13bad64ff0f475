"""When RocksDB collects garbage in blob files, and in which.

While collection is on, every compaction copies the live values out of the oldest blob files, whether or not those hold
any garbage. So it is on only while there is enough garbage to pay for the copying.

Only writes cause compactions, and deletes write little. So after many of them a node compacts the whole store.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

#: Values of at least this size go to blob files, which ordinary compactions do not rewrite.
BLOB_BYTES_MIN = 512
#: The share of blob files, oldest first, that collection rewrites.
COLLECTED_SHARE = 0.25
#: The shares of garbage at which collection starts and stops.
START_AT = 0.3
STOP_AT = 0.2
COMPACTION_BYTES_MAX = 512 * 1024 * 1024
#: A full compaction needs at least this many dropped bytes.
DROPPED_BYTES_MIN = 8 * 1024 * 1024
#: Up to this much live data, one round rewrites all blob files.
AT_ONCE_BYTES_MAX = 256 * 1024 * 1024


class BlobFile(NamedTuple):
    """A blob file; newer ones have higher numbers."""

    number: int
    live_bytes: int
    garbage_bytes: int


def should_collect(figures: Mapping[str, int], is_collecting: bool) -> bool:
    """Return whether collection should be on, given `RocksStore.figures`."""
    return figures["blob_garbage_bytes"] > (STOP_AT if is_collecting else START_AT) * figures["blob_bytes"]


def should_compact(figures: Mapping[str, int], dropped_bytes: int) -> bool:
    """Return whether enough was deleted since the last full compaction to pay for another one."""
    stored_bytes = figures["sst_bytes"] + figures["blob_bytes"] + figures["memtable_bytes"]
    return dropped_bytes >= max(DROPPED_BYTES_MIN, START_AT * stored_bytes)


def share_with_tables(figures: Mapping[str, int], room_bytes: int) -> float:
    """Return the share of the blob files to rewrite with the tables, before it is known which of them hold garbage.

    In a small store that is all of them, because a round of their own would rewrite the tables a second time.
    """
    return 1.0 if figures["blob_bytes"] + figures["memtable_bytes"] <= min(room_bytes, AT_ONCE_BYTES_MAX) else 0.0


def share_to_collect(files: Sequence[BlobFile], last: int, room_bytes: int) -> float:
    """Return the share of the files that the next round should rewrite: the oldest, and up to `last` those that fit.

    The share applies to every compaction during the round. So a long round must leave out the newest files: merging
    level 0 would copy them again and again, and fall behind the writes.
    """
    live_bytes = sum(file.live_bytes for file in files)
    if live_bytes <= min(room_bytes, AT_ONCE_BYTES_MAX) and files[-1].number <= last:
        return 1.0
    count, size = 1, files[0].live_bytes
    for file in files[1 : len(files) // 2]:
        size += file.live_bytes
        # RocksDB computes the share anew for each range of keys, and counts the files that the round has written.
        if file.number > last or size > room_bytes * (1 - count / len(files)):
            break
        count += 1
    return min(1.0, (count + 0.5) / len(files))
