"""Numbers as Redis reads, adds and prints them. All functions raise `InvalidRequest` for what Redis refuses."""

import math
import re
from fractions import Fraction

from crdtkv.crdt.number import MAX_WHOLE, Number
from crdtkv.errors import InvalidRequest

_INTEGER = re.compile(rb"0|-?[1-9]\d{0,18}")
_WHOLE = re.compile(rb"[+-]?\d{1,19}")
_FLOAT = re.compile(rb"[+-]?(?:(?:\d++\.?\d*+|\.\d++)(?:e[+-]?\d++)?|(inf(?:inity)?))", re.IGNORECASE)
#: The `long double` of x86, in which Redis adds fractions: its significant bits, and the limit of its exponent.
_LONG_BITS, _LONG_EXPONENT = 64, 16384
_DECIMALS = 17


def integer(argument: bytes, refusal: str = "value is not an integer or out of range", least: int = -(2**63)) -> int:
    """Return a signed integer of 64 bits."""
    if not _INTEGER.fullmatch(argument) or not least <= int(argument) < 2**63:
        raise InvalidRequest(refusal)
    return int(argument)


def sum_of(number: int, amount: int) -> int:
    """Return a sum that has 64 bits."""
    if not -(2**63) <= number + amount < 2**63:
        raise InvalidRequest("increment or decrement would overflow")
    return number + amount


def is_float(argument: bytes) -> bool:
    """Return whether an argument is a number, which may be infinite."""
    exponent = argument.lower().partition(b"e")[2]
    return _FLOAT.fullmatch(argument) is not None and len(argument) <= 4000 and len(exponent) <= 5


def fraction(argument: bytes, if_infinite: str = "increment would produce NaN or Infinity") -> Fraction:
    """Return a finite number, rounded to a `long double`."""
    if not is_float(argument):
        raise InvalidRequest("value is not a valid float")
    if b"inf" in argument.lower():
        raise InvalidRequest(if_infinite)
    return _rounded(Fraction(argument.decode()))


def fractional_sum(number: bytes | None, amount: Fraction) -> bytes:
    """Return the text of a sum as `INCRBYFLOAT` stores it: up to 17 decimals, and no exponent."""
    total = _rounded(fraction(b"0" if number is None else number) + amount)
    whole, part = divmod(round(abs(total) * 10**_DECIMALS), 10**_DECIMALS)
    if whole >= 10**1000:
        raise InvalidRequest("increment would produce a number of more than 1,000 digits")
    text = f"{whole}.{part:0{_DECIMALS}}".rstrip("0").removesuffix(".")
    return (f"-{text}" if total < 0 and text != "0" else text).encode()


def _rounded(number: Fraction) -> Fraction:
    if not number:
        return number
    exponent = number.numerator.bit_length() - number.denominator.bit_length()
    if abs(exponent) >= _LONG_EXPONENT:
        raise InvalidRequest("value is not a valid float")
    exponent += abs(number) >= Fraction(2) ** exponent
    unit = Fraction(2) ** (exponent - _LONG_BITS)
    return round(number / unit) * unit


def score(argument: bytes) -> Number:
    """Return an integer of 64 bits exactly; otherwise a finite double, as an integer if it is a small whole one."""
    return finite(any_number(argument))


def finite(number: Number) -> Number:
    """Return a score as it is stored."""
    if math.isinf(number):
        raise InvalidRequest("an infinite score is not supported: use a large number")
    return int(number) if abs(number) <= 2**53 and number == int(number) else number


def bound(argument: bytes, inward: float) -> Number:
    """Return an inclusive bound of scores; `(` makes it exclusive, so it moves one step toward `inward`."""
    number = any_number(argument.removeprefix(b"("), "min or max is not a float")
    if not argument.startswith(b"("):
        return number
    if 2**53 <= abs(number) <= 2**63:  # here integers lie closer together than doubles
        beside = int(number) + (1 if inward > 0 else -1)
        if abs(beside) <= MAX_WHOLE:
            return beside
        if abs(number) == MAX_WHOLE:
            return float(beside)
    return math.nextafter(number, inward)


def any_number(argument: bytes, refusal: str = "value is not a valid float") -> Number:
    """Return an integer of 64 bits or a double, which may be infinite."""
    if _WHOLE.fullmatch(argument) and abs(int(argument)) <= MAX_WHOLE:
        return int(argument)
    found = _FLOAT.fullmatch(argument)
    if found is None or (math.isinf(float(argument)) and not found[1]):
        raise InvalidRequest(refusal)
    return float(argument)
