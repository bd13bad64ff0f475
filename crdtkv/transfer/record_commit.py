"""Sends the writes that one record needs, so that its key gets all of them or none.

They are joined into one request, which a node carries out or refuses as a whole. A request has one time to live and no
context, and only some types have sequences (`crdt.sequences`). Writes that cannot be joined are first rehearsed in
memory, so that a record that is invalid or too large is refused before its first write. They are then sent one by one.
If an outage or the user interrupts that, the next import writes the rest. Until then, nothing that was written
outlives the expiry of its key.
"""

from collections import Counter
from typing import Any, NamedTuple

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.client.arguments import MAX_TIMEOUT_S, ttl_ms
from crdtkv.client.core.guarded import GuardedWrite
from crdtkv.client.core.writing import Mutation
from crdtkv.client.entry import ValueEntry
from crdtkv.client.value_ref import ValueRef
from crdtkv.crdt.causal import Event
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import SEQUENCE
from crdtkv.crdt.dotted import MAX_ELEMENTS
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import STATE, guard_of
from crdtkv.crdt.sequences import STEPS_MAX
from crdtkv.errors import GuardFailed, InvalidRequest, ValueTooLarge
from crdtkv.ids import actor_name
from crdtkv.node.replica.entry_limits import CONTEXT_BYTES, REMOVALS
from crdtkv.transfer import cluster_time

#: When written values expire: a Unix time in seconds, `FOREVER`, or None for the default of the bucket.
Life = float | None
FOREVER: Life = 0
#: The type and the name of each nested field; empty for the key itself.
FieldPath = tuple[Any, ...]

_WITH_SEQUENCES = ("counter", "set", "board", "map", "hll")
#: The most items in one request; a frame has room for 131,072.
_ITEMS_MAX = 100_000
#: The timeout of a write is extended by the client's timeout for each so many items.
_MANY_ITEMS = 2_000
#: How a node before 0.3.0 refuses a sketch. It does store one that a newer node coordinated.
_NO_SKETCHES = "add takes one or more elements"


class Write(NamedTuple):
    """One operation on a key or field. If it `is_causal`, it replaces only what was read."""

    path: FieldPath
    operation: str
    arguments: list[Any]
    life: Life = None
    is_causal: bool = False

    @property
    def step(self) -> list[Any]:
        """The operation on the key, followed by its arguments."""
        step = [self.operation, *self.arguments]
        return ["update", [*self.path], *step] if self.path else step


