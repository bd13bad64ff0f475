"""The token of a watch: the position of a watch as text, for a later watch in any process.

A watch has a cursor at every replica that it polls. The token has the replicas, the partitions of each, and the
cursors (`wire.watch_cursor`). It has a digest of the watched prefixes, because a watch of other
prefixes would skip keys. It ends with the generation of the bucket and the identity of the cluster, each if known.
"""

from collections.abc import Iterable, Sequence
from hashlib import blake2b
from typing import Any

from crdtkv.client.core.subscription import Part
from crdtkv.encoding import cbor
from crdtkv.errors import InvalidRequest, ProtocolError
from crdtkv.ring.partition_set import from_bits, to_bits

VERSION = 1
_DIGEST_BYTES = 8
#: Nodes return no longer cursors.
MAX_CURSOR_BYTES = 4096


def to_token(
    prefixes: Sequence[bytes],
    partitions: int,
    parts: Iterable[Part],
    generation: int | None = None,
    cluster_id: str = "",
) -> str:
    """Return the token of a watch of these prefixes; `partitions` is the number of partitions of the ring."""
    rows = [[part.node, to_bits(part.mask, partitions), part.cursor] for part in parts]
    fields = [VERSION, _digest(prefixes), partitions, rows]
    return cbor.encode_text([*fields, *[one for one in (generation, cluster_id) if one not in (None, "")]])


def parts_in(token: str, prefixes: Sequence[bytes], partitions: int) -> list[Part]:
    """Return the parts of a token.

    Raises:
        InvalidRequest: it is not a watch token, or belongs to other prefixes or to a ring of another size.
    """
    try:
        fields = cbor.decode_text(token)
    except ProtocolError:
        fields = None
    match fields:
        case [int() as version, bytes() as digest, int() as counted, list() as rows, *more] if _are(
            version, counted, more
        ):
            if digest != _digest(prefixes) or counted != partitions:
                raise InvalidRequest("the token belongs to another watch: bucket, type and prefix must be the same")
            return _parts(rows, partitions)
    raise InvalidRequest(f"invalid watch token: it must be the token of an earlier watch, got {token!r:.40}")


def generation_in(token: str) -> int | None:
    """Return the generation in a token that `parts_in` accepts, None if it has none."""
    fields: Any = cbor.decode_text(token)
    return next((one for one in fields[4:] if type(one) is int), None)


def cluster_in(token: str) -> str:
    """Return the identity of the cluster in a token that `parts_in` accepts, "" if it has none."""
    fields: Any = cbor.decode_text(token)
    return next((one for one in fields[4:] if type(one) is str), "")


def _parts(rows: list[object], partitions: int) -> list[Part]:
    parts: list[Part] = []
    seen = 0
    for row in rows:
        match row:
            case [str() as node, bytes() as bits, bytes() as cursor] if len(cursor) <= MAX_CURSOR_BYTES:
                mask = from_bits(bits, partitions)
                if mask & seen:
                    raise InvalidRequest("the watch token names a partition twice")
                seen |= mask
                parts.append(Part(node, mask, cursor))
            case _:
                raise InvalidRequest(f"invalid watch token: a part must be [node, partitions, cursor], got {row!r:.40}")
    return parts


def _are(version: int, counted: int, more: list[object]) -> bool:
    if more and type(more[-1]) is str:
        more = more[:-1]
    numbers = [version, counted, *more]
    return version == VERSION and len(more) <= 1 and all(type(one) is int and 0 <= one < 2**63 for one in numbers)


def _digest(prefixes: Sequence[bytes]) -> bytes:
    return blake2b(b"\0\0".join(sorted(prefixes)), digest_size=_DIGEST_BYTES).digest()
