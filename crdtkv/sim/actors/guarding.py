"""`Guarding`: the guarded writes (`crdt.guards`) of one simulated client, and the checks of their outcomes.

A guard says that the key is as the client last read it, or that it has a value without an expiry. What the coordinator
held when it made a write is known (`monitors.operation_log`), so the specification tells whether that was true.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

from crdtkv.checking.history import Dot, Operation
from crdtkv.checking.specification.operation import Operation as Made
from crdtkv.checking.specification.types import SPECIFICATIONS
from crdtkv.checking.verdict import AllMade
from crdtkv.checking.violation import Violation
from crdtkv.client.core.guarded import GuardedWrite
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import ANSWER, EXISTS, EXPIRY, PLAIN, STATE, guard_of
from crdtkv.crdt.queries import Query
from crdtkv.crdt.registry import REPEATABLE
from crdtkv.errors import GuardFailed
from crdtkv.sim.world.shown import plain, values_of
from crdtkv.sim.world.sim_world import SimWorld

#: A time before which every time to live of a run ends.
_MUCH_LATER = 2**63 - 2


class _Guarded(NamedTuple):
    """A write, the probe of its guard, and the values that its client had read."""

    write: GuardedWrite
    operation: Operation
    probe: str
    values: list[Any]


class Guarding:
    """The guarded writes of one client."""

    def __init__(self, world: SimWorld) -> None:
        self._world = world
        self._guarded: list[_Guarded] = []

    def begun(self, write: GuardedWrite, operation: Operation, probe: str, read: Entry | None) -> None:
        """Note a write whose guard is `guard_for(probe, read)`."""
        self._guarded.append(_Guarded(write, operation, probe, [] if read is None else plain(values_of(read.state))))

    def may_be_applied(self, operation: Operation) -> bool:
        """Return whether a failed guard proves nothing: the retry of the write need not have found its first try."""
        return self._world.plan.loses_data or operation.kind in REPEATABLE.get(operation.type, ())

    def violations(
        self, history: Sequence[Operation], made: AllMade, dots_of: Callable[[bytes], set[Dot]]
    ) -> Iterator[Violation]:
        """Check the outcomes, unless a disk has lost data; `dots_of` returns the durable dots of an operation id."""
        for write, operation, probe, values in () if self._world.plan.loses_data else self._guarded:
            if isinstance(write.error, GuardFailed):
                self._world.count("guards_failed")
                if operation.outcome == "fail" and dots_of(write.operation_id):
                    yield Violation("guard", f"its guard has failed, but it is applied: {operation}")
            elif operation.dot is not None:
                self._world.count("guards_held")
                operations = made[operation.type, operation.key]
                one = operations[operation.dot]
                if not _holds(probe, values, operation.type, operations, one):
                    yield Violation("guard", f"made although its guard ({probe} of {values}) is false: {operation}")
                for earlier in () if probe == PLAIN else history:  # that guard reads no quorum
                    if _must_see(operation, earlier) and earlier.dot not in one.held:
                        yield Violation("guard", f"the guard of {operation} misses {earlier}")


def guard_for(probe: str, read: Entry | None) -> list[Any]:
    """Return the guard of a write that relies on a read; `ANSWER` asks for the size of a collection."""
    state = None if read is None or read.state.is_empty else read.state
    if probe == ANSWER:
        return guard_of(probe, Query((), "size", ()), 0 if state is None else len(values_of(state)))
    found = {EXISTS: state is not None, PLAIN: state is not None, STATE: state, EXPIRY: [None, None]}
    return guard_of(probe, None, found[probe])


def _holds(probe: str, read: list[Any], type_tag: str, operations: Mapping[Dot, Made], made: Made) -> bool:
    held = SPECIFICATIONS[type_tag].shown(operations, made.held, made.moment)
    if probe == EXPIRY:
        return bool(held and SPECIFICATIONS[type_tag].shown(operations, made.held, _MUCH_LATER))
    if probe == ANSWER:
        return len(held) == len(read)
    return bool(held) == bool(read) if probe in (EXISTS, PLAIN) else held == read


def _must_see(guarded: Operation, earlier: Operation) -> bool:
    """Return whether a write was acknowledged before a guarded one began, by replicas that overlap with its read."""
    return (
        earlier.dot is not None
        and (earlier.type, earlier.key, earlier.datacenter) == (guarded.type, guarded.key, guarded.datacenter)
        and earlier.is_before(guarded)
        and earlier.writes + guarded.reads > guarded.replicas
    )
