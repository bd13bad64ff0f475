"""Planted bugs of value types and of times to live; see `planted_bugs`."""

from typing import Any

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.crdt import counter as counters
from crdtkv.crdt import deltas
from crdtkv.crdt.board import Board, Score
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.causal import Delta
from crdtkv.crdt.deltas import Timed
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.flags import EnableWinsFlag
from crdtkv.crdt.hll import HyperLogLog
from crdtkv.crdt.joined import MaxRegister
from crdtkv.crdt.lww import Winner
from crdtkv.crdt.map import Map
from crdtkv.crdt.register import Register
from crdtkv.crdt.sets import AddWinsSet
from crdtkv.crdt.slots import Slot
from crdtkv.ids import node_of
from crdtkv.node.replica.replica import Replica

from .planting import Bug, replaced
from .traits import needs


@needs("flag")
def disable_takes_what_its_client_had_not_read() -> Any:
    """A disable that is handed a context takes all enables its coordinator holds, instead of those that were read."""
    right = EnableWinsFlag.apply

    def wrong(self: Any, context: Any, operation: str, arguments: list[object], event: Any, seen: Any) -> Delta:
        return right(self, context, operation, arguments, event, None if operation == "disable" else seen)

    return replaced(EnableWinsFlag, "apply", wrong)


@needs("maxreg")
def later_instead_of_greater() -> Any:
    """A `maxreg` keeps what was written last."""
    return replaced(MaxRegister, "_join", classmethod(lambda cls, one, other: other))


@needs("hll")
def sketch_of_the_last_add() -> Any:
    """An add to an `hll` drops all that was counted before."""
    return replaced(HyperLogLog, "_join", classmethod(lambda cls, one, other: other))


@needs("bcounter")
def decrement_without_rights() -> Any:
    """Nobody looks whether the rights suffice."""
    return replaced(BoundedCounter, "_check_rights", lambda self, owner, amount: None)


@needs("bcounter", "data centers")
def rights_of_the_whole_counter() -> Any:
    """Whoever decrements looks at the value, and not at the rights that are its own."""
    return replaced(BoundedCounter, "rights_of", lambda self, actor: self.value)


def field_removed_with_all_that_is_beside_it() -> Any:
    """The removal of a field of a map claims to have seen the whole map: other replicas remove other fields, too."""
    right = Map.apply

    def wrong(self: Map, context: Any, operation: str, arguments: list[object], event: Any, seen: Any) -> Delta:
        delta = right(self, context, operation, arguments, event, seen)
        is_removal = operation == "update" and arguments[1] == "delete"
        return Delta(delta.state, delta.context.merge(context)) if is_removal else delta

    return replaced(Map, "apply", wrong)


@needs("board", "few keys", "many calls")
def set_score_swallows_increments_beside_it() -> Any:
    """A score is the last one that was set; what was added at the same time does not count."""
    right = Score.__dict__["value"].fget

    def wrong(self: Score) -> Any:
        return right(Score(self.sets, {})) if self.sets else right(self)

    return replaced(Score, "value", property(wrong))


@needs("board", "data centers", "many calls")
def board_increment_lost_with_its_slot() -> Any:
    """Of two nodes' increments of one member only one is kept."""
    right = Board.merge

    def wrong(self: Board, mine: CausalContext, other: Board, theirs: CausalContext) -> Board:
        merged = right(self, mine, other, theirs)
        scores = {
            member: Score(score.sets, dict(sorted(score.slots.items())[-1:])) for member, score in merged.scores.items()
        }
        return Board(scores)

    return replaced(Board, "merge", wrong)


def expired_shown_by_one_node() -> Any:
    """The first node of a data center shows what it has stored, whether that is over or not."""
    right = Replica.as_of_now

    def wrong(self: Replica, encoded: bytes | None, storage_key: bytes = b"") -> bytes | None:
        return encoded if node_of(self.actor).endswith("-1") else right(self, encoded, storage_key)

    return replaced(Replica, "as_of_now", wrong)


def expiry_lost_in_a_merge() -> Any:
    """An entry that is merged keeps its own expiries, and takes over none: what was over elsewhere comes back."""
    right = Entry.merge

    def wrong(self: Entry, other: Entry) -> Entry:
        merged = right(self, other)
        return merged if merged is self or merged is other else Entry(merged.state, merged.context, self.expiries)

    return replaced(Entry, "merge", wrong)


@needs("good clocks")
def short_time_to_live_takes_the_longer_with_it() -> Any:
    """What is counted or joined expires when the last write does, whatever it goes on with."""

    def wrong(expiries: Any, expires_at: HybridTimestamp, carried_dots: Any) -> HybridTimestamp | None:
        return expires_at

    return replaced(deltas, "_latest", wrong)


