"""The option `--at` of the `backup` verbs."""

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


def time_ms_of(text: str) -> int | None:
    """Return the Unix time that `--at` names, None for `latest`.

    Raises:
        InvalidRequest: it names none.
    """
    words = text.strip().lower()
    if words == LATEST:
        return None
    try:
        if re.fullmatch(rf"({_AMOUNT}){{1,4}} ago", words):
            ago_s = sum(float(amount) * _seconds_in(unit) for amount, unit in re.findall(_AMOUNT, words))
            at = datetime.fromtimestamp(cluster_time.now_s() - ago_s, UTC)
        else:
            at = datetime.fromisoformat(words.removesuffix(" utc").upper())
        if at.year in _YEARS and not words.replace(".", "").isdigit():  # a Unix time can look like a date
            return round(1_000_000 * at.replace(tzinfo=at.tzinfo or UTC).timestamp()) // 1000
    except (ValueError, OverflowError, OSError):
        pass
    raise InvalidRequest(f"--at must be like 2026-03-08T14:05:00Z, '10m ago' or latest, not {text!r:.80}")


def _seconds_in(unit: str) -> int:
    for name, seconds in _UNITS.items():
        if name.startswith(unit):
            return seconds
    raise ValueError(unit)
