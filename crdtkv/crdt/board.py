"""`board`: a sorted set. Members have scores that are set or incremented; a reader sees them by rank or by score.

A member's score is the last score that was set, plus all increments that no later set or remove has seen. So increments
from all nodes add up; of concurrent sets the one with the highest timestamp counts; an increment that is concurrent
with a set is added to it; and a member that is removed at one node and scored concurrently at another stays, with
exactly the concurrent scores. Scores that were set are stored under dots, increments in `slots`, which stay, invisible,
when a member is removed, until they are pruned (`traces`).

Members of equal score are ordered by their encoding. A delta holds the members of the call.
"""

from collections.abc import Iterable, Mapping
from typing import Any, ClassVar, Final, NamedTuple, Self

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt.causal import Delta, Event, is_counter
from crdtkv.crdt.dotted import Payload, dots_for, elements_from_wire, elements_of, superseding, survivors
from crdtkv.crdt.number import Number, checked_number
from crdtkv.crdt.parts import Parts
from crdtkv.crdt.ranking import Ranking, Scored, is_bound
from crdtkv.crdt.slots import (
    Slots,
    incremented,
    is_reset,
    merged,
    reset,
    shown_dots,
    slot_dots,
    slots_from_wire,
    slots_to_wire,
    total_of,
)
from crdtkv.errors import InvalidRequest
from crdtkv.ids import Actor


class SetScore(NamedTuple):
    """A score that was set. The highest (timestamp, dot) wins."""

    timestamp: HybridTimestamp
    score: Number


class Score(NamedTuple):
    """One member: the sets that nothing has superseded, and the increments."""

    sets: Mapping[Dot, SetScore]
    slots: Slots

    @property
    def is_shown(self) -> bool:
        """Whether a reader sees the member."""
        return bool(self.sets) or not is_reset(self.slots)

    @property
    def value(self) -> Number:
        """The score."""
        base: Number = 0
        if self.sets:
            base = max((one.timestamp, dot, one.score) for dot, one in self.sets.items())[2]
        return base + total_of(self.slots)

    def dots(self) -> list[Dot]:
        """Return all dots of the member."""
        return [*self.sets, *slot_dots(self.slots)]

    def less(self, dots: frozenset[Dot]) -> "Score":
        """Return the member without the writes of these dots."""
        sets = {dot: one for dot, one in self.sets.items() if dot not in dots}
        return Score(sets, reset(self.slots, dots))


_NO_SCORE = Score({}, {})
#: How many of the best members are kept in order for a board that has no ranking.
LEADERS = 32


