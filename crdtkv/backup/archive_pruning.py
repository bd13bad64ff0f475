"""Deletes the series of an archive that no backup needs, without listing the others. The floor is raised first."""

import re
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from itertools import chain, islice

from crdtkv.archive.accounting import SERIES_MS, SKEW_MS
from crdtkv.backup.archive_layout import CHANGES, WANTED, numbered_in
from crdtkv.backup.archive_objects import OBJECTS_AT_ONCE, Archive, bases_of
from crdtkv.backup.archive_writer import SUMMARIES_KEPT
from crdtkv.backup.destination import PARTIAL, PARTIAL_PREFIX, Destination
from crdtkv.backup.manifest import Manifest
from crdtkv.backup.repository import ARCHIVES, MANIFESTS, RESERVED_S, Swept

DELETES_QUEUED = 1000
#: Keys and sizes.
_Objects = Iterator[tuple[str, int]]


def prune(archive: Archive, manifests: Iterable[Manifest], progress: Callable[[int], None] = lambda _: None) -> Swept:
    """Delete the changes from before all of these backups; `progress` gets the number of deleted objects."""
    destination, layout = archive.destination, archive.layout
    listed = destination.listing(ARCHIVES)  # before the ledger
    ledger = archive.ledger()
    if ledger is None or not ledger.series:
        return Swept(0, 0)
    starts_ms = [base.from_ms or base.began_ms for base in bases_of(ledger, manifests)]
    floor_ms = max(archive.floor_ms(ledger), min(starts_ms) - SKEW_MS if starts_ms else ledger.last_ms + 1)
    archive.set_floor(ledger, floor_ms)
    last, summaries = ledger.series[-1], [*map(layout.summary, layout.summaries_in(listed))]
    # An archiver may still extend the last series, unless it was stopped or has been gone for long.
    newest_s = max(
        [one.written_at_s for one in (*listed.values(), *destination.listing(MANIFESTS).values())], default=0
    )
    written = listed.get([layout.first_ledger, *summaries][-1].removeprefix(f"{ARCHIVES}/"))
    is_gone = written is not None and newest_s - written.written_at_s > RESERVED_S
    is_open = not is_gone and ledger.run == last.run and floor_ms < last.began_ms + 2 * SERIES_MS
    kept = {one.number for one in ledger.series if one.last_ms >= floor_ms}
    kept |= {last.number} if is_open else set()
    if archive.summary() is None:  # then the ledger may lack series that are needed
        kept |= {*range(ledger.series[0].number)}
    reached = [layout.time(WANTED, at_ms) for at_ms in layout.times_in(WANTED, listed) if at_ms <= ledger.until_ms]
    for key in summaries[:-SUMMARIES_KEPT] + reached:
        destination.delete(key)
    unneeded = chain(_segments_but(archive, kept, last.number), _partial(destination, newest_s - RESERVED_S))
    return _delete(destination, unneeded, progress)


def _segments_but(archive: Archive, kept: set[int], last: int) -> _Objects:
    """Yield the segments of the other series up to the `last`, in both formats."""
    destination, layout = archive.destination, archive.layout
    while last in kept:
        last -= 1
    for name, stored in destination.walk(CHANGES, f"{archive.name}@", f"{archive.name}@{last:06}~"):
        number = re.match(r"[^@]*@([0-9]+)-", name)
        if number and int(number[1]) <= last and int(number[1]) not in kept:
            yield f"{CHANGES}/{name}", stored.size
    for series in numbered_in(destination.folders(layout.all_series)):
        if series.number <= last and series.number not in kept:
            folder = layout.folder(series)
            yield from ((f"{folder}/{name}", stored.size) for name, stored in destination.walk(folder))


def _partial(destination: Destination, before_s: float) -> _Objects:
    """Yield the files that killed archivers have left outside a series."""
    for folder in (CHANGES, ARCHIVES):
        for name, stored in destination.walk(folder, PARTIAL_PREFIX):
            if name.endswith(PARTIAL) and stored.written_at_s < before_s:
                yield f"{folder}/{name}", stored.size


def _delete(destination: Destination, objects: _Objects, progress: Callable[[int], None]) -> Swept:
    count, size, is_versioned = 0, 0, False
    with ThreadPoolExecutor(OBJECTS_AT_ONCE) as threads:
        while some := dict(islice(objects, DELETES_QUEUED)):
            is_versioned |= any([*threads.map(partial(destination.delete, is_durable=False), some)])
            count, size = count + len(some), size + sum(some.values())
            progress(count)
    return Swept(0, 0, size) if is_versioned else Swept(count, size)
