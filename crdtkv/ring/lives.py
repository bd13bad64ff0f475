"""`Life`: the identity of a data center and of its cluster, and how far it has come in joining that cluster.

A life begins with a first topology document, and lasts while NATS or any node keeps that document. Its state only
advances (`ring.joining`), so two copies have a join, and a document that was set back undoes nothing. A document from
before cluster version 5 has the life `ORIGINAL`.
"""

from collections.abc import Iterable
from dataclasses import dataclass, replace
from typing import Any, Final, NamedTuple

ASKING: Final = "asking"
PROVISIONAL: Final = "provisional"
MEMBER: Final = "member"
_STATES: Final = (ASKING, PROVISIONAL, MEMBER)
_TIME_MAX_MS: Final = (1 << 48) - 1


class Met(NamedTuple):
    """The first sight of another data center. Its changes of this one's name up to epoch `since` concern earlier lives.

    A cofounder began the cluster together with this data center, so neither has to be filled by the other.
    """

    datacenter: str
    life: str
    since: int
    is_cofounder: bool


class Kept(NamedTuple):
    """A bucket whose entries from before the join outlast its earlier drops and moves (`purges.purge_mark`)."""

    bucket: str
    generation: int
    emptied: int


@dataclass(frozen=True, slots=True)
class Life:
    """One life. Identities sort by age; `cluster` is that of the oldest data center that the cluster has had.

    `listed` are the other data centers in the configuration of the first start. The `joining` nodes have yet to get the
    bucket catalog from a data center that knows this one.
    """

    id: str
    cluster: str
    state: str
    listed: tuple[str, ...] = ()
    met: tuple[Met, ...] = ()
    joining: tuple[str, ...] = ()
    kept: tuple[Kept, ...] = ()

    def meeting(self, datacenter: str) -> Met | None:
        """Return the first sight of a data center, None if there was none."""
        for one in self.met:
            if one.datacenter == datacenter:
                return one
        return None

    def joined(self, other: "Life") -> "Life":
        """Return the least life that includes both.

        Of two different ones the older remains: an empty node that finds NATS empty too begins a life, although its
        neighbors may still have their disks.
        """
        if self.id != other.id:
            return self if self.id < other.id else other
        by_name = {one.datacenter: one for one in sorted([*self.met, *other.met])}
        met = tuple(by_name.values())
        if self.state != other.state:
            return replace(self if _STATES.index(self.state) > _STATES.index(other.state) else other, met=met)
        return replace(
            self,
            cluster=min(self.cluster, other.cluster),
            met=met,
            joining=tuple([name for name in self.joining if name in other.joining]),
            kept=max(self.kept, other.kept),
        )


ORIGINAL: Final = Life("0", "0", MEMBER)


def new_life(wall_ms: int, random_bits: int, others: Iterable[str]) -> Life:
    """Return a life that begins now, from 32 random bits and the other data centers of the configuration."""
    identity = f"{min(max(wall_ms, 0), _TIME_MAX_MS):012x}{random_bits:08x}"
    listed = tuple(sorted(others))
    return Life(identity, identity, ASKING if listed else MEMBER, listed)


def life_from(fields: Any) -> Life:
    """Parse the JSON fields of a life.

    Raises:
        ValueError, TypeError, KeyError: they describe none.
    """
    names = [fields["id"], fields["cluster"], *fields["listed"], *fields["joining"]]
    if fields["state"] not in _STATES or not all(type(name) is str and name and name.isascii() for name in names):
        raise ValueError("a life has two identities, a state, and lists of names")
    met = [Met(*row) for row in _rows(fields["met"], [str, str, int, bool])]
    kept = [Kept(*row) for row in _rows(fields["kept"], [str, int, int])]
    return Life(
        id=fields["id"],
        cluster=fields["cluster"],
        state=fields["state"],
        listed=tuple(fields["listed"]),
        met=tuple(sorted(met)),
        joining=tuple(fields["joining"]),
        kept=tuple(kept),
    )


def _rows(rows: Any, types: list[type]) -> Any:
    for row in rows:
        if [type(item) for item in row] != types:
            raise ValueError("a life has a malformed row")
    return rows
