"""`Restores`: the buckets that refuse applications in a data center until a restore has brought their data back.

They are named in the topology document, not in the catalog: a name must refuse requests before its bucket is created,
and a bucket of the configuration file must keep following that file.

A restore cannot tell a data center that is down. It notes in the others that this one has *missed* it. Every data
center copies such notes from the documents of its cluster, and refuses a bucket when it copies a note about itself.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

from crdtkv.ids import MAX_EPOCH, is_name

#: Twice the names that a catalog can have.
_NAMES_MAX: Final = 2048


class Missed(NamedTuple):
    """How many restores of a bucket have begun without a data center."""

    datacenter: str
    bucket: str
    times: int


@dataclass(frozen=True, slots=True)
class Restores:
    """The restores that have `begun`, and those that have `ended`. If it `awaits_all`, any other bucket waits for one.

    `serial` counts the changes. The `unfilled` buckets of a rebuilt data center wait for a restore too, unless another
    data center turns out to have them (`node.enrollment.awaited_fills`); that is ruled out if they have also `begun`.
    """

    serial: int = 0
    awaits_all: bool = False
    begun: tuple[str, ...] = ()
    ended: tuple[str, ...] = ()
    missed: tuple[Missed, ...] = ()
    unfilled: tuple[str, ...] = ()

    @property
    def is_active(self) -> bool:
        """Whether any bucket refuses applications."""
        return self.awaits_all or bool(self.begun) or bool(self.unfilled)

    def refuses(self, bucket: str) -> bool:
        """Return whether a bucket refuses applications."""
        return bucket in self.begun or bucket in self.unfilled or (self.awaits_all and bucket not in self.ended)

    def changed(self, begin: Collection[str] = (), end: Collection[str] = (), ends_wait: bool = False) -> "Restores":
        """Return the next state, or this one if it is the same."""
        awaits_all = self.awaits_all and not ends_wait
        begun = tuple(sorted({*self.begun, *begin}.difference(end)))
        ended = tuple(sorted({*self.ended, *end}.difference(begun)))
        unfilled = tuple([name for name in self.unfilled if name not in begin and name not in end])
        wanted = replace(self, awaits_all=awaits_all, begun=begun, ended=ended, unfilled=unfilled)
        return self if wanted == self else replace(wanted, serial=self.serial + 1)

    def noting(self, notes: Iterable[Missed], here: str) -> "Restores":
        """Return the state of the data center `here` with these notes, or this one if it has them."""
        latest = {(one.datacenter, one.bucket): one for one in sorted([*self.missed, *notes])}
        new = {*latest.values()}.difference(self.missed)
        if not new:
            return self
        begun = self.changed([one.bucket for one in new if one.datacenter == here])
        return replace(begun, serial=self.serial + 1, missed=tuple(latest.values()))

    def following(self, senior: "Restores") -> "Restores":
        """Return the state of a data center that joins another one; whatever it waits for, it still does."""
        wanted = replace(senior, unfilled=tuple(sorted({*self.unfilled, *self.begun})))
        return replace(wanted, awaits_all=True, ended=self.ended) if self.awaits_all else wanted

    def joined(self, other: "Restores") -> "Restores":
        """Return the later state. The document of a first start does not make a running data center wait."""
        return self if self._rank >= other._rank else other

    @property
    def fields(self) -> dict[str, Any]:
        """The state as JSON values."""
        return {
            "serial": self.serial,
            "awaits_all": self.awaits_all,
            "begun": [*self.begun],
            "ended": [*self.ended],
            "missed": [[*one] for one in self.missed],
            "unfilled": [*self.unfilled],
        }

    @property
    def _rank(self) -> tuple[int, bool, str]:
        return self.serial, not self.awaits_all, str(self.fields)


NO_RESTORES: Final = Restores()


def restores_from(fields: Any) -> Restores:
    """Parse `Restores.fields`.

    Raises:
        ValueError, TypeError, KeyError: they are something else.
    """
    serial, begun, ended = fields["serial"], fields["begun"], fields["ended"]
    missed, unfilled = fields.get("missed", []), fields.get("unfilled", [])
    parts = serial, fields["awaits_all"], begun, ended, missed, unfilled
    if [type(one) for one in parts] != [int, bool, list, list, list, list]:
        raise ValueError("restores have a serial number, a flag and four lists")
    names = begun + ended + unfilled
    if not 0 <= serial < MAX_EPOCH or not all(is_name(one) for one in names) or len({*names}) > _NAMES_MAX:
        raise ValueError(f"restores name at most {_NAMES_MAX} buckets")
    for note in missed:
        if not (len(note) == 3 and is_name(note[0]) and is_name(note[1]) and type(note[2]) is int):
            raise ValueError("a missed restore has a data center, a bucket and a count")
    notes = tuple([Missed(note[0], note[1], note[2]) for note in missed])
    return Restores(serial, fields["awaits_all"], tuple(begun), tuple(ended), notes, tuple(unfilled))
