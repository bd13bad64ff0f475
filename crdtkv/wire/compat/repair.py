"""What anti-entropy has added to the lists of `RootsReply` and `LeafReply`; 0.2.0 skips items that it does not know."""

from typing import Final, NamedTuple

from crdtkv.wire.node_messages import LeafReply, RootsReply

#: As `first` and `last` of a `LeafRequest`: all leaves, and the answer may want the rest of the span.
ANY_LEAF: Final = 256
_READS_SPANS: Final = "spans"


class Span(NamedTuple):
    """The storage keys with `after < key <= end`.

    If both nodes may be able to narrow it down by their segments, `width` is its number of positions, else 0.
    """

    after: bytes
    end: bytes
    width: int = 0

    def to_wire(self) -> list[object]:
        """Return the span as `LeafReply.wanted` has it."""
        return [self.after, self.end, self.width]


class Left(NamedTuple):
    """`RootsReply.left`: the `shards` that were not compared, and the `fingerprint` of the sender's buckets, if any.

    A sender that `reads_spans` answers `SegmentsRequest`, and `LeafRequest` for `ANY_LEAF`.
    """

    shards: list[int]
    fingerprint: bytes
    reads_spans: bool

    def to_wire(self) -> list[object]:
        """Return the field."""
        items: list[object] = [*self.shards]
        if self.fingerprint:
            items.append(self.fingerprint)
        if self.reads_spans:
            items.append(_READS_SPANS)
        return items


class Wanted(NamedTuple):
    """`LeafReply.wanted`: the `keys` that the requester should send, and the `spans` that it should compare next."""

    keys: list[object]
    spans: list[Span]


def left_in(reply: RootsReply) -> Left:
    """Return what a node has left out of its answer."""
    fingerprints = [item for item in reply.left if type(item) is bytes]
    shards = [item for item in reply.left if type(item) is int]
    return Left(shards, fingerprints[0] if fingerprints else b"", _READS_SPANS in reply.left)


def wanted_in(reply: LeafReply) -> Wanted:
    """Return what a node wants."""
    wanted = Wanted([], [])
    for wish in reply.wanted:
        if isinstance(wish, list) and [type(item) for item in wish] == [bytes, bytes, int]:
            wanted.spans.append(Span(wish[0], wish[1], wish[2]))
        else:
            wanted.keys.append(wish)
    return wanted
