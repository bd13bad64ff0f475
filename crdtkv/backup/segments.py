"""The content of a segment: a CBOR array of `Change`s, in gzip. In format 2, it begins with an excerpt in JSON.

Release 0.5.0 wrote segments of up to 16 MiB for each data center, so a reader keeps a large one in a temporary file.
"""

import gzip
import shutil
import tempfile
from collections.abc import Iterable, Iterator, Sequence
from typing import IO

import cbor2

from crdtkv.archive.accounting import Change

SEGMENT_BYTES = 4 << 20


def batches_of(changes: Iterable[Change]) -> list[list[Change]]:
    """Return the changes for each segment: up to `SEGMENT_BYTES`, or one larger message."""
    batches, size = list[list[Change]](), 0
    for change in changes:
        if not batches or size + len(change.payload) > SEGMENT_BYTES:
            batches.append([])
            size = 0
        batches[-1].append(change)
        size += len(change.payload)
    return batches


def segment_of(items: Sequence[str | Change]) -> bytes:
    """Return the stored form."""
    return compressed(cbor2.dumps(items))


def compressed(content: bytes) -> bytes:
    """Return the stored form of any object of an archive."""
    return gzip.compress(content, compresslevel=1)


def spool() -> IO[bytes]:
    """Return an empty file that stays in memory while it is no larger than an ordinary segment."""
    return tempfile.SpooledTemporaryFile(SEGMENT_BYTES * 5 // 4)


def unpack(chunks: Iterable[bytes], content: IO[bytes]) -> None:
    """Decompress a whole segment, so that its checksum is verified before any change is used. Raises as `gzip` does."""
    with spool() as stored:
        for chunk in chunks:
            stored.write(chunk)
        stored.seek(0)
        with gzip.open(stored) as stream:
            shutil.copyfileobj(stream, content)
    content.seek(0)


def items_in(content: IO[bytes]) -> Iterator[str | Change]:
    """Yield the items of an uncompressed segment one at a time. Raises `ValueError` or `CBORError`."""
    kind, length = divmod(int.from_bytes(content.read(1)), 32)  # RFC 8949, section 3
    if kind != 4 or length > 27:
        raise ValueError("not an array")
    if length >= 24:
        length = int.from_bytes(content.read(1 << (length - 24)))
    decoder = cbor2.CBORDecoder(content)
    for _ in range(length):
        match decoder.decode():
            case [int() as at_ms, bytes() as payload]:
                yield Change(at_ms, payload)
            case str() as excerpt:
                yield excerpt
            case _:
                raise ValueError("not a change")
