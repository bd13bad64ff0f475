"""When RocksDB collects garbage in blob files, and how much free space its compactions need.

While collection is on, every compaction copies the live values out of the oldest blob files, whether or not those hold
any garbage. So it is on only while there is enough garbage to pay for the copying.

Only writes cause compactions, and deletes write little. So after many of them a node compacts the whole store.
"""

from collections.abc import Mapping

#: Values of at least this size go to blob files, which ordinary compactions do not rewrite.
BLOB_BYTES_MIN = 512
#: The share of blob files, oldest first, that collection rewrites.
COLLECTED_SHARE = 0.25
#: The shares of garbage at which collection starts and stops.
START_AT = 0.3
STOP_AT = 0.2
COMPACTION_BYTES_MAX = 512 * 1024 * 1024
#: A full compaction needs at least this many dropped bytes, and collects until garbage is below this share.
DROPPED_BYTES_MIN = 8 * 1024 * 1024
LEFT_SHARE = 0.1
#: Up to this much live data, one round rewrites all blob files.
AT_ONCE_BYTES_MAX = 256 * 1024 * 1024


def should_collect(figures: Mapping[str, int], is_collecting: bool) -> bool:
    """Return whether collection should be on, given `RocksStore.figures`."""
    return figures["blob_garbage_bytes"] > (STOP_AT if is_collecting else START_AT) * figures["blob_bytes"]


def should_compact(figures: Mapping[str, int], dropped_bytes: int) -> bool:
    """Return whether enough was deleted since the last full compaction to pay for another one."""
    stored_bytes = figures["sst_bytes"] + figures["blob_bytes"] + figures["memtable_bytes"]
    return dropped_bytes >= max(DROPPED_BYTES_MIN, START_AT * stored_bytes)


def share_to_collect(figures: Mapping[str, int], free_bytes: int) -> float:
    """Return the share of blob files that the next round of a full compaction should rewrite; 0 if it is done.

    The share applies to every compaction during the round. So a long round must leave out the newest files: merging
    level 0 would copy them again and again, and fall behind the writes.
    """
    if figures["blob_garbage_bytes"] <= LEFT_SHARE * figures["blob_bytes"]:
        return 0.0
    live_bytes = figures["blob_bytes"] - figures["blob_garbage_bytes"]
    if 2 * live_bytes > free_bytes:
        return COLLECTED_SHARE
    return 1.0 if live_bytes <= AT_ONCE_BYTES_MAX else 0.5


def compaction_reserve_bytes(figures: Mapping[str, int]) -> int:
    """Estimate what a compaction and a round of collection write before they can delete their input."""
    live_bytes = figures["blob_bytes"] - figures["blob_garbage_bytes"]
    return min(figures["sst_bytes"], COMPACTION_BYTES_MAX) + int(COLLECTED_SHARE * live_bytes)
