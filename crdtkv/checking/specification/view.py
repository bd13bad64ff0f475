"""`Everything`: all operations on a value. `View`: the operations that were seen, at one hybrid time.

An expired value is invisible from then on, but the values it had superseded stay superseded. And an operation *clears*
expired values: its coordinator removes them, and its delta removes them on other replicas, whose clocks may be behind.
"""

from collections.abc import Callable, Hashable, Iterable, Mapping
from typing import Any, NamedTuple, TypeVar

from crdtkv.checking.specification.cutoffs import Cutoffs
from crdtkv.checking.specification.operation import CLEAR, COVER, PRUNE, SET_EXPIRY, VOID, Dot, Dots, Operation

T = TypeVar("T")
Field = tuple[str, Any]


class Everything:
    """All operations on one value by dot: a key, or a field of one.

    `clearing` are the operations that clear expired values, anywhere in the key. None means all operations on the
    value. `cutoffs` are those of the key, if it ever had one; `upkeep` are its prunes, voids and clears.
    """

    def __init__(
        self,
        operations: Mapping[Dot, Operation],
        clearing: Iterable[Operation] | None = None,
        cutoffs: Cutoffs | None = None,
        upkeep: Iterable[Operation] = (),
    ) -> None:
        self.upkeep = tuple(upkeep)
        self.operations = operations
        self.cutoffs = cutoffs
        self.is_timed = cutoffs is not None or any(one.expires_at is not None for one in operations.values())
        self.clearing = tuple(operations.values() if clearing is None else clearing) if self.is_timed else ()
        self._memo: dict[Hashable, Any] = {}

    def once(self, what: Hashable, work_out: Callable[[], T]) -> T:
        """Return the cached result for `what`; compute it first if there is none."""
        if what not in self._memo:
            self._memo[what] = work_out()
        found: T = self._memo[what]
        return found

    def on_field(self, field: Field, specification: "Specification") -> "Everything":
        """Return the operations on a field of this map.

        A delete is one if it had seen an operation on the field. A field whose type takes no context is deleted whole:
        only if its client had read everything in it that its coordinator held.
        """
        return self.once(("field", field), lambda: self._of(self._field_operations(field, specification)))

    def _of(self, operations: Mapping[Dot, Operation]) -> "Everything":
        return Everything(operations, self.clearing, self.cutoffs, self.upkeep)

    def _field_operations(self, field: Field, specification: "Specification") -> Mapping[Dot, Operation]:
        found: dict[Dot, Operation] = {}
        for one in self.operations.values():
            if one.name == "update" and tuple(one.arguments[0][:2]) == field:
                path, name, *arguments = one.arguments
                deeper = path[2:]
                call = ("update", (deeper, name, *arguments)) if deeper else (name, tuple(arguments))
                found[one.dot] = one._replace(name=call[0], arguments=call[1])
        deletes = [one for one in self.operations.values() if one.name == "delete" and not one.seen.isdisjoint(found)]
        for delete in sorted(deletes, key=lambda one: one.age):
            before = View(self._of(found), delete.held, delete.moment)
            if specification.is_left_alone(before):
                continue
            if delete.seen.issuperset(dot for dot in specification.deleted_whole(before) if not before.prunes(dot)):
                found = {**found, delete.dot: delete}
        return found


