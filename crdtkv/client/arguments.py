"""Checks of the arguments of public calls, before a request is made.

Many calls share one link and one frame, so a wrong argument must fail in its own call. Keys are checked in `ids`,
values in `cbor`; `wire.codec.check_outgoing` checks each complete request again.
"""

import inspect
import math
import sys
import warnings
from collections.abc import Sequence
from datetime import timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Any

from crdtkv.client.codecs import Codec
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.number import MAX_WHOLE
from crdtkv.errors import InvalidRequest, ValueTooLarge
from crdtkv.ids import MAX_KEY_BYTES

#: An argument as a user has passed it. In a compiled module, any other annotation raises `TypeError` before the check.
Unchecked = Any

#: The longest timeout of a call: one day. (A node ends each request after ten minutes.)
MAX_TIMEOUT_S = 86_400.0
#: The longest timeout that 0.1.0 could send.
ACCEPTED_TIMEOUT_S = 2**64 // 1000
MAX_TTL_S = 100 * 365 * 86_400
#: The most bytes of all elements of one call, even if an entry may have more.
MAX_ELEMENTS_BYTES = 8 * 1024 * 1024


def checked_timeout(timeout: Any, default_s: float | None = None) -> float:
    """Return a timeout in seconds; `default_s`, if there is one, for None.

    As in 0.1.0, but with a `DeprecationWarning`, 0 also means `default_s`, and more than a day is accepted.

    Raises:
        InvalidRequest: it is not a number above 0; there is no infinite timeout.
    """
    if timeout is None and default_s is not None:
        return default_s
    if _is_number(timeout):
        if 0 < timeout <= MAX_TIMEOUT_S:
            return float(timeout)
        if timeout == 0 and default_s is not None:
            deprecated("timeout=0 is deprecated: omit it to get the default")
            return default_s
        if MAX_TIMEOUT_S < timeout <= ACCEPTED_TIMEOUT_S:
            deprecated("a timeout above one day is deprecated, and counts as one day")
            return MAX_TIMEOUT_S
    raise InvalidRequest(
        f"timeout must be greater than 0 and at most {MAX_TIMEOUT_S:,.0f} seconds (one day), not {timeout!r:.40}"
    )


def deprecated(message: str) -> None:
    """Warn of a deprecated argument at the caller outside this package, because Python filters warnings by module."""
    level, frame = 1, inspect.currentframe()
    while frame is not None and frame.f_globals.get("__name__", "").startswith("crdtkv."):
        level, frame = level + 1, frame.f_back
    warnings.warn(message, DeprecationWarning, stacklevel=level)


def ttl_ms(ttl: Any) -> int | None:
    """Return a time to live, in seconds or as a `timedelta`, in milliseconds.

    0 means that a value never expires, None the default of the bucket.

    A positive `ttl` is at least one millisecond.

    Raises:
        InvalidRequest: `ttl` is not a number of seconds from 0 to a hundred years.
    """
    if ttl is None:
        return None
    if isinstance(ttl, timedelta):
        ttl = ttl.total_seconds()
    if not _is_number(ttl) or not 0 <= ttl <= MAX_TTL_S:
        raise InvalidRequest(f"a time to live must be between 0 (no expiry) and {MAX_TTL_S:,} seconds, not {ttl!r:.40}")
    return max(1, round(ttl * 1000)) if ttl else 0


def prefix_bytes(prefix: Any) -> bytes:
    """Encode the prefix of keys.

    Raises:
        InvalidRequest: it is neither str nor bytes, cannot be encoded as UTF-8, or has more than 1024 bytes.
    """
    if isinstance(prefix, str):
        try:
            encoded = prefix.encode()
        except UnicodeEncodeError as error:
            raise InvalidRequest(f"a prefix must be valid Unicode to be encoded as UTF-8: {error.reason}") from None
    elif isinstance(prefix, bytes):
        encoded = bytes(prefix)
    elif isinstance(prefix, bytearray):
        deprecated("a bytearray as a prefix is deprecated: pass bytes")
        encoded = bytes(prefix)
    else:
        raise InvalidRequest(f"a prefix must be str or bytes, not {type(prefix).__name__}")
    if len(encoded) > MAX_KEY_BYTES:
        raise InvalidRequest(f"a prefix must be at most {MAX_KEY_BYTES} bytes, not {len(encoded)}")
    return encoded


def checked_whole(amount: Any) -> int:
    """Return the amount of an increment.

    Raises:
        InvalidRequest: it is not an int (a bool is refused, too), or not below 2**63 in absolute value.
    """
    if type(amount) is not int or abs(amount) > MAX_WHOLE:
        raise InvalidRequest(f"the amount must be an integer below 2**63, not {amount!r:.40}")
    return amount


def checked_rank(position: Any) -> int | None:
    """Return a rank, or None.

    Raises:
        InvalidRequest: it is neither an int nor None.
    """
    if position is not None and type(position) is not int:
        raise InvalidRequest(f"a rank must be an integer, not {position!r:.40}")
    return position


def checked_limit(limit: Any) -> int | None:
    """Return the most keys of a scan, None for no limit.

    Raises:
        InvalidRequest: it is neither an int above 0 nor None.
    """
    if limit is not None and (type(limit) is not int or limit < 1):
        raise InvalidRequest(f"limit must be a positive integer, not {limit!r:.40}")
    return limit


def checked_bound(number: Any) -> Any:
    """Return one end of a range of scores; it may be infinite.

    Raises:
        InvalidRequest: it is not a number.
    """
    if isinstance(number, (Decimal, Fraction)):
        deprecated(f"a {type(number).__name__} as a score bound is deprecated: pass an int or a float")
        number = float(number)
    if isinstance(number, int) and abs(number) > sys.float_info.max:
        return math.inf if number > 0 else -math.inf
    if not _is_number(number) or math.isnan(number):
        raise InvalidRequest(f"a score bound must be a number, not {number!r:.40}")
    return number


def check_elements(encoded: Sequence[bytes], limit_bytes: int) -> None:
    """Check the number and the total size of the encoded elements of one call.

    Raises:
        InvalidRequest: there are no elements, or more than 10,000.
        ValueTooLarge: together they have more than `limit_bytes`.
    """
    if not encoded:
        raise InvalidRequest("at least one member is required")
    if len(encoded) > MAX_ELEMENTS:
        raise InvalidRequest(f"a call must have at most {MAX_ELEMENTS:,} members, not {len(encoded):,}")
    size = sum(map(len, encoded))
    if size > limit_bytes:
        raise ValueTooLarge(size, limit_bytes)


def checked_codec(codec: Any) -> Codec[Any]:
    """Return the codec that was passed as `of=`.

    Raises:
        InvalidRequest: it is not a codec, for example the type itself instead of `model(type)`.
    """
    if isinstance(codec, type) or not (hasattr(codec, "to_plain") and hasattr(codec, "from_plain")):
        raise InvalidRequest(f"of= must be a codec, such as crdtkv.TEXT or crdtkv.model(User), not {codec!r:.60}")
    return codec  # type: ignore[no-any-return]


def check_callable(name: str, function: object) -> None:
    """Raise `InvalidRequest` unless an argument can be called."""
    if not callable(function):
        raise InvalidRequest(f"{name} must be callable, not {function!r:.40}")


def _is_number(value: object) -> bool:
    return isinstance(value, (int, float)) and not isinstance(value, bool)
