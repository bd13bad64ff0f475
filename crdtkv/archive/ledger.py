"""`Ledger`: what an archive has and what it lacks, and where its archiver continues.

Times are Unix milliseconds, as the nodes agree on them.
"""

from typing import Annotated, Any, Literal, NamedTuple

from pydantic import BaseModel, Field

from crdtkv.archive.identity import Identity
from crdtkv.config.model import Name

#: Beyond so many gaps of one kind, the oldest ones are joined.
GAPS_MAX = 1000


class Gap(NamedTuple):
    """A period, and what went wrong in it."""

    from_ms: int
    until_ms: int
    cause: str


class Rollback(NamedTuple):
    """A node that was silent for a period, and came back with an older or an empty disk, or was given up."""

    from_ms: int
    until_ms: int
    datacenter: str
    #: How many nodes each data center had then.
    sizes: dict[str, int]
    had_backlog: bool = False


class Position(NamedTuple):
    """The last message that was read from a stream, and when its server had stored it."""

    number: int
    at_ms: int


class BucketState(NamedTuple):
    """A bucket from `at_ms` on; a dropped one has no `options`. If it `is_held`, the archive gets all its writes."""

    at_ms: int
    generation: int
    options: dict[str, Any] | None
    is_managed: bool
    is_held: bool


class Received(BaseModel):
    """The messages of a subject: all up to `last` but the `missing`. The `overdue` ones should have been there."""

    last: int = 0
    missing: set[int] = set()
    overdue: set[int] = set()


class Source(BaseModel):
    """One node. The archive has its writes before `until_ms`, and those before `replicated_ms` were replicated.

    Both hold except for the losses of the ledger. A node that `is_absent` is known to acknowledge no writes.
    """

    datacenter: str
    until_ms: int
    heard_ms: int
    replicated_ms: int = 0
    #: Whether, at its last report, another data center lacked writes that were older than the resolution.
    has_backlog: bool = False
    #: For how long the archiver has been asking it in vain.
    silent_ms: int = 0
    is_absent: bool = False
    chain: int = 0
    #: The process that reported last, if the node names it, and how many reports it has made.
    runs: dict[str, int] = {}
    #: When the archiver first had a report of that process; 0 if the node names none.
    met_ms: int = 0
    subjects: dict[str, Received] = {}


class Series(BaseModel):
    """The segments that one `run` of an archiver has written within an hour, with messages of a period.

    When it began, the writes of each data center had reached the others up to `replicated_ms`.
    """

    number: int
    run: Annotated[str, Field(pattern="^[0-9a-f]+$")]
    began_ms: int
    first_ms: int
    last_ms: int
    replicated_ms: dict[str, int]
    segments: int = 0
    size: int = 0
    format: Literal[1, 2] = 1

    @property
    def name(self) -> str:
        """A name that no series of any archive shares."""
        return f"{self.number}-{self.run}"


