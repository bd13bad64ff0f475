"""Numbers, pairs and options in the arguments of commands. All raise `InvalidRequest` for what Redis refuses."""

import math
import re
from typing import NamedTuple

from crdtkv.crdt.number import MAX_WHOLE, Number
from crdtkv.errors import InvalidRequest
from crdtkv.resp.patterns import Matcher, matcher
from crdtkv.resp.table import Arguments

_INTEGER = re.compile(rb"0|-?[1-9]\d{0,18}")
_WHOLE = re.compile(rb"[+-]?\d{1,19}")
_FLOAT = re.compile(rb"[+-]?(?:(?:\d++\.?\d*+|\.\d++)(?:e[+-]?\d++)?|(inf(?:inity)?))", re.IGNORECASE)


def syntax_error() -> InvalidRequest:
    """Return the error for an unknown or incomplete option."""
    return InvalidRequest("syntax error")


def integer(argument: bytes) -> int:
    """Return a signed integer of 64 bits."""
    if not _INTEGER.fullmatch(argument) or not -(2**63) <= int(argument) < 2**63:
        raise InvalidRequest("value is not an integer or out of range")
    return int(argument)


def score(argument: bytes) -> Number:
    """Return an integer of 64 bits exactly; otherwise a finite double, as an integer if it is a small whole one."""
    number = _number(argument)
    if math.isinf(number):
        raise InvalidRequest("an infinite score is not supported: use a large number")
    return int(number) if abs(number) <= 2**53 and number == int(number) else number


def bound(argument: bytes, inward: float) -> Number:
    """Return an inclusive bound of scores; `(` makes it exclusive, so it moves one step toward `inward`."""
    if not argument.startswith(b"("):
        return _number(argument)
    number = _number(argument[1:])
    if 2**53 <= abs(number) <= 2**63:  # here integers lie closer together than doubles
        beside = int(number) + (1 if inward > 0 else -1)
        if abs(beside) <= MAX_WHOLE:
            return beside
        if abs(number) == MAX_WHOLE:
            return float(beside)
    return math.nextafter(number, inward)


def _number(argument: bytes) -> Number:
    if _WHOLE.fullmatch(argument) and abs(int(argument)) <= MAX_WHOLE:
        return int(argument)
    found = _FLOAT.fullmatch(argument)
    if found is None or (math.isinf(float(argument)) and not found[1]):
        raise InvalidRequest("value is not a valid float")
    return float(argument)


def pairs(arguments: Arguments) -> list[tuple[bytes, bytes]]:
    """Return arguments two by two."""
    if not arguments or len(arguments) % 2:
        raise InvalidRequest("wrong number of arguments: they must come in pairs")
    return [*zip(arguments[::2], arguments[1::2], strict=True)]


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
    options = {name.upper(): value for name, value in pairs(arguments[1:])} if arguments[1:] else {}
    pattern, wanted = options.pop(b"MATCH", b"*"), integer(options.pop(b"COUNT", b"10"))
    kind = options.pop(b"TYPE", b"") if takes_type else b""
    if options or wanted < 1:
        raise syntax_error()
    return ScanOptions(integer(arguments[0]), pattern, matcher(pattern), wanted, kind.decode(errors="replace").lower())
