"""Patterns and numbers mean what they mean to Redis."""

import pytest

from crdtkv.errors import InvalidRequest
from crdtkv.resp.arguments import integer, score
from crdtkv.resp.patterns import matcher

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
