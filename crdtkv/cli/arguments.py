"""Command line arguments as values: JSON, or else plain text."""

import json
import math
import os
from collections.abc import Callable
from typing import Any

import typer

from crdtkv.client.arguments import ACCEPTED_TIMEOUT_S, MAX_TIMEOUT_S, checked_timeout
from crdtkv.crdt.number import Number, is_number
from crdtkv.crdt.registry import type_named
from crdtkv.encoding import strict_json
from crdtkv.errors import InvalidRequest
from crdtkv.ids import ADDRESS_PATTERN


def typed_bytes(typed: str | bytes) -> bytes:
    """Return the bytes of a key or prefix on the command line, UTF-8 or not."""
    return os.fsencode(typed)


def key_of(typed: str | None) -> str | bytes | None:
    """Return the typed key or prefix: text, or bytes if it is not UTF-8."""
    if typed is None:
        return None
    encoded = typed_bytes(typed)
    try:
        return encoded.decode()
    except UnicodeDecodeError:
        return encoded


def no_url(option: typer.CallbackParam, names: Any) -> Any:
    """Return the name or names of an option. A URL is refused here, because later errors would quote its password."""
    if ADDRESS_PATTERN.search(str(names)):
        raise InvalidRequest(f"{option.opts[0]} must be a name, not a URL")
    return names


def only_one(option: str, values: list[str] | None) -> str:
    """Return the value of an option that selects data, "" without one. Of several, all but one would be ignored."""
    if len(set(values or ())) > 1:
        raise InvalidRequest(f"{option} takes one value, but has several: run the command once for each")
    return values[0] if values else ""


def seconds(least: float, most: int, is_least_taken: bool = True) -> Callable[[typer.CallbackParam, Any], Any]:
    """Return a callback that checks an option in seconds."""

    def check(option: typer.CallbackParam, value: float | None) -> float | None:
        return value if value is None else checked_seconds(option.opts[0], value, least, most, is_least_taken)

    return check


def request_timeout(value: float) -> float:
    """Check `--timeout`; more than a day is deprecated, as in the client."""
    if MAX_TIMEOUT_S < value <= ACCEPTED_TIMEOUT_S:
        return checked_timeout(value)
    return checked_seconds("--timeout", value, 0, int(MAX_TIMEOUT_S), is_least_taken=False)


def checked_seconds(option: str, value: float, least: float, most: int, is_least_taken: bool = True) -> float:
    """Return a number of seconds.

    Raises:
        InvalidRequest: it is out of these bounds, or not finite.
    """
    if least < value <= most or (is_least_taken and value == least):
        return value
    lower = f"at least {least:g}" if is_least_taken else f"above {least:g}"
    raise InvalidRequest(f"{option} must be {lower} and at most {most:,} seconds, not {value:g}")


def no_nan(value: float | None) -> float | None:
    """Return a bound.

    Raises:
        InvalidRequest: it is NaN.
    """
    if value is not None and math.isnan(value):
        raise InvalidRequest("a score bound must be a number, not nan")
    return value


def parsed_value(text: str, as_text: bool = False) -> Any:
    """Return a value: that of the JSON, or the text itself if it is no JSON or `as_text`.

    Raises:
        InvalidRequest: a part of the JSON cannot be represented.
    """
    if as_text:
        return text
    try:
        return strict_json.loads(text)
    except strict_json.NoJson:
        return text
    except strict_json.Lossy as error:
        raise InvalidRequest(f"{error}: change it, or pass it as text (--text)") from None


def parsed_member(text: str, as_text: bool = False) -> Any:
    """Return a member of a set or board: a value, with lists turned into tuples, which can be members.

    Raises:
        InvalidRequest: it is or contains a JSON object.
    """
    return _as_tuple(parsed_value(text, as_text))


def parsed_number(text: str) -> Number:
    """Return a number.

    Raises:
        InvalidRequest: it is no finite number of 64 bits.
    """
    number = parsed_value(text)
    if not is_number(number):
        raise InvalidRequest(f"a number must be an integer below 2**63 or a finite float, not {text!r:.40}")
    return number


def only_for(verb: str, type_tag: str, types: tuple[str, ...]) -> None:
    """Check that a verb supports a type.

    Raises:
        InvalidRequest: it does not, or there is no such type.
    """
    type_named(type_tag)
    if type_tag not in types:
        raise InvalidRequest(f"--type must be {either(types)} for {verb}, not {type_tag}")


def either(names: tuple[str, ...]) -> str:
    """Return names as an enumeration: `a, b or c`."""
    *others, last = names
    return f"{', '.join(others)} or {last}" if others else last


def _as_tuple(value: Any) -> Any:
    if isinstance(value, dict):
        raise InvalidRequest(
            f"a member must not be a JSON object, got {json.dumps(value):.40}: use a list, or pass it as text (--text)"
        )
    return tuple(_as_tuple(inner) for inner in value) if isinstance(value, list) else value
