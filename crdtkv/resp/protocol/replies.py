"""The answers of the protocol of Redis, and their bytes in its versions 2 and 3 (RESP2, RESP3)."""

from collections.abc import Iterable
from typing import NamedTuple


class Status(NamedTuple):
    """A short text, such as `OK`."""

    text: str


class Failure(NamedTuple):
    """An error; the first word of the text is its code."""

    text: str


class NoArray(NamedTuple):
    """The null of a reply that is otherwise a list."""


class Score(NamedTuple):
    """A score: a string in version 2, a double in version 3. An integer keeps all its digits."""

    number: float


class Pairs(NamedTuple):
    """Members with scores, or fields with values: a flat list in version 2, a list of pairs in version 3."""

    pairs: list[tuple[bytes, Score | bytes]]


class Pushes(NamedTuple):
    """Notices of pub/sub, one after the other: lists in version 2, pushes in version 3."""

    notices: list[list[bytes | int | None]]


_Collection = Pairs | Pushes | list["Reply"] | set[bytes] | dict[bytes, "Reply"]
Reply = Status | Failure | NoArray | Score | int | bytes | _Collection | None
OK = Status("OK")


def encoded(reply: Reply, protocol: int = 2) -> bytes:
    """Return the bytes of an answer."""
    match reply:
        case bytes():
            return b"$%d\r\n%b\r\n" % (len(reply), reply)
        case Status(text) | Failure(text):
            return b"%b%b\r\n" % (b"+" if isinstance(reply, Status) else b"-", " ".join(text.split()).encode())
        case None | NoArray():
            return b"_\r\n" if protocol == 3 else b"$-1\r\n" if reply is None else b"*-1\r\n"
        case int():
            return b":%d\r\n" % reply
        case Score(number):
            return encoded(digits(number)) if protocol == 2 else b",%b\r\n" % digits(number)
    return _encoded_collection(reply, protocol)


def digits(score: float) -> bytes:
    """Return the shortest text of a score."""
    return repr(score).removesuffix(".0").encode()


def _encoded_collection(reply: _Collection, protocol: int) -> bytes:
    if isinstance(reply, Pushes):
        return b"".join(_aggregate(b"*" if protocol == 2 else b">", len(one), one, protocol) for one in reply.notices)
    if isinstance(reply, list):
        return _aggregate(b"*", len(reply), reply, protocol)
    if isinstance(reply, set):
        return _aggregate(b"*" if protocol == 2 else b"~", len(reply), sorted(reply), protocol)
    pairs: list[tuple[bytes, Reply]] = [*reply.items()] if isinstance(reply, dict) else [*reply.pairs]
    flat = (part for pair in pairs for part in pair)
    if protocol == 2:
        return _aggregate(b"*", 2 * len(pairs), flat, protocol)
    if isinstance(reply, dict):
        return _aggregate(b"%", len(pairs), flat, protocol)
    return _aggregate(b"*", len(pairs), ([*pair] for pair in pairs), protocol)


def _aggregate(mark: bytes, length: int, items: Iterable[Reply], protocol: int) -> bytes:
    return b"%b%d\r\n%b" % (mark, length, b"".join(encoded(item, protocol) for item in items))
