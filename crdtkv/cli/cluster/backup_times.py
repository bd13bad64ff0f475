"""The times in options of the `backup` verbs, such as `--at`."""

import re
from datetime import UTC, datetime
from typing import Annotated

import typer

from crdtkv.backup.repository import LATEST
from crdtkv.errors import InvalidRequest
from crdtkv.transfer import cluster_time

At = Annotated[
    str | None,
    typer.Option(
        metavar="TIME",
        help="Use the data at a time, from the archive: ISO 8601 (UTC unless it has an offset), `10m ago` or `latest`.",
    ),
]
_UNITS = {"seconds": 1, "secs": 1, "minutes": 60, "mins": 60, "hours": 3600, "days": 86_400}
_AMOUNT = r"([0-9]{1,9}(?:\.[0-9]+)?) *([a-z]+) *"
_YEARS = range(1970, 9999)
#: `1M ago` and `1m 2d ago` may mean a month.
_MONTHS = re.compile(r"^[0-9. ]+M\b.* ago|(?i:[0-9] *m[0-9. ]+d)")
#: What has one meaning. Python's parser also takes a digit as the separator, and any fraction as one of a second.
_UNAMBIGUOUS = re.compile(
    r"""
    \d{4} -? (\d\d -? \d\d | W\d\d (-?\d)?)
    (?! (\+(0\d|1[0-4]) (:?(00|30|45))? | -(0[1-9]|1[0-2]):[03]0) $)  # a date with a time, or with an offset?
    (
        \D
        (?! \d\d - (?!00)\d\d $)  # 09-05
        (\d\d :? \d\d :? \d\d ([.,:]?\d+)? | \d\d (:?\d\d)? ([.,]0+)?)  # not 14.45
        \s? (Z | \+\d\d (:?[0-5]\d){0,2} | -(0\d|1[0-2]) (:?[03]0 (:?00)?)?)?  # not the range 14:00-14:05
    )?
    """,
    re.VERBOSE,
)


def time_ms_of(text: str, option: str = "--at") -> int | None:
    """Return the Unix time that an option names, None for `latest`.

    Raises:
        InvalidRequest: it names none, or can be read in two ways.
    """
    words = text.strip().lower()
    if words == LATEST:
        return None
    forms = "like 2026-03-08T14:05:00Z, '10m ago' or latest"
    try:
        if re.fullmatch(rf"({_AMOUNT}){{1,4}} ago", words):
            ago_s = sum(float(amount) * _seconds_in(unit) for amount, unit in re.findall(_AMOUNT, words))
            at = datetime.fromtimestamp(cluster_time.now_s() - ago_s, UTC)
            is_ambiguous = bool(_MONTHS.search(text))
        else:
            iso = words.removesuffix(" utc").upper()
            at = datetime.fromisoformat(iso)
            is_ambiguous = not _UNAMBIGUOUS.fullmatch(iso) or (words.endswith(" utc") and bool(at.utcoffset()))
        is_time = at.year in _YEARS and not words.replace(".", "").isdigit()  # a Unix time can look like a date
    except (ValueError, OverflowError, OSError):
        is_time = False
    if not is_time:
        raise InvalidRequest(f"{option} must be {forms}, not {text!r:.80}")
    if is_ambiguous:
        raise InvalidRequest(f"{option} {text!r:.80} is ambiguous: write it {forms}")
    return round(1_000_000 * at.replace(tzinfo=at.tzinfo or UTC).timestamp()) // 1000


def _seconds_in(unit: str) -> int:
    for name, seconds in _UNITS.items():
        if name.startswith(unit):
            return seconds
    raise ValueError(unit)
