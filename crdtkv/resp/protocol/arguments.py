"""Pairs, counts and options in the arguments of commands. All raise `InvalidRequest` for what Redis refuses."""

import random
from typing import NamedTuple, TypeVar

from crdtkv.errors import InvalidRequest
from crdtkv.resp.protocol.numbers import integer
from crdtkv.resp.protocol.patterns import Matcher, matcher
from crdtkv.resp.protocol.table import Arguments

#: The most members that a command draws at random with repetition.
DRAWN_MAX = 100_000

T = TypeVar("T")


class InCommand(InvalidRequest):
    """An error whose text Redis ends with the name of the command; `calls.Call` adds that."""


def syntax_error() -> InvalidRequest:
    """Return the error for an unknown or incomplete option."""
    return InvalidRequest("syntax error")


def pairs(arguments: Arguments) -> list[tuple[bytes, bytes]]:
    """Return arguments two by two."""
    if not arguments or len(arguments) % 2:
        raise InCommand("wrong number of arguments for")
    return [*zip(arguments[::2], arguments[1::2], strict=True)]


def count_of(argument: bytes) -> int:
    """Return an integer that is not negative."""
    return integer(argument, "value is out of range, must be positive", 0)


def counted_keys(arguments: Arguments) -> tuple[Arguments, Arguments]:
    """Divide `numkeys key… option…` into keys and options."""
    count = integer(arguments[0])
    if count < 1:
        raise InCommand("at least 1 input key is needed for")
    if count >= len(arguments):
        raise syntax_error()
    return arguments[1 : 1 + count], arguments[1 + count :]


def random_options(options: Arguments, flag: bytes | None = None) -> tuple[int | None, bool]:
    """Parse `[count [FLAG]]` of the commands that draw members."""
    count = integer(options[0]) if options else None
    if options[1:] and [option.upper() for option in options[1:]] != [flag]:
        raise syntax_error()
    if count is not None and count < -DRAWN_MAX:
        raise InvalidRequest(f"value is out of range: at most {DRAWN_MAX:,} members can be drawn with repetition")
    return count, len(options) == 2


def drawn(items: list[T], count: int | None) -> list[T]:
    """Return up to `count` distinct items (None: one) at random; for a negative count, so many with repetition."""
    if count is not None and count < 0:
        return random.choices(items, k=-count) if items else []  # noqa: S311 - no secret
    return random.sample(items, min(1 if count is None else count, len(items)))


class ScanOptions(NamedTuple):
    """The options of `SCAN` and its kin; `kind` is the type, empty for any."""

    cursor: int
    pattern: bytes
    matches: Matcher
    wanted: int
    kind: str


def scan_options(arguments: Arguments, takes_type: bool = False) -> ScanOptions:
    """Parse `cursor [MATCH pattern] [COUNT count]`."""
    if not arguments[0].isdigit():
        raise InvalidRequest("invalid cursor")
    if len(arguments) % 2 == 0:
        raise syntax_error()
    options = {name.upper(): value for name, value in zip(arguments[1::2], arguments[2::2], strict=True)}
    pattern, wanted = options.pop(b"MATCH", b"*"), integer(options.pop(b"COUNT", b"10"))
    kind = options.pop(b"TYPE", b"") if takes_type else b""
    if options or wanted < 1:
        raise syntax_error()
    return ScanOptions(integer(arguments[0]), pattern, matcher(pattern), wanted, kind.decode(errors="replace").lower())
