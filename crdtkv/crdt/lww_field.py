"""`LwwField`: an `lww` value inside a map, in a form whose deletes can be pruned (`traces`).

A *plain* `lww` forgets the versions that lose. Its delete must therefore stay: without it, a replica that receives an
older concurrent put would keep that, while one that had merged the put first has forgotten it. So from cluster version
3, the versions of a field are stored under dots, like the siblings of a register. A write replaces those that it has
seen, and concurrent ones stay. Readers get only the highest, in the plain form.

Older nodes have forgotten the losers of a plain version, so a field that has one stays plain.

A node therefore encodes such a map again for every whole read. Deleting the map takes one dot for each of these fields,
so that they can be pruned separately.
"""

from collections.abc import Iterable
from typing import Final, NamedTuple, Self

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import Delta, Event, is_counter
from crdtkv.crdt.dotted import Dotted, Payload, survivors
from crdtkv.crdt.lww import LastWriterWins, Winner
from crdtkv.errors import InvalidRequest

_NEVER_WRITTEN: Final = LastWriterWins()


class Version(NamedTuple):
    """One write. `value` is None for a delete, and for a put whose expired value was removed."""

    timestamp: HybridTimestamp
    value: bytes | None
    is_delete: bool


class LwwField(LastWriterWins):
    """The plain version, if there is one, and the `versions` under dots; `winner` is the highest of all."""

    def __init__(self, plain: Winner | None = None, versions: Dotted[Version] | None = None) -> None:
        self.plain = plain
        self.versions: Dotted[Version] = versions or {}
        winner = plain
        for dot, version in self.versions.items():
            if winner is None or (version.timestamp, dot) > winner.rank[:2]:
                winner = Winner(version.timestamp, dot, version.value)
        super().__init__(winner)

    @property
    def is_deleted(self) -> bool:
        """Whether the winner is a delete that can be pruned."""
        return self.plain is None and self.winner is not None and self.versions[self.winner.dot].is_delete

    def dots(self) -> Iterable[Dot]:
        """Return the dots of all versions."""
        return [*self.versions] if self.plain is None else [self.plain.dot, *self.versions]

    def valued_dots(self) -> list[Dot]:
        """Return the dots of the versions that hold a value."""
        dots = [dot for dot, version in self.versions.items() if version.value is not None]
        return dots if self.plain is None or self.plain.value is None else [self.plain.dot, *dots]

    def takes_dot(self, event: Event) -> bool:
        """Return whether a write stores its version under a dot, which no other field may then have."""
        return event.keeps_losers and self.plain is None

    def merge(self, mine: CausalContext, other: Self, theirs: CausalContext) -> Self:
        """Join both forms; of two copies of a version, keep that from which the expired value was removed."""
        plain = LastWriterWins(self.plain).merge(mine, LastWriterWins(other.plain), theirs).winner
        versions = survivors(self.versions, mine, other.versions, theirs)
        for dot, version in other.versions.items():
            if version.value is None and dot in versions:
                versions[dot] = version
        return type(self)(plain, versions)

    def apply(
        self, context: CausalContext, operation: str, arguments: list[object], event: Event, seen: CausalContext | None
    ) -> Delta:
        """Carry out `put value` or `delete`; `context` holds the versions that it replaces."""
        delta = _NEVER_WRITTEN.apply(context, operation, arguments, event, seen)
        assert isinstance(delta.state, LastWriterWins)
        written = delta.state.winner
        if written is None or not self.takes_dot(event):
            return Delta(LwwField(written), delta.context)
        version = Version(written.timestamp, written.value, written.value is None)
        return Delta(LwwField(None, {written.dot: version}), delta.context)

    def without(self, dots: frozenset[Dot]) -> Self:
        """Return the field without the values of these dots. The versions stay: older ones must not come back."""
        if dots.isdisjoint(self.valued_dots()):
            return self
        versions = {dot: one._replace(value=None) if dot in dots else one for dot, one in self.versions.items()}
        return type(self)(LastWriterWins(self.plain).without(dots).winner, versions)

    def to_wire(self) -> list[object]:
        """Return the plain form, or `[plain, versions]` if there are versions."""
        plain = LastWriterWins(self.plain).to_wire()
        return [plain, _VERSIONS.group_to_wire(self.versions)] if self.versions else plain

    @classmethod
    def from_wire(cls, wire: object) -> Self:
        """Parse the result of `to_wire`."""
        if type(wire) is not list or len(wire) != 2:
            return cls(LastWriterWins.from_wire(wire).winner)
        plain, versions = LastWriterWins.from_wire(wire[0]).winner, _VERSIONS.group_from_wire(wire[1])
        if not versions or (plain is not None and plain.dot in versions):
            raise InvalidRequest("an lww field is [plain, versions], with one version or more, under other dots")
        return cls(plain, versions)


def _version_to_wire(version: Version) -> list[object]:
    return [version.timestamp, 0 if version.value is None and not version.is_delete else version.value]


def _version_from_wire(parts: list[object]) -> Version:
    timestamp, value = parts
    if type(timestamp) is int and is_counter(timestamp):
        if type(value) is bytes:
            return Version(timestamp, value, False)
        if value is None or (type(value) is int and value == 0):
            return Version(timestamp, None, value is None)
    raise InvalidRequest("a version of an lww field is a timestamp and a value")


#: `[actor, counter, timestamp, value, actor, …]`; the value is null for a delete, and 0 if it was removed.
_VERSIONS: Final = Payload[Version](2, _version_to_wire, _version_from_wire)
