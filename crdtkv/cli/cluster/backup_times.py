"""Times in the `backup` verbs: options such as `--at`, and a notice wherever the local clock decides a result."""

import asyncio
import contextlib
import re
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, time, timedelta
from pathlib import Path
from typing import Annotated

import typer

from crdtkv.backup.repository import LATEST
from crdtkv.backup.times import shown_time
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.cli.client_url import url_in
from crdtkv.cli.output import complain
from crdtkv.cli.session import is_embedded
from crdtkv.client.cluster_clock import ClusterClock
from crdtkv.client.connecting import as_tool, connect
from crdtkv.client.internal import clock_of
from crdtkv.config.loader import load
from crdtkv.crdt.entry import Entry
from crdtkv.errors import CrdtkvError, InvalidRequest
from crdtkv.transfer import cluster_time

At = Annotated[
    str | None,
    typer.Option(
        metavar="TIME",
        help="Use the data at a time, from the archive: ISO 8601 (UTC unless it has an offset), `10m ago` or `latest`.",
    ),
]
ClockOf = Annotated[
    Path,
    typer.Option("--config", "-c", envvar="CRDTKV_CONFIG", help="Take the time from this cluster, if it is running."),
]
_ANSWER_S = 1.0
_UNITS = {"seconds": 1, "secs": 1, "minutes": 60, "mins": 60, "hours": 3600, "days": 86_400}
_AMOUNT = r"([0-9]{1,9}(?:\.[0-9]+)?) *([a-z]+) *"
_YEARS = range(1970, 9999)
#: `1M ago` and `1m 2d ago` may mean a month.
_MONTHS = re.compile(r"^[0-9. ]+M\b.* ago|(?i:[0-9] *m[0-9. ]+d)")
#: What has one meaning. Python's parser also takes a digit as the separator, and any fraction as one of a second.
_UNAMBIGUOUS = re.compile(
    r"""
    (?P<day> \d{4} -? (\d\d -? \d\d | W\d\d (-?\d)?))
    (?! (\+(0\d|1[0-4]) (:?(00|30|45))? | -(0[1-9]|1[0-2]):[03]0) $)  # a date with a time, or with an offset?
    (
        \D
        (?! \d\d - (?!00)\d\d $)  # 09-05
        (?P<clock> \d\d :? \d\d :? \d\d ([.,:]?\d+)? | \d\d (:?\d\d)? ([.,]0+)?)  # not 14.45
        \s? (?P<offset> Z | \+\d\d (:?[0-5]\d){0,2} | -(0\d|1[0-2]) (:?[03]0 (:?00)?)?)?  # not the range 14:00-14:05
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
            at = _parse_iso(iso)
            is_ambiguous = not _UNAMBIGUOUS.fullmatch(iso) or (words.endswith(" utc") and bool(at.utcoffset()))
        is_time = at.year in _YEARS and not words.replace(".", "").isdigit()  # a Unix time can look like a date
    except (ValueError, OverflowError, OSError):
        is_time = False
    if not is_time:
        raise InvalidRequest(f"{option} must be {forms}, not {text!r:.80}")
    if is_ambiguous:
        raise InvalidRequest(f"{option} {text!r:.80} is ambiguous: write it {forms}")
    if words.endswith(" ago") and not cluster_time.is_known():
        _tell_of_clock(f"{option} {text!r:.80} counts back")
    return round(1_000_000 * at.replace(tzinfo=at.tzinfo or UTC).timestamp()) // 1000


def following_cluster(config: Path) -> contextlib.AbstractContextManager[None]:
    """Follow the time of a cluster, if one is configured and answers at once."""

    async def ask() -> ClusterClock:
        async with as_tool(connect(url_in(config) or load(config), timeout=_ANSWER_S)) as client:
            return await clock_of(client)

    with contextlib.suppress(CrdtkvError):
        if not is_embedded(config):
            return cluster_time.following(asyncio.run(ask()))
    return contextlib.nullcontext()


def noting_expiries(entries: Iterable[tuple[bytes, Entry]], made_at_s: float) -> Iterator[tuple[bytes, Entry]]:
    """Pass on the entries of a backup, then say how many have lost values since it was made, by the local clock.

    Without a cluster, nothing tells a fast clock from an old backup.
    """
    count, made_at = 0, from_wall_ms(int(1000 * made_at_s))
    for identity, entry in entries:
        yield identity, entry
        now = from_wall_ms(int(1000 * cluster_time.now_s()))
        if now > made_at and entry.state_at(now) is not entry.state and entry.at(now) != entry.at(made_at):
            count += 1
    if count and not cluster_time.is_known():
        _tell_of_clock(f"values of {count:,} keys are left out, because they have expired since the backup")


def _parse_iso(iso: str) -> datetime:
    """Parse a time, after rewriting the forms that only some versions of Python accept: 14.00, 14:00:00:5 and 24:00."""
    parts = _UNAMBIGUOUS.fullmatch(iso)
    if not parts or not parts["clock"]:
        return datetime.fromisoformat(iso)
    clock = re.sub(r"[.,]0+$", "", parts["clock"])
    clock = re.sub(r"^(\d\d:\d\d:\d\d):", r"\1.", clock)
    clock, days = re.subn(r"^24", "00", clock)
    at = datetime.fromisoformat(f"{parts['day']}T{clock}{parts['offset'] or ''}")
    if days and at.time() != time.min:
        raise ValueError(iso)
    return at + timedelta(days)


def _tell_of_clock(what: str) -> None:
    now = shown_time(int(1000 * cluster_time.now_s()))
    complain(f"{what} by this machine's clock, which shows {now}: if that is wrong, set it and run this again")


def _seconds_in(unit: str) -> int:
    for name, seconds in _UNITS.items():
        if name.startswith(unit):
            return seconds
    raise ValueError(unit)
