"""`Space`: how the free space of a disk is divided among writes, removals and compactions.

    floor + reserve     below this, only removals are stored (`node.replica.reserve`)
    halfway down        below this, only removals of stored keys
    floor / 2 + tables  below this, no entries; what is left suffices for a compaction

The *reserve* is what compactions write before they can delete their input: *tables*, and a share of the blob files.
"""

import shutil
from collections.abc import Mapping
from pathlib import Path

from crdtkv.errors import StorageError
from crdtkv.storage.blob_policy import COLLECTED_SHARE, COMPACTION_BYTES_MAX


class Space:
    """One measurement, in bytes. Each of the `for_` figures is negative if there is too little."""

    def __init__(self, directory: Path, floor_mib: int, figures: Mapping[str, int]) -> None:
        """Measure the disk of a store that has these `RocksStore.figures`. Raises `StorageError`."""
        try:
            usage = shutil.disk_usage(directory)
        except OSError as error:
            raise StorageError(f"{directory}: cannot read the free space: {error.strerror}") from None
        floor, tables = floor_mib << 20, min(figures["sst_bytes"], COMPACTION_BYTES_MAX)
        self.used_percent = round(100 * usage.used / usage.total)
        self.reserve = tables + int(COLLECTED_SHARE * (figures["blob_bytes"] - figures["blob_garbage_bytes"]))
        self.for_writes = usage.free - (floor + self.reserve if floor else 0)
        self.for_removals = usage.free - (floor // 2 + tables if floor else 0)
        self.for_tombstones = (self.for_writes + self.for_removals) // 2
        #: What a compaction may write to blob files. A quarter of the floor stays for the log and its flush.
        self.for_copies = usage.free - tables - floor // 4
        self.for_collection = usage.free - self.reserve - floor // 4

    @property
    def for_a_round(self) -> int:
        """How much one round of a full compaction should copy: half of the room, so that writes can go on."""
        return max(self.for_writes + self.reserve if self.for_writes >= 0 else self.for_copies, 0) // 2