class Commit:
    """The writes to one key, which was read as `present`."""

    def __init__(self, ref: ValueRef, present: ValueEntry[Any], writes: list[Write]) -> None:
        self._ref = ref
        self._view = ref.scope.executor.view
        self._present = present
        self._writes = writes
        #: The acknowledged writes, and the fields that they have changed.
        self.dots: list[Dot] = []
        self._sent: list[tuple[Write, Dot]] = []
        self._begun: set[FieldPath] = set()
        self._items = _items_in(writes)
        self._timeout_s = min(MAX_TIMEOUT_S, ref.scope.executor.timeout_s * (1 + self._items // _MANY_ITEMS))

    def check(self) -> None:
        """Raise what `send` would for an invalid or oversized record, without writing."""
        self._check_size(self._least_size)
        if self._ref.type_tag != "bcounter":  # its rights are known only to the nodes
            self._rehearse(is_joined=self._joined(self._writes) is not None)

    async def send(self) -> bool:
        """Write; return False if a sketch was left out because the node is too old for it.

        Raises:
            InvalidRequest, ValueTooLarge: nothing was written.
            CrdtkvError: a write failed.
        """
        if self._items > _MANY_ITEMS and self._least_size > self._ref.entry_bytes / 3:
            self.check()  # a node would be busy for a long time, only to refuse it
        if len(self._writes) > 1:
            joined = self._joined(self._writes)
            if joined is not None and await self._send_joined(joined, self._guard_for(self._writes)):
                return True
            self._check_size(self._least_size)
            self._rehearse(is_joined=False)
        # With its context, the delete of a gset can follow the adds that replace it.
        writes = sorted(self._writes, key=lambda one: (one.operation, self._type_at(one.path)) == ("delete", "gset"))
        ending = self._writes[-1] if self._writes else None
        needs_cutoff = True
        left_out: set[FieldPath] = set()
        for write in writes:
            if write.path in left_out:
                continue
            if write.operation in REMOVALS:
                needs_cutoff = True  # it may leave the key empty
            if needs_cutoff and write.life == FOREVER and ending and ending.operation == SET_EXPIRY and ending.life:
                await self._send_with_cutoff(write, ending)
                needs_cutoff = False
            elif not await self._send_alone(write):
                left_out.add(write.path)
            if write.operation != SET_EXPIRY:
                self._begun.add(write.path)
        return not left_out

    async def _send_with_cutoff(self, write: Write, ending: Write) -> None:
        """Send a write that is to expire with its key, which takes no expiry while it is empty."""
        # A joined write has no context, so it would replace a sibling that was just written.
        joined = None if write.is_causal and write.path in self._begun else self._joined([write, ending])
        guard = None if write.path in self._begun else self._guard_for([write])
        if joined is not None and await self._send_joined(joined, guard):
            return
        if self._ref.type_tag not in _WITH_SEQUENCES:  # their writes can be repeated
            await self._send_alone(write._replace(life=ending.life))
            self._begun.add(write.path)
        await self._send_alone(ending)
        await self._send_alone(write)
        await self._send_alone(ending)

    def _type_at(self, path: FieldPath) -> str:
        return str(path[-2]) if path else self._ref.type_tag

    def _joined(self, writes: list[Write]) -> Write | None:
        """Return one write with the effect of all, if there is one."""
        if self._ref.type_tag not in _WITH_SEQUENCES or not self._view.features.several_at_once:
            return None
        last = writes[-1]
        ending = [[SET_EXPIRY]] if last.operation == SET_EXPIRY else []
        changes = writes[: len(writes) - len(ending)]
        lives = {write.life for write in changes if write.operation not in REMOVALS}
        puts = Counter(write.path for write in changes if write.operation == "put")
        if ending and lives - {FOREVER}:
            return None  # the time to live of the request is that of the key
        if len(lives) > 1 or writes[0].operation == SET_EXPIRY or max(puts.values(), default=1) > 1:
            return None
        steps = [*(_batched(changes) if self._ref.type_tag == "map" else [one.step for one in changes]), *ending]
        life = last.life if ending else next(iter(lives), None)
        if _items_in(writes) > _ITEMS_MAX:
            return None
        if len(steps) == 1:
            return Write((), steps[0][0], steps[0][1:], life)
        return Write((), SEQUENCE, steps, life) if self._view.features.sequences and len(steps) <= STEPS_MAX else None

    def _guard_for(self, writes: list[Write]) -> list[Any] | None:
        """Return the guard that takes the place of the contexts of some writes."""
        return guard_of(STATE, None, self._present.state) if any(write.is_causal for write in writes) else None

    async def _send_joined(self, joined: Write, guard: list[Any] | None) -> bool:
        """Return False, without writing, if it would replace a write that another client has made since the read."""
        try:
            await self._send_step(joined, guard)
        except GuardFailed:
            return False
        return True

    async def _send_step(self, write: Write, guard: list[Any] | None) -> None:
        ref, executor = self._ref, self._ref.scope.executor
        level, life_ms = ref.scope.level(None), ttl_ms(ttl_s_of(write.life))
        operation, *arguments = write.step
        if guard is None:
            reply = await executor.mutate(ref.identity, operation, arguments, None, level, self._timeout_s, life_ms)
        else:
            mutation = Mutation(operation, arguments, guard, life_ms)
            call = GuardedWrite(ref.identity, mutation, level, self._timeout_s, executor.observations)
            reply = await executor.host.run(call)
        self._acknowledged(write, Dot(reply.actor, reply.counter))

    async def _send_alone(self, write: Write) -> bool:
        ref = self._ref
        for at in range(0, len(write.path), 2):
            ref = ref.field(*write.path[at : at + 2])
        context = self._present.context if write.is_causal else None
        try:
            done = await ref.write(
                write.operation, write.arguments, None, self._timeout_s, context, ttl_s_of(write.life)
            )
        except InvalidRequest as error:
            if ref.type_tag != "hll" or _NO_SKETCHES not in str(error):
                raise
            return False
        self._acknowledged(write, Dot(*done.dot))
        return True

    def _acknowledged(self, write: Write, dot: Dot) -> None:
        self.dots.append(dot)
        self._sent.append((write, dot))

    @property
    def _least_size(self) -> int:
        """The bytes of the written values and their dots; far quicker to find than the size of the entry."""
        dot_bytes = len(actor_name("n", 1)) + 4
        added = (part for write in self._writes if write.operation not in REMOVALS for part in write.arguments)
        return sum([len(part) + dot_bytes for part in added if type(part) is bytes])

    def _check_size(self, size: int) -> None:
        limit = self._ref.entry_bytes
        if size > limit + CONTEXT_BYTES and size > self._read_entry().size:
            raise ValueTooLarge(size, limit)

    def _read_entry(self) -> Entry:
        present = self._present
        state = Entry.empty(self._ref.type_tag).state if present.state is None else present.state
        return Entry(state, present.context.seen, present.expiries)

    def _rehearse(self, is_joined: bool) -> None:
        """Make the entry that a node would. Sent one by one, the writes must also fit before anything is removed."""
        deltas = [self._read_entry()]
        before = Entry(deltas[0].state, deltas[0].context)
        actor = actor_name(max(self._view.links, key=len, default=""), 1)
        now, counter = from_wall_ms(int(cluster_time.now_s() * 1000)), 0
        for write in self._writes:
            if write.operation != SET_EXPIRY and (is_joined or write.operation not in REMOVALS):
                operation, *arguments = write.step
                event, seen = Event(Dot(actor, counter + 1), now), before.context if write.is_causal else None
                expires_at = from_wall_ms(int(write.life * 1000)) if write.life else None
                deltas.append(before.delta(operation, arguments, event, seen, expires_at))
                counter = max(counter + 1, deltas[-1].context.highest(actor))
        self._check_size(_merged(deltas).size)


def _items_in(writes: list[Write]) -> int:
    return sum([len(write.arguments) + 4 for write in writes])


def _batched(writes: list[Write]) -> list[list[Any]]:
    """Return the writes to a map as few steps. A batch has one write to each field; later ones are in later batches."""
    counts: Counter[FieldPath] = Counter()
    batches: dict[tuple[int, FieldPath], list[list[Any]]] = {}
    for write in writes:
        change = [*write.path[-2:], write.operation, *write.arguments]
        batches.setdefault((counts[write.path], write.path[:-2]), []).append(change)
        counts[write.path] += 1
    return [
        ["update", [*parent], "batch", *changes[start : start + MAX_ELEMENTS]]
        for (_, parent), changes in sorted(batches.items())
        for start in range(0, len(changes), MAX_ELEMENTS)
    ]


def _merged(entries: list[Entry]) -> Entry:
    """Merge by halves; one by one would take quadratic time."""
    half = len(entries) // 2
    return _merged(entries[:half]).merge(_merged(entries[half:])) if half else entries[0]


def ttl_s_of(life: Life) -> float | None:
    """Return the `ttl` of a write that is sent now."""
    return max(0.001, life - cluster_time.now_s()) if life else life
