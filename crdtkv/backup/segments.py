"""The content of a segment: `Change`s as a CBOR array, in gzip.

Release 0.5.0 wrote segments of up to 16 MiB for each data center, so a reader keeps a large one in a temporary file.
"""

import gzip
import shutil
import tempfile
from collections.abc import Iterable, Iterator
from typing import IO

import cbor2

from crdtkv.archive.accounting import Change

SEGMENT_BYTES = 4 << 20


def segments_of(changes: Iterable[Change]) -> Iterator[bytes]:
    """Yield uncompressed segments of up to `SEGMENT_BYTES`, or of one larger message."""
    some, size = list[Change](), 0
    for change in changes:
        if some and size + len(change.payload) > SEGMENT_BYTES:
            yield cbor2.dumps(some)
            some, size = [], 0
        some.append(change)
        size += len(change.payload)
    if some:
        yield cbor2.dumps(some)


def spool() -> IO[bytes]:
    """Return an empty file that stays in memory while it is no larger than an ordinary segment."""
    return tempfile.SpooledTemporaryFile(SEGMENT_BYTES * 5 // 4)


def unpack(chunks: Iterable[bytes], content: IO[bytes]) -> None:
    """Decompress a whole segment, so that its checksum is verified before any change is used. Raises as `gzip` does."""
    with spool() as compressed:
        for chunk in chunks:
            compressed.write(chunk)
        compressed.seek(0)
        with gzip.open(compressed) as stream:
            shutil.copyfileobj(stream, content)
    content.seek(0)


def changes_in(content: IO[bytes]) -> Iterator[Change]:
    """Yield the changes of an uncompressed segment one at a time. Raises `ValueError` or `CBORError`."""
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
            case _:
                raise ValueError("not a change")
