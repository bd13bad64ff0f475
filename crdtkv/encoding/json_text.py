"""Stored values as JSON that people can read: what JSON lacks becomes something readable."""

import math
from collections.abc import Iterable
from typing import Any

from crdtkv.encoding import strict_json


def json_text(value: Any) -> str:
    """Return any value as JSON.

    Types that JSON lacks become something readable: bytes hexadecimal, sets sorted lists.
    """
    return strict_json.dumps(plain(value))


def member_text(member: Any) -> str:
    """Return a member on one line that names the member if it is typed: text that could be JSON is quoted."""
    if not isinstance(member, str) or not member.isprintable() or not member:
        return json_text(member)
    try:
        strict_json.loads(member)
    except strict_json.NoJson:
        return member
    except strict_json.Lossy:
        pass
    return json_text(member)


def in_order(members: Iterable[Any]) -> list[Any]:
    """Return members in an order that users expect: numbers first, then the others as they are printed."""
    return sorted(members, key=lambda one: (0, one, "") if type(one) in (int, float) else (1, 0, member_text(one)))


def plain(value: Any) -> Any:
    """Return a value as data that JSON represents."""
    match value:
        case None | str() | bool() | int():
            return value
        case float():
            return value if math.isfinite(value) else {"float": str(value)}
        case bytes() | bytearray():
            return {"bytes": value.hex()}
        case dict():
            return _plain_items(value)
        case set() | frozenset():
            value = in_order(value)
        case list() | tuple():
            pass
        case _:
            return str(value)
    return [plain(inner) for inner in value]


def _plain_items(mapping: dict[Any, Any]) -> Any:
    named = [(key if isinstance(key, str) else json_text(key), plain(inner)) for key, inner in mapping.items()]
    found = dict(named)
    # {1: …, "1": …}: names that are equal in JSON would hide each other.
    return found if len(found) == len(named) else [[plain(key), plain(inner)] for key, inner in mapping.items()]