class View(NamedTuple):
    """The operations of which these dots were seen, at this hybrid time."""

    everything: Everything
    dots: Dots
    now: int = 0

    @property
    def operations(self) -> list[Operation]:
        """The operations seen."""
        known = self.everything.operations
        return [known[dot] for dot in self.dots if dot in known]

    def named(self, *names: str) -> list[Operation]:
        """Return the operations of these names."""
        return [one for one in self.operations if one.name in names]

    def on_field(self, field: Field, specification: "Specification") -> "View":
        """Return the same view of a field of this map, which has this specification."""
        return self._replace(everything=self.everything.on_field(field, specification))

    def before(self, one: Operation) -> "View":
        """Return what the coordinator of an operation had seen."""
        return View(self.everything, one.held, one.moment)

    @property
    def restarts(self) -> list[Operation]:
        """The operations seen that found the whole key expired; they clear expired values of every type."""
        cutoffs = self.everything.cutoffs
        clears = [one for one in self.everything.upkeep if one.name == CLEAR and one.dot in self.dots]
        return clears if cutoffs is None else clears + cutoffs.restarts(self.dots)

    def prunes(self, dot: Dot) -> list[Operation]:
        """Return the operations seen that have pruned a dot."""
        return [one for one in self.frees(dot) if one.name == PRUNE]

    def frees(self, dot: Dot) -> list[Operation]:
        """Return the operations seen that have pruned or voided a dot."""
        return [one for one in self.everything.upkeep if one.name != CLEAR and one.dot in self.dots and dot in one.seen]

    def own_expiry(self, one: Operation, expires_at: int | None) -> int | None:
        """Return the expiry that a write was given, None if the expiry of the key has replaced it."""
        cutoffs = self.everything.cutoffs
        return expires_at if cutoffs is None else cutoffs.own_expiry(one, expires_at, self.dots)

    def has_expired(self, one: Operation, expires_at: int | None) -> bool:
        """Return whether the value of an operation has expired by now, by itself or with its key."""
        own, cutoffs = self.own_expiry(one, expires_at), self.everything.cutoffs
        if own is not None and own <= self.now:
            return True
        return cutoffs is not None and cutoffs.has_ended(one, self.dots, self.now)

    def is_over(self, one: Operation, expires_at: int | None, is_cleared_by_writes: bool = True) -> bool:
        """Return whether the value of an operation has expired, or was cleared because it had, or was pruned."""
        if self.frees(one.dot):
            return True
        clearing = self.everything.clearing if is_cleared_by_writes and expires_at is not None else ()
        return self.has_expired(one, expires_at) or any(
            one.dot in other.held and other.dot in self.dots and self.before(other).has_expired(one, expires_at)
            for other in (*clearing, *self.restarts)
        )


class Specification:
    """Defines what a view of a type shows: a list of the values that a reader sees, empty if there are none."""

    #: Whether the type's deltas are complete states, so that they clear no expired values beyond those.
    tells_all = False
    #: Whether the type has members or fields, whose times to live are not the expiry of the key.
    is_collection = False
    #: Whether a write replaces the whole value, and with it the expiry of the key.
    is_replaced_whole = False

    def values(self, view: View) -> list[Any]:
        """Return what a reader sees."""
        raise NotImplementedError

    def deleted_whole(self, view: View) -> Dots:
        """Return the operations that a delete with a context must have read to delete this field of a map.

        None for a type that takes a context, whose delete removes what was read.
        """
        return frozenset()

    def is_left_alone(self, view: View) -> bool:
        """Return whether the delete of a map does nothing to this field, even to concurrent writes."""
        return False

    def shown(self, operations: Mapping[Dot, Operation], dots: Dots | None = None, now: int = 0) -> list[Any]:
        """Return what a reader of a key sees that has seen these of its operations, or all of them."""
        return self.values(View(self.everything(operations), frozenset(operations) if dots is None else dots, now))

    def everything(self, operations: Mapping[Dot, Operation]) -> Everything:
        """Return the operations on a key of this type."""
        on_entry = (SET_EXPIRY, COVER, PRUNE, VOID, CLEAR)
        on_value = {dot: one for dot, one in operations.items() if one.name not in on_entry}
        upkeep = [one for one in operations.values() if one.name in (PRUNE, VOID, CLEAR)]

        def shows(dots: Dots, now: int) -> bool:
            return bool(self.values(View(everything, dots, now)))

        cutoffs = None
        if any(one.name in (SET_EXPIRY, COVER) for one in operations.values()):
            cutoffs = Cutoffs(operations, shows, self.is_collection, self.is_replaced_whole)
        everything = Everything(on_value, () if self.tells_all else None, cutoffs, upkeep)
        if cutoffs is not None:
            cutoffs.work_out()
        return everything


def undone(one: Operation, operations: Iterable[Operation]) -> bool:
    """Return whether any of these operations had seen this one."""
    return any(one.dot in other.seen for other in operations)
