"""`PlainValues`: checks the most common entries without parsing them.

A *plain value* is a `register` or `lww` entry with one value and no expiry. Its *outline* is its encoding without the
timestamp and the value, and depends only on who wrote the key and how often, so many keys share one. The parser checks
the first entry of each outline. Another entry of that outline differs only in a number and a byte string, which are
checked here. So exactly those plain values pass that the parser accepts. The outline includes the causal context, so
that is known without parsing, too.
"""

from collections.abc import Callable
from typing import Final

from crdtkv.causality.context import EMPTY, MAX_COUNTER, CausalContext
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.entry import FORMAT, Entry, may_expire
from crdtkv.encoding import cbor

#: The most outlines that are remembered; one more starts over. Longer ones are not remembered.
OUTLINES_MAX: Final = 4096
OUTLINE_BYTES_MAX: Final = 512
#: The encoding of an entry up to the first of the four items of its state, by type.
VALUE_HEADS: Final = {
    type_tag: cbor.array_head(6) + cbor.encode(FORMAT) + cbor.encode(type_tag) + cbor.array_head(4)
    for type_tag in ("register", "lww")
}
_REGISTER_HEAD_BYTES: Final = len(VALUE_HEADS["register"])
#: A timestamp is this byte and eight more; a lower one than `_TIMESTAMP_MIN` has a shorter encoding.
_TIMESTAMP_HEAD: Final = 0x1B
_TIMESTAMP_MIN: Final = 1 << 32


class PlainValues:
    """The outlines that one parser has accepted; `parse` takes the bytes of an entry and the type of its key."""

    def __init__(self, parse: Callable[[bytes, str], Entry]) -> None:
        self._parse = parse
        self._outlines: dict[bytes, CausalContext] = {}

    def timestamp(self, encoded: bytes, type_tag: str) -> HybridTimestamp:
        """Return the timestamp of a valid plain value of this type; 0 for anything else, which must be parsed.

        Raises:
            ProtocolError: it looks like a plain value, and the parser refuses it.
        """
        return self.timestamp_and_context(encoded, type_tag)[0]

    def timestamp_and_context(self, encoded: bytes, type_tag: str) -> tuple[HybridTimestamp, CausalContext]:
        """Return what `timestamp` does, and the context of the value, which means nothing if that is 0."""
        head = VALUE_HEADS.get(type_tag)
        if head is None or not encoded.startswith(head):
            return 0, EMPTY
        try:
            if type_tag == "register":
                stamp_at = after_dot(encoded, len(head))
                value_at = stamp_at + 9
            else:
                stamp_at = len(head)
                value_at = after_dot(encoded, stamp_at + 9)
            tail_at = after_bytes(encoded, value_at)
        except IndexError:
            return 0, EMPTY
        timestamp = int.from_bytes(encoded[stamp_at + 1 : stamp_at + 9], "big")
        is_whole = tail_at < len(encoded) and encoded[stamp_at] == _TIMESTAMP_HEAD
        if not is_whole or not _TIMESTAMP_MIN <= timestamp <= MAX_COUNTER:
            return 0, EMPTY
        outline = encoded[:stamp_at] + encoded[stamp_at + 9 : value_at] + encoded[tail_at:]
        context = self._outlines.get(outline)
        if context is None:
            context = self._learn(outline, encoded, type_tag, timestamp)
        return (0, EMPTY) if context is None else (timestamp, context)

    def _learn(self, outline: bytes, encoded: bytes, type_tag: str, timestamp: HybridTimestamp) -> CausalContext | None:
        """Parse an entry; if it is a plain value, remember its outline and return its context."""
        if len(outline) > OUTLINE_BYTES_MAX or may_expire(encoded):
            return None
        entry = self._parse(encoded, type_tag)
        if entry.expiries or entry.is_tombstone or entry.state.newest() != timestamp:
            return None
        if len(self._outlines) >= OUTLINES_MAX:
            self._outlines.clear()
        self._outlines[outline] = entry.context
        return entry.context


def register_value(encoded: bytes) -> bytes:
    """Return the value of a `register` that `PlainValues` has accepted."""
    at = after_dot(encoded, _REGISTER_HEAD_BYTES) + 9
    head_bytes = 1 if encoded[at] < 0x58 else 2 if encoded[at] == 0x58 else 3
    return encoded[at + head_bytes : after_bytes(encoded, at)]


def after_dot(encoded: bytes, at: int) -> int:
    """Return where an actor and a counter end; the end of the entry if something else is there."""
    first = encoded[at]
    if first == 0x78:
        at += 2 + encoded[at + 1]
    elif 0x60 <= first < 0x78:
        at += 1 + first - 0x60
    else:
        return len(encoded)
    first = encoded[at]
    if first < 0x18:
        return at + 1
    return at + 1 + (1 << (first - 0x18)) if first <= 0x1B else len(encoded)


def after_bytes(encoded: bytes, at: int) -> int:
    """Return where a byte string in its shortest encoding ends; the end of the entry if something else is there."""
    first = encoded[at]
    if 0x40 <= first < 0x58:
        return at + 1 + first - 0x40
    if first == 0x58 and encoded[at + 1] >= 24:
        return at + 2 + encoded[at + 1]
    if first == 0x59 and encoded[at + 1]:
        return at + 3 + (encoded[at + 1] << 8 | encoded[at + 2])
    return len(encoded)
