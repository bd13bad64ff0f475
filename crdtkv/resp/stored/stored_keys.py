"""`StoredKeys`: the `Keyspace` whose reads and writes go to the cluster."""

import asyncio
import contextlib
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import reduce
from operator import or_
from typing import Any, Final

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.client.arguments import MAX_ELEMENTS_BYTES, ttl_ms
from crdtkv.client.bucket import Bucket
from crdtkv.client.core.conditional import Condition, ConditionalWrite, Decided
from crdtkv.client.core.guarded import GuardedWrite
from crdtkv.client.core.reading import Read
from crdtkv.client.core.writing import Mutation
from crdtkv.client.internal import scope_of
from crdtkv.client.keys import each_key
from crdtkv.crdt.cutoffs import LIFT, SET_EXPIRY
from crdtkv.crdt.deltas import KEEP, SEQUENCE
from crdtkv.crdt.entry import Entry, may_expire
from crdtkv.crdt.guards import PLAIN, RUN, STATE, Terms, guard_of, guard_with, run_of, terms_in
from crdtkv.crdt.register import Register
from crdtkv.crdt.sequences import STEPS_MAX
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError, Forbidden, GuardFailed, InvalidRequest, without_errors
from crdtkv.features import Features
from crdtkv.quorum.level import LOCAL_QUORUM, ONE, ConsistencyLevel
from crdtkv.resp.protocol.numbers import sum_of
from crdtkv.resp.stored.atomic import APART_MS, atomically
from crdtkv.resp.stored.contended import in_turn
from crdtkv.resp.stored.draft import Draft, Snapshot
from crdtkv.resp.stored.excerpts import Excerpts, Need
from crdtkv.resp.stored.groups import Groups, Member
from crdtkv.resp.stored.keyspace import (
    COLLECTIONS,
    IS_ABSENT,
    STRINGS,
    TYPES,
    Guard,
    Incomplete,
    Keyspace,
    Seen,
    Step,
    T,
    WrongType,
    left_over,
    others,
)
from crdtkv.resp.stored.precedence import with_leading_expiry
from crdtkv.resp.stored.steps import renews
from crdtkv.resp.stored.string_values import has_note, is_number, overwritten, stored_form, string_of
from crdtkv.resp.stored.turns import Turns
from crdtkv.resp.stored.values import shown_encoded
from crdtkv.wire.client_messages import MutateReply, TopologyReply
from crdtkv.wire.compat.topology import details_in
from crdtkv.wire.conditional_messages import GET

#: The most items in the steps of one sequence; a frame has room for 131,072.
SEQUENCE_ITEMS_MAX: Final = 100_000
_IS_PLAIN: Final = guard_of(PLAIN, None, True)
_ENDINGS: Final = ("delete", SET_EXPIRY)