class Board(Parts[bytes, Score]):
    """The members by their encoding."""

    type_tag: ClassVar[str] = "board"
    operations: ClassVar[frozenset[str]] = frozenset(("set", "increment", "remove", "delete"))
    has_partial_deltas: ClassVar[bool] = True
    takes_context: ClassVar[bool] = False
    __slots__ = ("_leaders", "_rankings")

    def __init__(self, parts: Mapping[bytes, Score] | None = None) -> None:
        super().__init__(parts)
        #: The rankings that were asked for, by `by_text`.
        self._rankings: dict[bool, Ranking] = {}
        self._leaders: Ranking | None = None

    @property
    def scores(self) -> Mapping[bytes, Score]:
        """The scores by member."""
        return self.parts

    def __repr__(self) -> str:
        return f"board({', '.join(f'{member.hex()}={score}' for member, score in self.ranking())})"

    def ranking(self) -> list[tuple[bytes, Number]]:
        """Return members and scores, the highest score first; of equals the smaller encoding."""
        return _highest_first(_shown(self.scores.items()))

    def ranked(self, by_text: bool) -> Ranking:
        """Return the visible members in one of the two orders."""
        if by_text not in self._rankings:
            self.passes += 1
            self._rankings[by_text] = Ranking(by_text).changed((), _shown(self.scores.items()))
        return self._rankings[by_text]

    def leading(self, count: int) -> Ranking:
        """Return the beginning of the native ranking: `count` members or more, if the board has so many."""
        chunked = self.chunked
        if count > LEADERS // 2 or False in self._rankings or chunked is None:
            return self.ranked(False)
        if self._leaders is None or len(self._leaders) < count:
            self.passes += 1
            shown: list[Scored] = []
            for chunk in chunked.chunks:
                scores = chunk.passing_states()  # before `keys` opens the chunk
                shown += _shown(zip(chunk.keys, scores, strict=True))
            self._count = len(shown)
            self._leaders = Ranking(False).changed((), _highest_first(shown)[:LEADERS])
        return self._leaders if len(self._leaders) >= count else self.ranked(False)

    def rankings_bytes(self, is_packed: bool) -> int:
        """Estimate the memory of the packed chunks of all rankings, or of the open ones."""
        return sum([one.memory_bytes(is_packed) for one in [self._leaders, *self._rankings.values()] if one])

    def share_results(self, equal: Any, only_small: bool) -> None:
        """See `Parts.share_results`."""
        super().share_results(equal, only_small)
        native = self._rankings.get(False)
        leaders = self._leaders if native is None else Ranking(False).changed((), native.between(0, LEADERS))
        equal._leaders = leaders.packed() if leaders else None
        if not only_small:
            equal._rankings = {order: ranking.packed() for order, ranking in self._rankings.items()}

    def score_of(self, member: bytes) -> Number | None:
        """Return the score of a member, None if a reader does not see it."""
        score = self.scores.get(member)
        return score.value if score is not None and score.is_shown else None

    def dots(self) -> Iterable[Dot]:
        """Return the dots of all members."""
        return [dot for score in self.scores.values() for dot in score.dots()]

    def newest(self) -> HybridTimestamp:
        """Return the highest timestamp of a set."""
        return self._newest()

    @classmethod
    def needs_quorum_read(cls, operation: str, arguments: list[object]) -> bool:
        """Return true for all operations but an increment."""
        return operation != "increment"

    def merge(self, mine: CausalContext, other: Self, theirs: CausalContext) -> Self:
        """Join member by member."""

        def join(_: bytes, mine_here: Score | None, theirs_here: Score | None) -> Score | None:
            one, another = mine_here or _NO_SCORE, theirs_here or _NO_SCORE
            slots = merged(one.slots, mine, another.slots, theirs)
            score = Score(survivors(one.sets, mine, another.sets, theirs), slots)
            return None if score == _NO_SCORE else score

        return self._joined(mine, other, theirs, join)

    def carried_dots(self, operation: str, arguments: list[object], actor: Actor) -> Iterable[Dot]:
        """Return the dots of the actor's earlier increments of the members, which the new increments carry on."""
        members = elements_of(arguments[::2], operation) if operation == "increment" else []
        return [dot for member in members for dot in shown_dots(self.scores.get(member, _NO_SCORE).slots, actor)]

    def apply(
        self, context: CausalContext, operation: str, arguments: list[object], event: Event, seen: CausalContext | None
    ) -> Delta:
        """Carry out `set member score…`, `increment member amount…`, `remove member…`, `remove section`, `delete`."""
        if seen is not None:
            raise InvalidRequest("a board's operations take no context")
        match operation, arguments:
            case "set", [bytes(), _, *_] if len(arguments) % 2 == 0:
                return self._set(arguments, event)
            case "increment", [bytes(), _, *_] if len(arguments) % 2 == 0:
                return self._incremented(arguments, event.dot)
            case "remove", [bytes(), *_]:
                return self._replaced({one: {} for one in elements_of(arguments, operation)}, [event.dot])
            case "remove", [list() as section]:
                return self._replaced({one: {} for one in self._members_in(section)}, [event.dot])
            case "delete", []:
                scores = {member: Score({}, reset(score.slots)) for member, score in self.scores.items() if score.slots}
                return Delta(Board(scores), context.with_dot(event.dot))
        raise InvalidRequest(
            "a board operation must be set(member, score, …), increment(member, amount), remove(member…) or delete(), "
            f"not {operation!r} with {len(arguments)} arguments"
        )

    def _dots_in(self, part: Score) -> Iterable[Dot]:
        return part.dots()

    def _less(self, part: Score, dots: frozenset[Dot]) -> Score | None:
        left = part.less(dots)
        return None if left == _NO_SCORE else left

    def _part_to_wire(self, key: bytes, part: Score) -> tuple[object, ...]:
        """Return `member, [sets, slots]`."""
        return key, [_SETS.group_to_wire(part.sets), slots_to_wire(part.slots)]

    @classmethod
    def from_wire(cls, wire: object) -> Self:
        """Parse `[member, [sets, slots], member, …]`."""
        scores: dict[bytes, Score] = {}
        for member, parts in elements_from_wire(wire):
            if type(parts) is not list or len(parts) != 2:
                raise InvalidRequest("a member has [sets, slots]")
            score = Score(_SETS.group_from_wire(parts[0]), slots_from_wire(parts[1], (int, float)))
            if score == _NO_SCORE:
                raise InvalidRequest("a member has sets or slots")
            scores[member] = score
        return cls(scores)

    def _set(self, arguments: list[object], event: Event) -> Delta:
        """Set scores, each under a dot of its own. The last score of a repeated member counts."""
        dots = dots_for(elements_of(arguments[::2], "set"), event)
        scores = dict(zip(arguments[::2], map(checked_number, arguments[1::2]), strict=True))
        sets = {member: {dot: SetScore(event.timestamp, scores[member])} for member, dot in dots.items()}
        return self._replaced(sets, [*dots.values()])

    def _incremented(self, arguments: list[Any], dot: Dot) -> Delta:
        """Add to scores, one after the other."""
        slots = {one: self.scores.get(one, _NO_SCORE).slots for one in elements_of(arguments[::2], "increment")}
        dots = [held for one in slots.values() for held in slot_dots(one)]
        for at in range(0, len(arguments), 2):
            member = arguments[at]
            slots[member] = incremented(slots[member], dot, checked_number(arguments[at + 1]))
            last = slots[member][dot.actor].counter
            dots += [dot, Dot(dot.actor, last)]
            dot = Dot(dot.actor, last + 1)
        return Delta(Board({member: Score({}, one) for member, one in slots.items()}), CausalContext(cloud=dots))

    def _members_in(self, section: list[Any]) -> list[bytes]:
        """Return the members of `[low, high, start, stop]`: a slice of those with such scores, the lowest first."""
        has_bounds = len(section) == 4 and all(is_bound(one) for one in section[:2])
        if not has_bounds or not all(one is None or type(one) is int for one in section[2:]):
            raise InvalidRequest("a section of a board must be [low, high, start, stop]")
        ranking = self.ranked(True)
        first, end = ranking.span(section[0], section[1])
        start, stop, _ = slice(section[2], section[3]).indices(end - first)
        return [member for member, _ in ranking.between(first + start, first + stop)]

    def _replaced(self, sets: dict[bytes, dict[Dot, SetScore]], new: list[Dot]) -> Delta:
        """Return the delta that replaces all that these members hold; a member without a set is removed."""
        scores: dict[bytes, Score] = {}
        held: list[Dot] = []
        for member, written in sets.items():
            before = self.scores.get(member, _NO_SCORE)
            held += before.dots()
            if written or before.slots:
                scores[member] = Score(written, reset(before.slots))
        return Delta(Board(scores), superseding(held, None, new))

    def _hand_down(self, result: Any, changes: Mapping[bytes, Score | None]) -> None:
        super()._hand_down(result, changes)
        leaders = self._leaders
        if self._rankings or leaders:
            removed = _shown([(member, self.scores.get(member)) for member in changes])
            added = _shown(changes.items())
            result._rankings = {order: ranking.changed(removed, added) for order, ranking in self._rankings.items()}
            if leaders:
                # A member behind the last leader may also be behind others that are no leaders.
                leaders = leaders.changed(removed, [one for one in added if leaders.rank(one) < len(leaders)])
                result._leaders = leaders.changed(leaders.between(LEADERS, len(leaders)), ())

    def _is_shown(self, part: Score) -> bool:
        return part.is_shown

    def _newest_in(self, part: Score) -> HybridTimestamp:
        return max((one.timestamp for one in part.sets.values()), default=0)


def _shown(scores: Iterable[tuple[bytes, Score | None]]) -> list[Scored]:
    return [(member, score.value) for member, score in scores if score is not None and score.is_shown]


def _highest_first(shown: list[Scored]) -> list[Scored]:
    return sorted(shown, key=lambda pair: (-pair[1], pair[0]))


def _set_from_wire(parts: list[object]) -> SetScore:
    timestamp, score = parts
    if type(timestamp) is not int or not is_counter(timestamp):
        raise InvalidRequest("a score was set at a timestamp")
    return SetScore(timestamp, checked_number(score))


_SETS: Final = Payload[SetScore](2, list, _set_from_wire)
