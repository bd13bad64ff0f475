"""`GuardedCommit`: sends the writes of an undo only while what they replace is as it was read.

So a second run at the same time adds nothing twice, and a later write of an application is not replaced unseen. A guard
covers only the members or fields of its write, so that the others may be busy. Sets need none: an add can be repeated,
and a remove has a context.

A value that applications write conditionally gets a conditional write, which puts it into their order.
"""

from typing import Any

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.client.arguments import ttl_ms
from crdtkv.client.core.conditional import Condition, ConditionalWrite
from crdtkv.client.core.modifying import Modify
from crdtkv.client.entry import ValueEntry
from crdtkv.client.value_ref import ValueRef
from crdtkv.crdt.causal import Event
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import REPLACED_WHOLE
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.guards import ANSWER, STATE, guard_of
from crdtkv.crdt.map import ANY_TYPE
from crdtkv.crdt.queries import Query, answer
from crdtkv.errors import GuardFailed
from crdtkv.ids import Actor
from crdtkv.transfer import cluster_time
from crdtkv.transfer.record_commit import Commit, Write, ttl_s_of
from crdtkv.wire.conditional_messages import writes_in

_SETS = ("set", "rwset", "gset")


class GuardedCommit(Commit):
    """`send` raises `GuardFailed` if the key has changed, unless it `insists`. `decider` makes conditional writes."""

    def __init__(
        self, ref: ValueRef, present: ValueEntry[Any], writes: list[Write], decider: Actor | None, insists: bool
    ) -> None:
        super().__init__(ref, present, writes)
        self._decider = decider
        self._insists = insists

    def all_dots(self) -> list[Dot]:
        """Return the dots of the acknowledged writes. One may take several, of which the node names only the first."""
        if self._ref.type_tag in REPLACED_WHOLE or self._ref.type_tag == "bcounter":
            return self.dots
        entry, now, found = self._read_entry(), from_wall_ms(int(1000 * cluster_time.now_s())), list[Dot]()
        for write, dot in self._sent:
            operation, *arguments = write.step
            seen = self._present.context.seen if write.is_causal else None
            entry = entry.merge(entry.delta(operation, arguments, Event(dot, now), seen, None))
            found += [Dot(dot.actor, number) for number in range(dot.counter, entry.context.highest(dot.actor) + 1)]
        return found

    def _guard_for(self, writes: list[Write]) -> list[Any] | None:
        changes = [write for write in writes if write.operation != SET_EXPIRY]
        if self._insists or not self._view.features.guards or self._ref.type_tag in _SETS:
            return super()._guard_for(writes)
        path = changes[0].path
        if members := [member for write in changes for member in self._scored(write)]:
            query = Query(path, "scores", tuple(members))
        else:
            query = Query(path[:-2], "fields", path[-2:])
        if any(write.path != path for write in changes):
            query = Query((), "fields", (ANY_TYPE, *sorted({write.path[1] for write in changes})))
        if not 0 < len(query.arguments) <= MAX_ELEMENTS:
            return guard_of(STATE, None, self._present.state)
        return guard_of(ANSWER, query, answer(self._read_entry(), query, 0))

    async def _send_alone(self, write: Write) -> bool:
        if self._decider is not None and not self.dots:
            await self._send_conditional(write, self._decider)
        elif self._takes_guard(write):
            await self._send_step(write, self._guard_for([write]))
        else:
            return await super()._send_alone(write)
        return True

    def _takes_guard(self, write: Write) -> bool:
        """Return whether a write is the first one to its part. Only a very large score has two."""
        if self._insists or not self._view.features.guards or write.operation == SET_EXPIRY:
            return False
        if self._scored(write):
            return write.operation != "increment"
        return self._type_at(write.path) not in _SETS and write.path not in self._begun

    def _scored(self, write: Write) -> list[bytes]:
        """Return the members of a board that a write names."""
        return [one for one in write.arguments if type(one) is bytes] if self._type_at(write.path) == "board" else []

    async def _send_conditional(self, write: Write, decider: Actor) -> None:
        identity, executor, life_ms = self._ref.identity, self._ref.scope.executor, ttl_ms(ttl_s_of(write.life))
        value = write.arguments[0] if write.arguments else None
        if self._insists and value is not None:
            call = Modify(identity, life_ms, False, self._timeout_s, executor.observations)
            while not (decided := await executor.host.run(call)).revision:
                call = call.then(decided, value)
        else:
            condition = Condition(write.operation, value, writes_in(self._present.state), life_ms)
            decided = await executor.host.run(
                ConditionalWrite(identity, condition, self._timeout_s, executor.observations)
            )
        if not decided.revision:
            raise GuardFailed("the value has changed since it was read")
        self.dots.append(Dot(decider, decided.revision))
