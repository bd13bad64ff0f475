"""The entries in an archived message. Archives keep messages as nodes have published them, so that form is stored."""

from collections.abc import Iterator, Mapping
from typing import Any, cast

from crdtkv.wire.bucket_messages import Generations
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.datacenter_messages import GeoBatch


def entries_in(payload: bytes, generations: Mapping[bytes, int]) -> Iterator[tuple[bytes, bytes]]:
    """Yield the identities and entries of some buckets in these generations. Raises `ProtocolError`."""
    stamped: dict[bytes, int] = {}
    for message in decode_frame(payload).messages:
        if isinstance(message, Generations):
            stamped = {bucket: generation for bucket, generation, *_ in cast(list[Any], message.buckets)}
        elif isinstance(message, GeoBatch):
            for _, identity, entry, *basis in cast(list[Any], message.rows):
                bucket = identity.partition(b"\0")[0]
                # A delta is from a time that the archive does not cover, so its basis may be missing.
                if not basis and stamped.get(bucket, 0) == generations.get(bucket):
                    yield identity, entry
