"""`OperationLog`: every operation with its dot, its arguments, and the dots that its node held and its client had seen.

Clients do not learn the dots of writes with an unknown outcome, nor what a coordinator had seen. The checkers need both
to compute the value that a reader of given dots must get (`checking.specified`). A node mints a dot in two places, and
reports both (`WriteObserver`): for a client's operation, and when a replica drops older versions (`superseding` checks
whether it may).

An operation counts as having seen all dots that were collected before it.

A dot that a power loss has taken before any other node received it may be used again; the last operation of a dot
counts.
"""

from collections.abc import Callable, Iterator
from typing import Any

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot as NodeDot
from crdtkv.causality.hybrid_clock import HybridTimestamp, from_wall_ms
from crdtkv.checking.specification.operation import SUPERSEDE, Dot, Operation
from crdtkv.crdt.causal import CausalState
from crdtkv.crdt.intents import is_intent
from crdtkv.crdt.lww_field import LwwField
from crdtkv.crdt.map import Map
from crdtkv.ids import DEFAULT_BUCKET, parse_identity
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.writes import MadeOperation
from crdtkv.sim.monitors.collecting import Collecting
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.generations import Key
from crdtkv.sim.world.shown import plain
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows


class OperationLog(Monitor):
    """All operations of one run."""

    def __init__(self, world: WorldView, collecting: Collecting) -> None:
        super().__init__(world)
        self._collecting = collecting
        self._made: dict[bytes, dict[Dot, Operation]] = {}

    def by_key(self) -> dict[tuple[str, str], dict[Dot, Operation]]:
        """Return the operations by the type and name of their key."""
        keys = {parse_identity(identity): made for identity, made in self._made.items()}
        return {(key.type_tag, key.key.decode()): made for key, made in keys.items()}

    def made(self, node: NodeView, key: PlacedKey, operation: MadeOperation) -> None:
        """Add an operation of a client."""
        if parse_identity(key.identity).bucket != DEFAULT_BUCKET:
            return  # the ranks of conditional writes are too many dots to list
        held = _dots_in(operation.stored.context)
        made = Operation(
            (operation.event.dot.actor, operation.event.dot.counter),
            operation.event.timestamp,
            operation.operation,
            tuple(plain(operation.arguments)),
            held if operation.seen is None else _dots_in(operation.seen),
            held,
            operation.now + from_wall_ms(operation.ttl_ms) if operation.ttl_ms else None,
            operation.now,
            not operation.event.keeps_losers,
        )
        self._note(node, key, made)
        if key.type_tag == "map" and "delete" in (made.name, *made.arguments[1:2]):
            delta = operation.stored.delta(
                made.name, operation.arguments, operation.event, operation.seen, now=operation.now
            )
            for part in field_deletes(made, delta.state, plain):
                self._note(node, key, part)
        if "increment" in (made.name, *made.arguments[1:2]):
            # An increment that restarts a reset slot also takes the next dot, which adds nothing.
            delta = operation.stored.delta(made.name, operation.arguments, operation.event, now=operation.now)
            actor, counter = made.dot
            if NodeDot(actor, counter + 1) in delta.context:
                self._note(node, key, made._replace(dot=(actor, counter + 1), arguments=(*made.arguments[:-1], 0)))

    def superseded(
        self, node: NodeView, key: PlacedKey, before: HybridTimestamp, dot: NodeDot, context: CausalContext
    ) -> None:
        """Add the operation that has dropped older versions."""
        if parse_identity(key.identity).bucket != DEFAULT_BUCKET:
            return
        held = _dots_in(context) - {dot}
        self._note(node, key, Operation((dot.actor, dot.counter), before, SUPERSEDE, (), held, held))

    def _note(self, node: NodeView, key: PlacedKey, operation: Operation) -> None:
        gone = self._collecting.dots_gone(node, Key(rows.data_row(key.storage_key), 0))
        operation = operation._replace(seen=operation.seen | gone, held=operation.held | gone)
        self._made.setdefault(key.identity, {})[operation.dot] = operation


def _dots_in(context: CausalContext) -> frozenset[Dot]:
    return frozenset(dot for dot in context.dots() if not is_intent(dot.actor))


def field_deletes(delete: Operation, delta: CausalState, named: Callable[[bytes], Any]) -> Iterator[Operation]:
    """Yield an operation for each `lww` field to which a delete has given a dot; `named` converts their names."""
    for path, field in _lww_fields(delta, [], named):
        for dot in field.versions:
            if dot != delete.dot and dot not in delete.held:
                seen = delete.seen | {delete.dot}
                yield delete._replace(
                    dot=(dot.actor, dot.counter), name="update", arguments=(path, "delete"), seen=seen
                )


def _lww_fields(
    state: CausalState, path: list[Any], named: Callable[[bytes], Any]
) -> Iterator[tuple[list[Any], LwwField]]:
    if isinstance(state, LwwField):
        yield path, state
    elif isinstance(state, Map):
        for (type_tag, name), inner in state.fields.items():
            yield from _lww_fields(inner, [*path, type_tag, named(name)], named)
