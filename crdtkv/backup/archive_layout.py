"""`Layout`: the keys of the objects of one archive.

| key | object |
|---|---|
| `changes/2/ARCHIVE/SERIES-RUN/NAME` | a *segment*: a ledger's excerpt, and changes (`segments`, `series_index`) |
| `archives/ARCHIVE@summary-NUMBER-RUN.json.gz` | a *summary*: the whole ledger, at the start of a series or run |
| `archives/ARCHIVE.json.gz` | a copy of the first summary, at which release 0.5.0 stops |
| `archives/ARCHIVE@floor-TIME` | empty; changes before that time may have been pruned |
| `archives/ARCHIVE@wanted-TIME` | empty; a command is waiting for the archive to reach that time |

`ARCHIVE` is `CLUSTER` or `CLUSTER.DATACENTER`. A further cluster of that name (`timelines`) adds `~` and a digest.

Format 1 is written below cluster version 6. Its segments are `changes/ARCHIVE@SERIES-RUN-NUMBER`, without excerpts.
It rewrites its ledger in `archives/ARCHIVE.json.gz`, and its floor in `archives/ARCHIVE.floor`.
"""

import re
from collections.abc import Iterable
from typing import NamedTuple

from crdtkv.archive.ledger import Series
from crdtkv.backup.destination import Destination
from crdtkv.backup.repository import ARCHIVES

CHANGES = "changes"
FLOOR, WANTED = "floor", "wanted"
_SERIES, _LEDGER = f"{CHANGES}/2", ".json.gz"


class Numbered(NamedTuple):
    """A summary or a series, and the run that wrote it."""

    number: int
    run: str

    def __str__(self) -> str:
        return f"{self.number:06}-{self.run}"


class Layout:
    """The keys of the archive with a name. Methods that take `listed` search a listing of `archives`."""

    def __init__(self, name: str) -> None:
        self._name = name
        self.first_ledger = f"{ARCHIVES}/{name}{_LEDGER}"
        self.first_floor = f"{ARCHIVES}/{name}.floor"
        self.all_series = f"{_SERIES}/{name}"

    def summary(self, which: Numbered) -> str:
        """Return the key of a summary."""
        return f"{ARCHIVES}/{self._name}@summary-{which}{_LEDGER}"

    def summaries_in(self, listed: Iterable[str]) -> list[Numbered]:
        """Return the summaries in order."""
        return numbered_in(rest.removesuffix(_LEDGER) for rest in self._after("summary", listed))

    def time(self, kind: str, at_ms: int) -> str:
        """Return the key of a `FLOOR` or `WANTED` time."""
        return f"{ARCHIVES}/{self._name}@{kind}-{at_ms}"

    def times_in(self, kind: str, listed: Iterable[str]) -> list[int]:
        """Return the times of a kind."""
        return [int(rest) for rest in self._after(kind, listed) if re.fullmatch("[0-9]{1,19}", rest)]

    def folder(self, series: Series | Numbered) -> str:
        """Return the folder of a series in format 2."""
        return f"{self.all_series}/{Numbered(series.number, series.run)}"

    def flat_segment(self, series: Series, number: int) -> str:
        """Return the key of a segment in format 1."""
        return f"{CHANGES}/{self._name}@{Numbered(series.number, series.run)}-{number:06}"

    def _after(self, kind: str, listed: Iterable[str]) -> list[str]:
        start = f"{self._name}@{kind}-"
        return [name.removeprefix(start) for name in listed if name.startswith(start)]


def numbered_in(names: Iterable[str]) -> list[Numbered]:
    """Parse and sort those names that have this form."""
    matches = (re.fullmatch("([0-9]{6,19})-([0-9a-f]*)", name) for name in names)
    return sorted(Numbered(int(one[1]), one[2]) for one in matches if one)


def names_at(destination: Destination) -> list[str]:
    """Return the names of the archives of which a destination has a ledger or a series."""
    ledgers = [name.removesuffix(_LEDGER) for name in destination.listing(ARCHIVES) if name.endswith(_LEDGER)]
    return sorted({*(name.partition("@")[0] for name in ledgers), *destination.folders(_SERIES)})
