"""The entries in an archived message. Archives keep messages as nodes have published them, so that form is stored."""

from collections.abc import Iterator, Mapping
from typing import Any, NamedTuple, cast

from crdtkv.wire.bucket_messages import Generations
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.datacenter_messages import GeoBatch


class Archived(NamedTuple):
    """The encoded entry of a key. With a `basis`, an encoded context, it is a delta for entries that have seen that."""

    identity: bytes
    entry: bytes
    basis: bytes | None = None


def entries_in(payload: bytes, generations: Mapping[bytes, int]) -> Iterator[Archived]:
    """Yield the entries and deltas of some buckets in these generations. Raises `ProtocolError`."""
    stamped: dict[bytes, int] = {}
    for message in decode_frame(payload).messages:
        if isinstance(message, Generations):
            stamped = {bucket: generation for bucket, generation, *_ in cast(list[Any], message.buckets)}
        elif isinstance(message, GeoBatch):
            for _, identity, entry, *basis in cast(list[Any], message.rows):
                bucket = identity.partition(b"\0")[0]
                if stamped.get(bucket, 0) == generations.get(bucket):
                    yield Archived(identity, entry, *basis)
