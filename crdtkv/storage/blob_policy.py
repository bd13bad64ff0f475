"""When RocksDB collects garbage in blob files, and how much free space its compactions need.

While collection is on, every compaction copies the live values out of the oldest blob files, whether or not those hold
any garbage. So it is on only while there is enough garbage to pay for the copying.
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


def should_collect(figures: Mapping[str, int], is_collecting: bool) -> bool:
    """Return whether collection should be on, given `RocksStore.figures`."""
    return figures["blob_garbage_bytes"] > (STOP_AT if is_collecting else START_AT) * figures["blob_bytes"]


def compaction_reserve_bytes(figures: Mapping[str, int]) -> int:
    """Estimate what a compaction and a round of collection write before they can delete their input."""
    live_bytes = figures["blob_bytes"] - figures["blob_garbage_bytes"]
    return min(figures["sst_bytes"], COMPACTION_BYTES_MAX) + int(COLLECTED_SHARE * live_bytes)
