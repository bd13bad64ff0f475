"""`lww`: last writer wins.

The state is one version, the one with the highest (timestamp, dot). A delete is a version without a value. One of two
concurrent writes is lost, by design; it is the same one on all replicas. A write gets a timestamp above everything its
coordinator holds, so with a slow clock a later write of the same data center still wins against the value it replaces.

Inside a map, the value is an `LwwField`.

A touch renews the time to live of the value that its coordinator holds. It keeps the timestamp of that value, so every
later write or delete wins against it, also one that it has not seen: it brings nothing back. Of two touches of one
value the later one wins. A touch that finds no value changes nothing, so it cannot undo a concurrent renewal.

Source: Shapiro et al., "A comprehensive study of CRDTs" (2011), section 3.2.1 (LWW-Register).
"""

from collections.abc import Iterable
from typing import ClassVar, NamedTuple, Self

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import Delta, Event, is_counter
from crdtkv.errors import InvalidRequest
from crdtkv.ids import Actor


class Winner(NamedTuple):
    """The winning write, or its last touch. `value` is CBOR bytes, None for a delete.

    `timestamp` is that of the write. After a touch, `dot` is that of the last touch, `touched` its timestamp, and
    `written` the dot of the write.
    """

    timestamp: HybridTimestamp
    dot: Dot
    value: bytes | None
    touched: HybridTimestamp = 0
    written: Dot | None = None

    @property
    def rank(self) -> tuple[HybridTimestamp, Dot, HybridTimestamp, Dot]:
        """What decides, the highest one wins: the write, then its touch."""
        return self.timestamp, self.written or self.dot, self.touched, self.dot

    def touched_by(self, event: Event) -> "Winner":
        """Return the same write after a touch."""
        return Winner(self.timestamp, event.dot, self.value, event.timestamp, self.written or self.dot)


class LastWriterWins:
    """The winner, or None before the first write."""

    type_tag: ClassVar[str] = "lww"
    operations: ClassVar[frozenset[str]] = frozenset(("put", "delete", "touch"))
    has_partial_deltas: ClassVar[bool] = False
    takes_context: ClassVar[bool] = False
    __slots__ = ("winner",)

    def __init__(self, winner: Winner | None = None) -> None:
        self.winner = winner

    def __repr__(self) -> str:
        if self.winner is None or self.winner.value is None:
            return "lww()"
        return f"lww({self.winner.dot}={self.winner.value.hex()})"

    @property
    def is_blank(self) -> bool:
        """Whether the state keeps nothing, not even traces of removed values."""
        return self.winner is None

    @property
    def is_empty(self) -> bool:
        """Whether the winner is a delete, or there is none."""
        return self.winner is None or self.winner.value is None

    def dots(self) -> Iterable[Dot]:
        """Return the winner's dot."""
        return [self.winner.dot] if self.winner else []

    def newest(self) -> HybridTimestamp:
        """Return the winner's timestamp, or that of its last touch."""
        return max(self.winner.timestamp, self.winner.touched) if self.winner else 0

    @classmethod
    def needs_quorum_read(cls, operation: str, arguments: list[object]) -> bool:
        """Return true for a delete and a touch, so that they are about the latest value."""
        return operation != "put"

    def merge(self, mine: CausalContext, other: Self, theirs: CausalContext) -> Self:
        """Keep the winner of the higher rank; of two copies of one, that from which the expired value was removed."""
        if self.winner is None:
            return other
        if other.winner is None:
            return self
        rank, other_rank = self.winner.rank, other.winner.rank
        return other if other_rank > rank or (other_rank == rank and other.winner.value is None) else self

    def carried_dots(self, operation: str, arguments: list[object], actor: Actor) -> Iterable[Dot]:
        """Return no dots: no operation carries on earlier effects."""
        return ()

    def apply(
        self, context: CausalContext, operation: str, arguments: list[object], event: Event, seen: CausalContext | None
    ) -> Delta:
        """Carry out `put value`, `delete` or `touch`; a touch of what is deleted or has expired leaves it so."""
        if seen is not None:
            raise InvalidRequest("an lww value takes no context: the last writer wins")
        seen_now = context.with_dot(event.dot)
        match operation, arguments:
            case "touch", []:
                if self.winner is None or self.is_empty:
                    return Delta(self, seen_now)
                return Delta(LastWriterWins(self.winner.touched_by(event)), seen_now)
            case "expire", [] if self.winner is not None and self.is_empty:
                # For nodes only: the earliest possible touch, without the value. It wins against nothing else.
                earliest = Event(event.dot, self.winner.touched + 1)
                return Delta(LastWriterWins(self.winner.touched_by(earliest)), seen_now)
            case "put", [bytes() as value]:
                written: bytes | None = value
            case "delete", []:
                written = None
            case _:
                raise InvalidRequest(
                    f"an lww operation must be put(value), delete() or touch(), not {operation!r} with "
                    f"{len(arguments)} arguments"
                )
        return Delta(LastWriterWins(Winner(event.timestamp, event.dot, written)), seen_now)

    def without(self, dots: frozenset[Dot]) -> Self:
        """Return a delete by the winner if its dot is one of these: older versions must not come back."""
        if self.winner is None or self.winner.dot not in dots:
            return self
        return type(self)(self.winner._replace(value=None))

    def without_older(self, timestamp: HybridTimestamp) -> Self | None:
        """Return None: merging already drops older versions."""
        return None

    def to_wire(self) -> list[object]:
        """Return `[]`, or timestamp, dot and value of the winner; after a touch, `touched` and `written` follow."""
        if self.winner is None:
            return []
        timestamp, dot, value, touched, written = self.winner
        return [timestamp, *dot, value, *((touched, *written) if written is not None else ())]

    @classmethod
    def from_wire(cls, wire: object) -> Self:
        """Parse the result of `to_wire`."""
        if wire == []:
            return cls()
        if type(wire) is list and len(wire) in (4, 7):
            timestamp, actor, counter, value, *touch = wire
            is_write = is_counter(timestamp) and type(actor) is str and is_counter(counter)
            if is_write and (value is None or type(value) is bytes):
                written = Winner(timestamp, Dot(actor, counter), value)
                if not touch:
                    return cls(written)
                touched, writer, write = touch
                if is_counter(touched) and type(writer) is str and is_counter(write):
                    return cls(written._replace(touched=touched, written=Dot(writer, write)))
        raise InvalidRequest(
            "an lww is [timestamp, actor, counter, value], and after a touch [touched, actor, counter]"
        )