class StoredKeys(Keyspace):
    """The keys of one bucket, as one user of one gateway reaches them."""

    def __init__(self, bucket: Bucket[Any]) -> None:
        self.bucket = bucket
        self.scope = scope_of(bucket)
        self._executor = self.scope.executor
        self._turns = Turns()
        self.groups = Groups()
        self.clock = self._executor.host.cluster_clock
        self._told: TopologyReply | None = None
        self._options: dict[str, Any] = {}

    @property
    def features(self) -> Features:
        """What the cluster can do."""
        return self._executor.view.features

    @property
    def datacenter(self) -> str:
        """The data center of the gateway."""
        return self._executor.view.name

    @property
    def decider(self) -> str | None:
        """The `conditional_datacenter` of the bucket."""
        decider: str | None = self._option("conditional_datacenter")
        return decider

    @property
    def default_ttl_s(self) -> float:
        """See `Keyspace`."""
        return self._option("ttl_s") or 0

    @property
    def now_ms(self) -> int:
        """The time of the nodes."""
        return round(1000 * self.clock.now_s())

    @property
    def entry_bytes(self) -> int:
        """The most that one entry holds."""
        return self._executor.view.entry_bytes or MAX_ELEMENTS_BYTES

    def level(self, type_tag: str) -> ConsistencyLevel:
        """Return the level for reading, deleting or expiring a type; only registers support `LINEARIZABLE`."""
        level = self.scope.level(None)
        return LOCAL_QUORUM if level.is_linearizable and type_tag != "register" else level

    def reading(self, type_tag: str, key: bytes, level: ConsistencyLevel | None = None) -> "asyncio.Future[Any]":
        """Begin to read the bytes of an entry. Unlike a task, the future costs next to nothing."""
        read = Read(self.scope.ref(type_tag, key).identity, level or self.level(type_tag), self._executor.timeout_s)
        return self._executor.host.begin(read)

    def shown(self, encoded: bytes | None) -> Any:
        """Return the state in the result of `reading`, None if the key has no value."""
        if encoded is None:
            return None
        state = Entry.from_bytes(encoded).state
        self._executor.observations.observe(state.newest())
        return None if state.is_empty else state

    async def states(self, key: bytes, types: Sequence[str]) -> dict[str, Any]:
        """See `Keyspace`. A key whose counter becomes a string meanwhile may show as a register instead."""
        return (await self._with_siblings(key, types))[1]

    async def snapshot(self, key: bytes, has_all_types: bool, excerpts: Excerpts | None = None) -> Snapshot:
        """Read a key for a draft, and fill in the `excerpts` of its collections.

        Unless it `has_all_types`, a string is taken to be the only value, and so is the only type that is needed.
        """
        own = [tag for tag in COLLECTIONS if excerpts is not None and [*excerpts.needs] == [tag]]
        entries, found = await self._read_parts(key, own, excerpts)
        register, siblings = None, []
        if found and excerpts is not None:
            excerpts.only = own[0]
        else:
            more, found = await self._read(key, [*TYPES] if has_all_types else STRINGS)
            entries, register = entries | more, more.get("register")
            siblings = await self._resolve(key, entries, found)
        if not has_all_types and not found:
            more, found = await self._read_parts(key, others(*STRINGS, *own), excerpts)
            entries |= more
        first, times = next(iter(found), "register"), ()
        if excerpts is not None and first in excerpts.results:
            times = excerpts.results[first][2]
        elif first != "register" and self.lifts:  # an entry does not show whether its expiry is the default
            times = (await self.ask(first, key, "expiry"))[1:]
        return self.no_snapshot()._replace(key=key, entries=entries, siblings=siblings, register=register, times=times)

    def no_snapshot(self) -> Snapshot:
        """Return the snapshot of a draft without a key."""
        version = self._executor.view.cluster_version
        return Snapshot(b"", {}, [], self.now_ms, self.datacenter, version, default_ttl_s=self.default_ttl_s)

    async def types_of(self, key: bytes) -> list[str]:
        """See `Keyspace`."""
        (_, found), *sizes = await asyncio.gather(
            self._with_siblings(key, others(*COLLECTIONS)),
            *[self.scope.ref(tag, key).query("size", (), self.level(tag), None) for tag in COLLECTIONS],
        )
        present = {*found, *(tag for tag, size in zip(COLLECTIONS, sizes, strict=True) if size)}
        return [tag for tag in TYPES if tag in present]

    async def lasts(self, type_tag: str, key: bytes) -> bool:
        """See `Keyspace`. A string may have been deleted and set again, so one read must show both."""
        if type_tag != "register":
            return await super().lasts(type_tag, key)
        return await self._string_end(key) is None

    async def expiry(self, type_tag: str, key: bytes) -> Seen:
        """See `Keyspace`. The nodes do not know which versions of a string are overtaken."""
        if type_tag != "register":
            return await super().expiry(type_tag, key)
        end, ((now_ms, *_), guard) = await asyncio.gather(self._string_end(key), super().expiry(type_tag, key))
        end_ms = wall_ms_of(end) if end else None
        return Seen([now_ms, end_ms, end_ms], guard)  # `SET EX` is stored as the default is, so either counts as set

    async def is_taken(self, key: bytes) -> bool:
        """See `Keyspace`. If all who poll a lock took turns, its holder would wait behind them to release it."""
        if key not in self._turns or not await self.states(key, STRINGS[:1]):
            return False
        decided = (await self.decide(key, Condition(GET, None, []))).entry
        return decided is not None and not decided.is_tombstone

    async def ask(self, type_tag: str, key: bytes, kind: str, *arguments: object) -> Any:
        """See `Keyspace`."""
        level = self.level(type_tag) if kind == "expiry" else None
        return await self.scope.ref(type_tag, key).query(kind, arguments, level, None)

    async def write(
        self, type_tag: str, key: bytes, step: Step, guard: Guard = None, ttl_s: float | None = None
    ) -> Any:
        """See `Keyspace`."""
        reply = await self.change(type_tag, key, step, guard, ttl_s)
        return cbor.decode_value(reply.value) if reply.value is not None else None

    async def write_all(self, type_tag: str, key: bytes, steps: list[Step], guard: Guard = None) -> None:
        """See `Keyspace`."""
        if steps:
            await self.sequence(type_tag, key, steps, guard, None)

    async def sequence(
        self, type_tag: str, key: bytes, steps: list[Step], guard: Guard, ttl_s: float | None
    ) -> MutateReply:
        """Carry out steps as `crdt.sequences` does, or one by one if the cluster cannot; return the first reply."""
        if len(steps) == 1 and steps[0][0] != KEEP:
            return await self.change(type_tag, key, steps[0], guard, ttl_s)
        if self.features.sequences and len(steps) <= STEPS_MAX and _items_in(steps) <= SEQUENCE_ITEMS_MAX:
            return await self.change(type_tag, key, [SEQUENCE, *steps], guard, ttl_s)
        steps = [[SEQUENCE, step] if step[0] == KEEP else step for step in steps]
        first = await self.change(type_tag, key, steps[0], guard)
        try:
            for step in steps[1:]:
                await self.change(type_tag, key, step, None, ttl_s if step[0] == SET_EXPIRY else None)
        except CrdtkvError as error:
            raise Incomplete(f"only a part of the command was applied: {error}") from None
        return first

    async def change(
        self, type_tag: str, key: bytes, step: Step, guard: Guard, ttl_s: float | None = None
    ) -> MutateReply:
        """Carry out an operation as `write` does, and return the node's reply.

        Even without a guard, a string is written at its first replica, which orders it with the conditional writes.
        """
        if key in self._turns:
            async with self._turns.of(key):
                pass
        if type_tag != "register" and self.lifts:
            step, guard = _under_default_ttl(step, guard, ttl_s)
        executor, identity, (operation, *arguments) = self._executor, self.scope.ref(type_tag, key).identity, step
        is_ending = (arguments[0][0] if operation == SEQUENCE and type_tag == "counter" else operation) in _ENDINGS
        level = self.level(type_tag) if is_ending else self.scope.level(None)
        is_ordered = type_tag == "register" and self.features.ordered_puts
        if not is_ordered and (guard is None or not self.features.guards):
            return await executor.mutate(identity, operation, arguments, None, level, None, ttl_ms(ttl_s))
        mutation = Mutation(operation, arguments, guard, ttl_ms(ttl_s))
        reply: MutateReply = await executor.host.run(
            GuardedWrite(identity, mutation, level, executor.timeout_s, executor.observations)
        )
        return reply

    async def reset_counter(self, key: bytes, counter: Any, guard: Guard, ttl_s: float | None) -> None:
        """Delete the counter that a string has replaced. Raises `GuardFailed`.

        If the string expires, a count of 0 stays until just before then: the increments that are still to arrive from
        other data centers expire with it.
        """
        if counter.value and ttl_s is not None and ttl_s > APART_MS / 1000 and self.features.sequences:
            steps: list[Step] = [["delete"], ["increment", 0], [SET_EXPIRY]]
            await self.change("counter", key, [SEQUENCE, *steps], guard, ttl_s - APART_MS / 2000)
        else:
            await self.change("counter", key, ["delete"], guard)

    async def withdraw(self, key: bytes, members: list[bytes], added: MutateReply) -> None:
        """Take back an add of members to a set; they stay if another command has added them since."""
        own = CausalContext(cloud=[Dot(added.actor, added.counter + number) for number in range(len(members))])
        identity = self.scope.ref("set", key).identity
        try:
            await self._executor.mutate(identity, "remove", [*members], own.to_wire(), self.level("set"), None)
        except CrdtkvError as error:
            raise Incomplete(f"both sets have the member: {error}") from None

    async def decide(self, key: bytes, condition: Condition) -> Decided:
        """Carry out a conditional operation on the register of a key."""
        executor, identity = self._executor, self.scope.ref("register", key).identity
        write = ConditionalWrite(identity, condition, executor.timeout_s, executor.observations)
        decided: Decided = await executor.host.run(write)
        return decided

    async def put(self, key: bytes, encoded: bytes, ttl_s: float | None, guard: Guard = None) -> None:
        """See `Keyspace`. A user who may only write cannot look for other types, and writes no note."""
        if len(encoded) < 64 and is_number(shown_encoded(encoded)):
            try:
                entries, found = await self._with_siblings(key, STRINGS)
            except Forbidden:
                pass
            else:
                read = Entry.from_bytes(entries["register"]).context if "register" in entries else EMPTY
                await self._put_number(key, encoded, ttl_s, found, read, guard)
                return
        # A key that was a plain string has no other type. Knowing that is much cheaper than reading all other types.
        if guard is not None:
            await self.change("register", key, ["put", encoded], guard, ttl_s)
        write = self._put_text if self.features.ordered_puts else self._put_beside_read
        was_plain = guard is None and await write(key, encoded, ttl_s)
        try:
            if not was_plain or ttl_s is not None:
                await self._clear(key, ["counter"] if was_plain else others("register"), ttl_s)
        except Forbidden:
            pass
        except CrdtkvError as error:
            raise left_over(error) from None

    async def increment(self, key: bytes, amount: int) -> int | None:
        """See `Keyspace`. A key without a value becomes a counter."""
        found = await self.states(key, STRINGS)
        if "register" in found:
            return None
        if found:
            sum_of(found["counter"].value, amount)
        elif other := await self.states(key, others(*STRINGS)):
            raise InvalidRequest("value is not an integer or out of range") if "hll" in other else WrongType()
        guard = guard_of(RUN, None, found["counter"]) if found else IS_ABSENT
        made = await self.change("counter", key, ["increment", amount], guard)
        return await self.finish_increment(key, made, cbor.decode_value(made.value or b""))

    async def finish_increment(self, key: bytes, made: MutateReply, total: int) -> int:
        """Return the reply to an increment of a counter. Raises `GuardFailed` if a new string has hidden it."""
        try:
            is_beneath = self.features.guards and await self.has_become_string(key, ["counter"])
            return await self._beneath_string(key, made, total) if is_beneath else total
        except CrdtkvError as error:
            if isinstance(error, GuardFailed):
                raise
            return total  # it has counted in any case

    async def atomically(
        self,
        key: bytes,
        change: Callable[[Draft], Awaitable[T]],
        overwrites: bool = False,
        kind: object = None,
        is_partial: bool = False,
    ) -> T:
        """See `Keyspace` and `Member`."""
        member = Member(key, kind, change, is_partial)
        with self.groups.offering(member):
            await atomically(self, member, overwrites)
        if member.error is not None:
            raise member.error
        result: T = member.result
        return result

    async def exclusively(self, key: bytes, claim: Callable[[Keyspace], Awaitable[T]]) -> T:
        """See `Keyspace`."""
        if self.decider is None:
            return await claim(self)
        return await self.atomically(key, lambda draft: draft.exclusively(key, claim), kind="claim", is_partial=True)

    async def each(self, keys: Iterable[bytes], act: Callable[[bytes], Awaitable[T]]) -> dict[bytes, T]:
        """Run `act` for several keys at a time."""
        return without_errors(await each_key(keys, act))

    def turn(self, *_keys: bytes) -> contextlib.AbstractAsyncContextManager[None]:
        """See `Keyspace`."""
        return self._turns.of(*_keys)

    async def in_turn(self, type_tag: str, key: bytes, kind: str, command: Callable[[Keyspace], Awaitable[T]]) -> T:
        """See `Keyspace`."""
        return await in_turn(self, type_tag, key, kind, command)

    def _option(self, name: str) -> Any:
        if (told := self._executor.view.told) is not self._told:
            self._options = (details_in(told).buckets or {}).get(self.scope.name, {}).get("options", {})
            self._told = told
        return self._options.get(name)

    async def _read_parts(
        self, key: bytes, types: Sequence[str], excerpts: Excerpts | None
    ) -> tuple[dict[str, bytes], dict[str, Any]]:
        """Do as `_read` for types other than strings, but read only the excerpts that are needed."""

        async def read(tag: str) -> tuple[dict[str, bytes], dict[str, Any]]:
            if excerpts is not None and tag in COLLECTIONS and (query := excerpts.needs.get(tag, Need()).query):
                result = await self.scope.ref(tag, key).query(query.kind, query.arguments, self.level(tag), None)
                if result is not None:
                    excerpts.results[tag] = result
                    return {tag: result[0]}, {tag: None} if result[1] or self.shown(result[0]) is not None else {}
            return await self._read(key, [tag])

        if len(types) < 2:
            return await read(types[0]) if types else ({}, {})
        if excerpts is None:
            return await self._read(key, types)
        entries, found = zip(*await asyncio.gather(*map(read, types)), strict=True)
        return reduce(or_, entries), reduce(or_, found)

    async def _read(self, key: bytes, types: Sequence[str]) -> tuple[dict[str, bytes], dict[str, Any]]:
        """Return the entries of a key, and their states that have a value.

        If a counter becomes a string, the string can be read before it is written, and the counter after it is deleted.
        """
        if len(types) == 1:
            read = [await self.reading(types[0], key)]
        else:
            read = await asyncio.gather(*[self.reading(type_tag, key) for type_tag in types])
        entries = {tag: one for tag, one in zip(types, read, strict=True) if one is not None}
        found = {tag: state for tag in TYPES if (state := self.shown(entries.get(tag))) is not None}
        if found or "counter" not in entries or len(types) == 1:
            return entries, found
        again, found = await self._read(key, STRINGS[:1])
        return entries | again, found

    async def _with_siblings(self, key: bytes, types: Sequence[str]) -> tuple[dict[str, bytes], dict[str, Any]]:
        """Return the result of `_read` after `_resolve`."""
        entries, found = await self._read(key, types)
        await self._resolve(key, entries, found)
        return entries, found

    async def _resolve(self, key: bytes, entries: dict[str, bytes], found: dict[str, Any]) -> list[object]:
        """Let the winner of a register in the result of `_read` last as long as any sibling that is not overtaken.

        If some have expired, its state gets them back, and its wire form is returned.
        """
        if "register" not in found or not may_expire(entries["register"]):
            return []
        entry = Entry.from_bytes(entries["register"])
        siblings: list[object] = []
        if not entry.own_expiries.keys() <= {*entry.state.dots()} and self.features.sequences:
            siblings = await self.ask("register", key, "versions")
            if siblings:
                found["register"] = Register.from_wire(siblings)
        if not all(dot in entry.context for dot in found["register"].dots()):
            return siblings  # it was written between the two reads
        entry = with_leading_expiry(entry, found["register"].versions)
        entries["register"] = entry.to_bytes()
        if entry.is_tombstone:
            del found["register"]
            return []
        return siblings

    async def _string_end(self, key: bytes) -> int | None:
        """Return `Entry.expires_at` of a string."""
        entries, found = await self._with_siblings(key, STRINGS[:1])
        return Entry.from_bytes(entries["register"]).expires_at if found else 0

    async def _clear(self, key: bytes, types: Sequence[str], ttl_s: float | None) -> None:
        found = await self.states(key, types)
        await self.delete(key, [tag for tag in found if tag not in STRINGS])
        if "counter" in found:
            await self.reset_counter(key, found["counter"], None, ttl_s)

    async def _put_text(self, key: bytes, encoded: bytes, ttl_s: float | None) -> bool:
        """Write a string; return whether it is known to have replaced one without a note."""
        with contextlib.suppress(GuardFailed, Forbidden):
            await self.change("register", key, ["put", encoded], _IS_PLAIN, ttl_s)
            return True
        await self.change("register", key, ["put", encoded], None, ttl_s)
        return False

    async def _put_beside_read(self, key: bytes, encoded: bytes, ttl_s: float | None) -> bool:
        """Do as `_put_text` in a cluster without that guard. The replica that is read may already show the write."""
        before = self.reading("register", key, ONE)
        try:
            written = await self.change("register", key, ["put", encoded], None, ttl_s)
        except BaseException:
            before.cancel()
            raise
        try:
            state = self.shown(await before)
        except CrdtkvError:
            return False
        return state is not None and state.newest() < written.timestamp and not has_note(state)

    async def _put_number(
        self, key: bytes, encoded: bytes, ttl_s: float | None, found: dict[str, Any], read: CausalContext, guard: Guard
    ) -> None:
        """Write a number with its note. Increments that it has not seen count after it, and expire with it."""
        counter = found.get("counter")
        string = overwritten(string_of(found.get("register"), counter), counter, encoded, read)
        await self.change("register", key, ["put", stored_form(string)], guard, ttl_s)
        try:
            if counter is not None:
                with contextlib.suppress(GuardFailed):
                    await self.reset_counter(key, counter, guard_of(STATE, None, counter), ttl_s)
                    counter = None
            if [*found] != ["register"]:
                left = await self.states(key, others("register"))
                await self.delete(key, [tag for tag in left if tag not in STRINGS])
                if "counter" in left and (counter is not None or "counter" not in found) and self.features.guards:
                    await self.write("counter", key, [SET_EXPIRY], None, ttl_s)
        except CrdtkvError as error:
            raise left_over(error) from None

    async def _beneath_string(self, key: bytes, made: MutateReply, total: int) -> int:
        """Finish an increment of a counter that was made while a string was written; return its reply.

        Raises:
            GuardFailed: the string hides it, so it was taken back.
        """

        async def settle(draft: Draft) -> tuple[int, Any]:
            value = draft.value
            if value is None or draft.had[:2] != [*STRINGS]:
                return total, None
            if value.is_behind and b"." not in value.text:
                draft.count_to(value.text)  # then its writer cannot take it back
                return int(value.text), None
            register: Any = draft.entries["register"].state
            return total, None if has_note(register) else draft.read["counter"]

        reply, hidden = await self.atomically(key, settle)
        if hidden is not None and _is_only(hidden.state, made):
            try:
                await self.write("counter", key, ["delete"], guard_of(STATE, None, hidden.state))
            except GuardFailed:
                return reply  # another command has counted the increment, or overwritten it
            raise GuardFailed("the key has become a string")
        return reply


def _under_default_ttl(step: Step, guard: Guard, ttl_s: float | None) -> tuple[Step, Guard]:
    """Return a write in such a form that the default time to live ends no part of a key whose expiry was set."""
    if step == [SET_EXPIRY]:
        return [SET_EXPIRY, LIFT], guard
    if step[0] == SEQUENCE and step[-1] == [SET_EXPIRY]:
        return [*step[:-1], [SET_EXPIRY, LIFT]], guard
    if ttl_s is None and renews(step):
        guard = guard_with((terms_in(guard) or Terms(guard))._replace(follows_key=True))
    return step, guard


def _is_only(counter: Any, made: MutateReply) -> bool:
    """Return whether a write is all of a counter. If it has restarted a slot, its dot is that of the reset half."""
    runs = [(actor, start, counter.slots[actor].counter - start) for actor, start in run_of(counter)]
    return runs in ([(made.actor, made.counter, 1)], [(made.actor, made.counter - 1, 1)])


def _items_in(items: list[Any]) -> int:
    return len(items) + sum([_items_in(item) for item in items if type(item) is list])
