"""Conversion between the bytes of Redis and stored values, and what all groups of commands share."""

from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from crdtkv.crdt.number import Number
from crdtkv.encoding.json_text import json_text
from crdtkv.errors import InvalidRequest
from crdtkv.resp.replies import Reply

Arguments = list[bytes]
Command = Callable[[Arguments], Awaitable[Reply]]
#: By name: the least number of arguments, and the command.
Table = dict[str, tuple[int, Command]]


def value_of(argument: bytes) -> str | bytes:
    """Return what is stored for an argument: text if it is UTF-8."""
    try:
        return argument.decode()
    except UnicodeDecodeError:
        return argument


def bytes_of(value: Any) -> bytes:
    """Return a stored value as Redis shows it: text and numbers as they are, all else as JSON."""
    match value:
        case bytes():
            return value
        case str():
            return value.encode()
        case int() | float() if not isinstance(value, bool):
            return str(value).encode()
    return json_text(value).encode()


def number(argument: bytes) -> Number:
    """Return a score or an amount.

    Raises:
        ValueError: it is no number.
    """
    text = argument.decode()
    return int(text) if text.lstrip("+-").isdigit() else float(text)


def pairs(arguments: Arguments) -> Iterable[tuple[bytes, str | bytes]]:
    """Return the pairs of name and value.

    Raises:
        InvalidRequest: a value is missing.
    """
    if len(arguments) % 2:
        raise InvalidRequest("each name needs a value")
    return zip(arguments[::2], map(value_of, arguments[1::2]), strict=True)
