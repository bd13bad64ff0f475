"""Keeps the entries of a dropped bucket out of a later bucket of the same name.

Keys do not show their generation (`ring.catalog`), so messages are checked instead. A frame for another data center
states the generations of the buckets that it names. Within a data center, nodes refuse requests of another epoch; but
a frame gets its epoch when it leaves, which may be after a drop. So writes of a bucket are also refused from nodes that
have not yet declared, in the topology document, that they are rid of its earlier entries. Such a node claims no
generation for the entries that it sends to another data center: a call from before the drop may be repeating them.

A stream message from before a bucket's last move is ignored in the same way: in between, a single data center may have
held the bucket, and collected its tombstones without a fence (`replica.fence`).
"""

from collections.abc import Iterable
from typing import Any, Final

from crdtkv.errors import CrdtkvError, ProtocolError
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.wire.bucket_messages import Generations
from crdtkv.wire.datacenter_messages import GeoBatch
from crdtkv.wire.messages import Message
from crdtkv.wire.table import FORWARDED, ROWS, WRITES, kinds_with

#: Stands for a bucket that a node is still emptying; it equals no generation.
_EMPTYING = 1 << 62
_WRITES: Final = kinds_with(WRITES)


def stamps_for(cluster: ClusterView, message: Message) -> list[Message]:
    """Return what precedes a message in a frame for another data center: its generations, unless all are 0."""
    moves = _moves_for(cluster, message)
    if not cluster.generations and not cluster.shards.void and not moves:
        return []
    is_stale = ROWS[type(message)].route != FORWARDED and is_stale_write(cluster, cluster.node, message)
    stale = cluster.stale[cluster.node] if is_stale else set()
    named = [(one, _EMPTYING if one in stale else _generation(cluster, one)) for one in sorted(_buckets_in(message))]
    rows: list[object] = [
        [bucket, generation, moves[bucket]] if bucket in moves else [bucket, generation]
        for bucket, generation in named
        if generation or bucket in moves
    ]
    return [Generations(rows)] if rows else []


def outdated_in(cluster: ClusterView, stamp: Generations | None, message: Message) -> set[bytes]:
    """Return the buckets in a message of another data center that have another generation here, or have moved since.

    Raises:
        ProtocolError: the stamp is malformed.
    """
    moves = _moves_for(cluster, message)
    if stamp is None and not cluster.generations and not moves:
        return set()
    theirs = _parsed(stamp.buckets) if stamp is not None else {}
    outdated: set[bytes] = set()
    for bucket in _buckets_in(message):
        generation, moved_in = theirs.get(bucket, (0, 0))
        if generation != cluster.generations.get(bucket, 0) or moved_in < moves.get(bucket, 0):
            outdated.add(bucket)
    return outdated


def is_stale_write(cluster: ClusterView, node: str, request: Any) -> bool:
    """Return whether a node of this data center writes a bucket whose earlier entries it may still have."""
    stale = cluster.stale.get(node)
    return stale is not None and type(request) in _WRITES and not stale.isdisjoint(_buckets_in(request))


def _moves_for(cluster: ClusterView, message: Message) -> dict[bytes, int]:
    return cluster.moved_in if type(message) is GeoBatch and cluster.features.move_marks else {}


def _generation(cluster: ClusterView, bucket: bytes) -> int:
    return _EMPTYING if bucket in cluster.shards.void else cluster.generations.get(bucket, 0)


def _buckets_in(message: Message) -> set[bytes]:
    """Return the buckets that a message names; what is malformed is left to its handler."""
    keys = ROWS[type(message)].keys
    try:
        identities: Iterable[object] = keys(message) if keys is not None else []
    except CrdtkvError:
        return set()
    return {one.partition(b"\0")[0] for one in identities if type(one) is bytes}


def _parsed(rows: list[Any]) -> dict[bytes, tuple[int, int]]:
    found: dict[bytes, tuple[int, int]] = {}
    for row in rows:
        if type(row) is not list or [type(item) for item in row] not in ([bytes, int], [bytes, int, int]):
            raise ProtocolError("a generation is [bucket, number], or [bucket, number, version of its move]")
        found[row[0]] = row[1], row[2] if len(row) == 3 else 0
    return found