class Ledger(BaseModel):
    """The archive of the buckets that a `datacenter` stores, or of all. `run` is the archiver that may write it."""

    format: Literal[1, 2] = 1
    cluster: Name
    datacenter: Name | None = None
    run: str = ""
    #: When that archiver last wrote it.
    written_ms: int = 0
    #: In format 2: the numbers of the last summary, and of the last object of a series.
    summary: int = 0
    serial: int = 0
    #: The one cluster that it has followed since `identified_ms`. If it `is_inherited` from release 0.5.0, it may have
    #: followed others before.
    identity: Identity = Identity()
    identified_ms: int = 0
    is_inherited: bool = False
    #: The floor when the archiver last looked. The history before it may have been forgotten.
    floor_ms: int = 0
    #: Every write before this time is in the archive, or in one of the losses.
    until_ms: int = 0
    #: The time of the last reports, and of the last ones to which every data center has contributed.
    polled_ms: int = 0
    surveyed_ms: int = 0
    #: Periods of which writes may be missing for good, and periods in which older writes were still unpublished.
    losses: list[Gap] = []
    delays: list[Gap] = []
    rollbacks: list[Rollback] = []
    #: The beginnings of backups that a wrong clock has dated in the future.
    misdated_ms: set[int] = set()
    buckets: dict[Name, list[BucketState]] = {}
    series: list[Series] = []
    sources: dict[str, Source] = {}
    #: By data center: a number that changes when nodes come or go, and the position in its stream.
    memberships: dict[str, int] = {}
    positions: dict[str, Position] = {}

    @property
    def name(self) -> str:
        """The name for people, and on the nodes."""
        return f"{self.cluster}.{self.datacenter}" if self.datacenter else self.cluster

    @property
    def last_ms(self) -> int:
        """The latest time of which the archive knows anything."""
        return max([one.last_ms for one in self.series], default=0)

    @property
    def lost_until_ms(self) -> int:
        """The end of the last loss."""
        return max([gap.until_ms for gap in self.losses], default=0)

    @property
    def replicated_ms(self) -> dict[str, int]:
        """By data center: up to when its writes have reached that of the archive, or else all others."""
        return {
            name: min([one.replicated_ms for one in self.sources.values() if one.datacenter == name], default=0)
            for name in self.memberships
        }

    @property
    def unreplicated(self) -> list[str]:
        """The nodes whose writes from before the last loss a backup of the archive's data center may lack."""
        elsewhere = {node: one for node, one in self.sources.items() if self.datacenter not in (None, one.datacenter)}
        return [node for node, one in elsewhere.items() if one.replicated_ms <= self.lost_until_ms]

    def identify(self, identity: Identity, now_ms: int) -> None:
        """Note the present disks and addresses of its cluster. Without a loss, it cannot have changed clusters."""
        if not self.identity.disks:
            self.is_inherited = bool(self.sources)
            self.identified_ms = self.lost_until_ms if self.is_inherited else now_ms
        self.identity |= identity

    def may_follow(self, identity: Identity, at_ms: int) -> bool:
        """Return whether it may have been the archive of a cluster at a time."""
        return self.identity.matches(identity) or (self.is_inherited and at_ms <= self.identified_ms)

    def receivers_in(self, datacenter: str) -> tuple[str, str]:
        """Return the receivers whose messages are archived from the stream of a data center; "" stands for all."""
        return "", self.datacenter or datacenter

    def buckets_at(self, from_ms: int, at_ms: int) -> dict[str, BucketState]:
        """Return the buckets at a time. One is held only if it has been since `from_ms`, or since its creation."""
        found: dict[str, BucketState] = {}
        for name, history in self.buckets.items():
            if states := [one for one in _since(history, from_ms) if one.at_ms <= at_ms]:
                is_held = all(one.is_held for one in states if one.generation == states[-1].generation)
                found[name] = states[-1]._replace(is_held=is_held)
        return found

    def forget_before(self, floor_ms: int) -> None:
        """Drop what concerns only earlier times; the last series stays."""
        self.losses = [gap for gap in self.losses if gap.until_ms >= floor_ms]
        self.delays = [gap for gap in self.delays if gap.until_ms >= floor_ms]
        self.rollbacks = [one for one in self.rollbacks if one.until_ms >= floor_ms]
        self.buckets = {name: _since(history, floor_ms) for name, history in self.buckets.items()}
        self.series = [one for one in self.series[:-1] if one.last_ms >= floor_ms] + self.series[-1:]


def with_gap(gaps: list[Gap], new: Gap) -> list[Gap]:
    """Return sorted, disjoint gaps with one more; those that overlap keep the cause of the earliest."""
    joined: list[Gap] = []
    for number, gap in enumerate(sorted([*gaps, new], key=lambda one: one.from_ms)):
        if joined and (gap.from_ms <= joined[-1].until_ms or number <= len(gaps) - GAPS_MAX):
            joined[-1] = joined[-1]._replace(until_ms=max(gap.until_ms, joined[-1].until_ms))
        else:
            joined.append(gap)
    return joined


def _since(history: list[BucketState], from_ms: int) -> list[BucketState]:
    """Return the state at a time, and the later ones."""
    return history[max(0, sum(one.at_ms <= from_ms for one in history) - 1) :]
