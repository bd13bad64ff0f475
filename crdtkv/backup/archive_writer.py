"""`ArchiveWriter`: stores the rounds of one run of an archiver.

The run with the greatest summary owns the archive. Each run has its own objects, so if two overlap for a moment, the
ledger of either one is true, and no lock is needed.
"""

import contextlib
import io

from crdtkv.archive.accounting import Change
from crdtkv.archive.excerpts import excerpt_of
from crdtkv.archive.ledger import Ledger
from crdtkv.backup.archive_layout import Numbered
from crdtkv.backup.archive_objects import Archive
from crdtkv.backup.segments import batches_of, compressed, segment_of
from crdtkv.backup.series_index import SegmentName
from crdtkv.errors import StorageError

SUMMARIES_KEPT = 3


class ArchiveWriter:
    """Methods block, and raise `StorageError` if the destination fails."""

    def __init__(self, archive: Archive) -> None:
        self._archive = archive
        self._layout = archive.layout
        #: The run and the last series of the last summary.
        self._summarized: tuple[str, int] | None = None

    def append(self, ledger: Ledger, changes: list[Change]) -> None:
        """Store changes as the next segments of the last series, and the ledger that counts them."""
        if ledger.format == 1:
            self._append_flat(ledger, changes)
            return
        last = ledger.series[-1] if ledger.series else None
        state = ledger.run, last.number if last else 0
        if last and (last.run, last.format) == (ledger.run, 2) and state == self._summarized:
            self._append_segments(ledger, batches_of(changes) or [[]])
            return
        earlier = self._layout.summaries_in(self._archive.listing())
        # Only a run that takes over may overtake the summaries of another.
        ledger.summary = 1 + max([ledger.summary, *(one.number for one in earlier if self._summarized is None)])
        self._append_segments(ledger, batches_of(changes))
        content = compressed(ledger.model_dump_json().encode())
        self._put(self._layout.summary(Numbered(ledger.summary, ledger.run)), content)
        if self._summarized is None and not self._archive.has_first_summary():
            self._put(self._layout.first_ledger, content)
        self._summarized = state
        with contextlib.suppress(StorageError):  # an archiver need not be allowed to delete
            for one in earlier[: 1 - SUMMARIES_KEPT]:
                self._archive.destination.delete(self._layout.summary(one))

    def summarize_next(self) -> None:
        """Store a summary with the next round, because history that no excerpt has was changed."""
        self._summarized = "", 0

    def _append_segments(self, ledger: Ledger, batches: list[list[Change]]) -> None:
        """Only the last segment of a round has the excerpt, so a round counts as a whole or not at all."""
        for batch in batches:
            series, is_last = ledger.series[-1], batch is batches[-1]
            ledger.serial += 1
            series.segments += bool(batch)
            content = segment_of([excerpt_of(ledger).model_dump_json() if is_last else "", *batch])
            until_ms = ledger.until_ms if is_last else 0
            name = SegmentName(ledger.serial, series.segments, until_ms, series.last_ms, len(content), not batch)
            series.size += self._put(f"{self._layout.folder(series)}/{name}", content)

    def _append_flat(self, ledger: Ledger, changes: list[Change]) -> None:
        for batch in batches_of(changes):
            series = ledger.series[-1]
            series.size += self._put(self._layout.flat_segment(series, series.segments), segment_of(batch))
            series.segments += 1
        self._put(self._layout.first_ledger, compressed(ledger.model_dump_json().encode()))

    def _put(self, key: str, content: bytes) -> int:
        self._archive.destination.put(key, io.BytesIO(content))
        return len(content)