def expires_a_little_early() -> Any:
    """A time to live has a tenth of its length."""
    right: Any = Replica.prepare

    def wrong(self: Replica, *request: Any) -> Any:
        *rest, ttl_ms, before = request if len(request) > 7 else (*request, None)
        return right(self, *rest, ttl_ms // 10 if ttl_ms else 0, before)

    return replaced(Replica, "prepare", wrong)


@needs("counter")
def counters_not_keyed_by_actor() -> Any:
    """All nodes of a data center share one slot."""

    def wrong(slots: dict[str, Slot], dot: Dot, amount: int) -> dict[str, Slot]:
        shared = next((name for name in sorted(slots) if name[:2] == dot.actor[:2]), dot.actor)
        slot = slots.get(shared, Slot(0, 0, 0, 0))
        counter = max(slot.counter + 1, dot.counter) if shared == dot.actor else slot.counter + 1
        return {**slots, shared: slot._replace(counter=counter, total=slot.total + amount)}

    return replaced(counters, "incremented", wrong)


def bytes_in_order_of_arrival() -> Any:
    """The stored bytes depend on the order in which siblings came, so equal replicas look different."""
    merge = Register.merge

    def wrong(self: Register, mine: Any, other: Register, theirs: Any) -> Register:
        merged = merge(self, mine, other, theirs)
        kept = [version for version in (*other.versions, *self.versions) if version in merged.versions]
        return Register(tuple(dict.fromkeys(kept)))

    return replaced(Register, "merge", wrong)


def add_that_takes_the_others_with_it() -> Any:
    """An add claims to have seen everything, and contains only itself: the other elements are lost."""

    def wrong(self: AddWinsSet, context: Any, operation: str, arguments: list[object], event: Any, seen: Any) -> Delta:
        delta = right(self, context, operation, arguments, event, seen)
        return Delta(delta.state, delta.context.merge(context)) if operation == "add" else delta

    right = AddWinsSet.apply
    return replaced(AddWinsSet, "apply", wrong)


@needs("set", "remove")
def remove_that_removes_nothing_elsewhere() -> Any:
    """The delta of a remove lacks the adds that it has seen."""

    def wrong(self: AddWinsSet, context: Any, operation: str, arguments: list[object], event: Any, seen: Any) -> Delta:
        delta = right(self, context, operation, arguments, event, seen)
        return Delta(delta.state, CausalContext(cloud=[event.dot])) if operation == "remove" else delta

    right = AddWinsSet.apply
    return replaced(AddWinsSet, "apply", wrong)


@needs("touch")
def touch_that_counts_as_a_write() -> Any:
    """A touch takes the time of its own, as another put would: the value wins against a delete that came after it."""
    return replaced(Winner, "touched_by", lambda self, event: Winner(event.timestamp, event.dot, self.value))


@needs("set_expiry", "many calls", "no data loss")
def write_that_drops_the_cutoff() -> Any:
    """A write to a live key removes its expiry."""
    return replaced(deltas, "inherited", lambda cutoffs, dot, context: {})


@needs("set_expiry")
def cutoff_that_ends_unseen_writes() -> Any:
    """A cutoff ends all that its key holds, also what a node that had missed it wrote afterwards."""
    right = Timed.merge

    def wrong(self: Timed, other: Timed) -> Timed:
        merged = right(self, other)
        cutoffs = {
            dot: one if one.is_inherited else one._replace(covered=CausalContext(cloud=merged.state.dots()))
            for dot, one in merged.cutoffs.items()
        }
        return Timed(merged.state, merged.context, merged.expiries, cutoffs)

    return replaced(Timed, "merge", wrong)


#: Bug: within how many seeds it must be found.
BUGS_OF_TYPES: dict[Bug, int] = {
    counters_not_keyed_by_actor: 50,
    bytes_in_order_of_arrival: 50,
    add_that_takes_the_others_with_it: 50,
    remove_that_removes_nothing_elsewhere: 50,
    disable_takes_what_its_client_had_not_read: 150,
    later_instead_of_greater: 150,
    sketch_of_the_last_add: 150,
    touch_that_counts_as_a_write: 250,
    decrement_without_rights: 150,
    rights_of_the_whole_counter: 150,
    field_removed_with_all_that_is_beside_it: 150,
    set_score_swallows_increments_beside_it: 150,
    board_increment_lost_with_its_slot: 150,
    expired_shown_by_one_node: 150,
    expiry_lost_in_a_merge: 150,
    short_time_to_live_takes_the_longer_with_it: 150,
    expires_a_little_early: 150,
    write_that_drops_the_cutoff: 250,
    cutoff_that_ends_unseen_writes: 250,
}

CLASSES_OF_TYPES: dict[Bug, str] = {touch_that_counts_as_a_write: "islands"}
