"""Patterns and numbers mean what they mean to Redis."""

import pytest

from crdtkv.errors import InvalidRequest
from crdtkv.resp.protocol.numbers import fraction, fractional_sum, integer, score
from crdtkv.resp.protocol.patterns import matcher

NAMES = [b"a", b"b", b"w", b"*", b"ab", b"aab", b"a\nb"]


@pytest.mark.parametrize(
    ("pattern", "wanted"),
    [
        (b"a*b", [b"ab", b"aab", b"a\nb"]),
        (b"*a*a*", [b"aab"]),
        (b"[b-a]", [b"a", b"b"]),
        (b"[^a-v]", [b"w", b"*"]),
        (b"[\\w]", [b"w"]),
        (b"[a", [b"a"]),
        (b"[]", []),
        (b"\\*", [b"*"]),
    ],
)
def test_patterns(pattern: bytes, wanted: list[bytes]) -> None:
    assert [*filter(matcher(pattern), NAMES)] == wanted


def test_many_stars_do_not_take_forever() -> None:
    assert not matcher(b"*a" * 40 + b"b")(b"a" * 1000)


@pytest.mark.parametrize("text", [b"", b" 1", b"1_0", b"nan", b"1e400", b"\xd9\xa1"])
def test_what_only_python_reads_as_a_number_is_refused(text: bytes) -> None:
    for parse in (integer, score):
        with pytest.raises(InvalidRequest):
            parse(text)


@pytest.mark.parametrize(
    ("number", "amount", "total"),
    [(b"10.50", b"0.1", b"10.6"), (b"5.0e3", b"2.0e2", b"5200"), (None, b"1000.1", b"1000.09999999999999998"),
     (b"-1e-30", b"0", b"0")],
)  # fmt: skip
def test_fractions_add_up_as_in_redis_on_x86(number: bytes | None, amount: bytes, total: bytes) -> None:
    assert fractional_sum(number, fraction(amount)) == total


@pytest.mark.parametrize("text", [b"inf", b"1e999999999", b"1e-9999", b"1" * 5000])
def test_a_huge_fraction_is_refused_before_it_is_computed(text: bytes) -> None:
    with pytest.raises(InvalidRequest):
        fraction(text)
