"""Writes the keys of a live bucket, or of a backup, as JSON Lines.

A file is replaced only by a complete export.
"""

import contextlib
import os
import sys
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from crdtkv.client.bucket import Bucket
from crdtkv.client.expiring import cutoff_s_of
from crdtkv.client.values import shown_key
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import strict_json
from crdtkv.errors import StorageError
from crdtkv.ids import parse_identity
from crdtkv.storage.files import replacing
from crdtkv.transfer import cluster_time
from crdtkv.transfer.records import CUTOFF, Record, record_of, stored_record


async def export_bucket(
    bucket: Bucket[Any], prefix: bytes, file: Path | None, progress: Callable[[int], None], has_ttl: bool = False
) -> int:
    """Export the keys of all types with a prefix; return their number. `has_ttl`: the bucket has a default TTL."""
    count = 0
    with exporting_to(file) as write:
        async for key, entry in bucket.keys_of(None).scan(prefix):
            if entry.exists and entry.state is not None:
                record = record_of(key, entry.state, entry.expiries)
                if cutoff_s := await cutoff_s_of(bucket.of_type(entry.state.type_tag, key), entry):
                    record[CUTOFF] = cutoff_s
                write(_line(record, has_ttl))
                count += 1
                progress(count)
    return count


def export_entries(entries: Iterable[tuple[bytes, Entry]], file: Path | None) -> dict[str, int]:
    """Export the entries of a backup, without their expired parts; return how many were exported and had expired."""
    counts = {"exported": 0, "expired": 0}
    with exporting_to(file) as write:
        for identity, stored in entries:
            entry = cluster_time.visible(stored)
            counts["expired" if entry.is_tombstone else "exported"] += 1
            if not entry.is_tombstone:
                record = stored_record(shown_key(parse_identity(identity).key), stored, entry)
                write(_line(record, may_have_ttl=True))
    return counts


def _line(record: Record, may_have_ttl: bool) -> str:
    if may_have_ttl and record.get("type") != "bcounter":
        record.setdefault("expires_at_s", None)  # or an import would apply the default TTL
    return strict_json.dumps(record, sort_keys=True) + "\n"


@contextlib.contextmanager
def exporting_to(file: Path | None) -> Iterator[Callable[[str], object]]:
    """Yield a function that writes lines to a file, which is replaced at the end, or to standard output.

    A pipe or a device is written directly.

    Raises:
        StorageError: it cannot be written; the earlier file stays.
    """
    try:
        if file is None or _is_standard_output(file):
            yield lambda line: sys.stdout.buffer.write(line.encode())
            sys.stdout.buffer.flush()
        elif file.exists() and not file.is_file():
            with file.open("w", encoding="utf-8") as stream:
                yield stream.write
        else:
            with replacing(file) as stream:
                yield stream.write
    except BrokenPipeError:
        raise
    except OSError as error:
        raise StorageError(f"{file or 'standard output'}: cannot be written: {error.strerror}") from None


def _is_standard_output(file: Path) -> bool:
    """Return whether a name such as /dev/stdout, which may be a regular file, is standard output."""
    return str(file).startswith(("/dev/", "/proc/")) and file.exists() and os.path.samestat(file.stat(), os.fstat(1))
