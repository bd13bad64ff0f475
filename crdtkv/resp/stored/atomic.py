"""Read, compute, write: read a key, run commands on a `Draft` of it, and commit their effects if it is unchanged.

| The key then has       | The commit is                                                    |
|------------------------|------------------------------------------------------------------|
| a string               | a conditional write of its register, or of its expiry alone      |
| another type           | a guarded write, with all operations as one sequence             |
| no value               | a conditional or guarded delete, or the removal of its members   |
| no effects were made   | a conditional read, unless the key is a collection or a counter  |

A transaction whose commands need no conditional write commits a string by a guarded one, and confirms no read.

Values of other types are deleted afterward. A counter beneath a string may stay: its increments count by the note of
the string (`string_values`), so the value is right after each write, however long the gateway pauses in between.
"""

import contextlib
import os
import time
from collections.abc import Awaitable, Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Final

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.client.arguments import ttl_ms
from crdtkv.client.core.conditional import Condition, Decided
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import EXISTS, EXPIRY, HISTORY, Terms, guard_of, guard_with
from crdtkv.crdt.intents import DELETED
from crdtkv.errors import CrdtkvError, Forbidden, GuardFailed, InvalidRequest, ValueTooLarge
from crdtkv.features import version_with
from crdtkv.resp.stored.draft import KEPT, Draft, Lifetime, Snapshot, history_guard
from crdtkv.resp.stored.excerpts import Excerpts, PartialDraft
from crdtkv.resp.stored.groups import Member, carry_out, run_group
from crdtkv.resp.stored.keyspace import COLLECTIONS, STRINGS, Guard, Step, T, left_over
from crdtkv.resp.stored.precedence import with_basis
from crdtkv.resp.stored.steps import is_removal
from crdtkv.resp.stored.string_values import ACTOR, String, stored_form
from crdtkv.resp.stored.turns import attempts
from crdtkv.wire.client_messages import MutateReply
from crdtkv.wire.conditional_messages import DELETE, GET, PUT, timed_writes_in, writes_in

if TYPE_CHECKING:
    from crdtkv.resp.stored.stored_keys import StoredKeys

#: A counter beneath a string expires with it, within so many milliseconds.
APART_MS: Final = 100
#: The first attempt of a turn can lose against writes of this gateway that were in flight before it.
_IN_ONE_TURN: Final = 2
#: After a failed condition, other gateways wait so long for the next attempt. Otherwise a busy one would always win.
_TURN_MS: Final = 500
#: Commands that still miss something after so many excerpts get the whole key.
_EXCERPTS_MAX: Final = 3
_NEVER_HOLDS: Final = guard_of(EXISTS, None, None)
_WITH_SLOTS: Final = ("counter", "board", "map")


async def atomically(keys: "StoredKeys", own: Member, overwrites: bool) -> None:
    """Try a change until it is done, in a group of its own or of another. See `Keyspace.atomically`."""
    decided: Entry | None = None
    turn = _NodeTurn(keys, own.key)
    async for _ in attempts():
        async with keys.turn(own.key), turn:
            for left in reversed(range(_IN_ONE_TURN)):
                if own.is_done:
                    break
                run, began_s = partial(run_group, keys.groups.led_by(own)), time.monotonic()
                draft, members = await drafted(keys, own.key, run, own.is_partial, overwrites, decided)
                # The next command of this gateway would wait for the node's turn, while this one waits for it to end.
                # And a turn that is too short for the next attempt would only delay the others.
                wants_turn = left and time.monotonic() - began_s < _TURN_MS / 1000
                commit = _Commit(keys, draft, overwrites, turn, _TURN_MS if wants_turn else 0)
                await carry_out(members, commit.run)
                decided = commit.refused_at
        if own.is_done:
            return


async def drafted(
    keys: "StoredKeys",
    key: bytes,
    run: Callable[[Draft], Awaitable[T]],
    is_partial: bool,
    has_all_types: bool = False,
    decided: Entry | None = None,
) -> tuple[Draft, T]:
    """Read a key, or what `run` uses of it; return the draft after `run`, and the result."""

    def amended(snapshot: Snapshot) -> Snapshot:
        if decided is None or not _is_ahead(decided, snapshot.register):
            return snapshot
        # It has yet to arrive from the deciding data center.
        snapshot.entries["register"] = decided.to_bytes()
        times = snapshot.times if decided.is_tombstone else ()
        return snapshot._replace(siblings=[], register=decided.to_bytes(), times=times)

    if is_partial and keys.features.excerpts:
        part = PartialDraft(keys.no_snapshot()._replace(key=key))
        for reads in range(1 + _EXCERPTS_MAX):
            if reads:
                part.excerpts = Excerpts(part.needs)
                part.begin(amended(await keys.snapshot(key, False, part.excerpts)), ())
            try:
                result = await run(part)
            except CrdtkvError:
                if part.is_valid:
                    raise
            if part.is_valid:
                return part, result
    draft = Draft(amended(await keys.snapshot(key, has_all_types)))
    return draft, await run(draft)


def _is_ahead(decided: Entry, read: bytes | None) -> bool:
    here = _register_in(read)
    is_later = decided.context != here.context and decided.context.descends(here.context)
    return is_later and timed_writes_in(decided) != timed_writes_in(here)


def _register_in(read: bytes | None) -> Entry:
    return Entry.empty("register") if read is None else Entry.from_bytes(read)


class _NodeTurn:
    """The turn that the node gives after a failed condition or guard. The next such operation ends it.

    If the next attempt needs none, or fails, one without an effect does. Others would otherwise wait for `_TURN_MS`.
    """

    def __init__(self, keys: "StoredKeys", key: bytes) -> None:
        self._keys = keys
        self._key = key
        self.name = os.urandom(8)
        self.is_held = False
        #: The type and the deciding data center of the guarded write that has got a turn.
        self.of_guard: tuple[str, str] | None = None

    async def __aenter__(self) -> None:
        self.is_held, self.of_guard = False, None

    async def __aexit__(self, _type: object, error: BaseException | None, _traceback: object) -> None:
        if error is not None and not isinstance(error, CrdtkvError):
            return
        with contextlib.suppress(CrdtkvError):
            if self.is_held:
                await self._keys.decide(self._key, Condition(GET, None, [], turn=self.name))
            if self.of_guard is not None:
                type_tag, decider = self.of_guard
                guard = guard_with(Terms(_NEVER_HOLDS, self.name, decider=decider))
                await self._keys.write(type_tag, self._key, [SET_EXPIRY], guard)


class _Commit:
    """The writes of one draft. `refused_at` is the register on which a condition has failed."""

    def __init__(self, keys: "StoredKeys", draft: Draft, overwrites: bool, turn: _NodeTurn, turn_ms: int) -> None:
        self._turn_ms = turn_ms
        self._turn = turn
        self._keys = keys
        self._draft = draft
        self._key = draft.key
        self._overwrites = overwrites
        self._register = _register_in(draft.snapshot.register)
        self._has_overtaken = draft.snapshot.register != draft.snapshot.entries.get("register")
        self._expected: list[object] = []
        self._decider = ""
        self.refused_at: Entry | None = None

    async def run(self) -> None:
        """Write the effects. Raises `GuardFailed` if the key has changed, and nothing was written."""
        draft = self._draft
        self._expected = self._writes_of(self._register)
        changed = [tag for tag in draft.types if any(effect.type_tag == tag for effect in draft.effects)]
        gone = [tag for tag in draft.had if tag not in draft.types]
        grants = any(
            one.type_tag in changed and one.type_tag not in STRINGS and not is_removal(one.step)
            for one in draft.effects
        )
        if draft.is_exclusive and grants:
            await self._choose_decider()
        if not draft.is_conditional and (changed or gone)[:1] in ([], ["register"]):
            await self._write_string_plainly(gone)
            return
        if changed[:1] == ["register"]:
            await self._put_string()
            changed, gone = ([tag for tag in types if tag not in STRINGS] for types in (changed, gone))
        elif changed:
            await self._write(changed.pop(0), not self._overwrites)
        elif gone[:1] == ["register"]:
            await self._delete_string()
            gone = [tag for tag in gone if tag not in STRINGS]
        elif gone and gone[0] in COLLECTIONS and ["delete"] not in draft.steps_of(gone[0]):
            await self._write(gone.pop(0), True)  # after a delete, a restore would skip the key
        elif gone:
            await self._delete(gone.pop(0))
        elif draft.had[:1] in ([], ["register"]) and draft.features.conditional_writes and not self._overwrites:
            with contextlib.suppress(Forbidden):  # a user who may only read gets what `GET` would show
                await self._decide(Condition(GET, None, []))
        try:
            for type_tag in changed:
                await self._write(type_tag, False)
            for type_tag in reversed(gone):
                with contextlib.suppress(GuardFailed):  # a write that the draft has not seen stays
                    await self._delete(type_tag)
        except CrdtkvError as error:
            raise left_over(error) from None

    async def _choose_decider(self) -> None:
        """Have the deciding data center write a collection: guards hold only within one."""
        decider = self._keys.decider
        if self._draft.features.guard_terms:
            self._decider = decider or ""
        elif decider not in (None, self._keys.datacenter):
            raise InvalidRequest(
                f"below cluster version {version_with('guard_terms')}, HSETNX, watched transactions and scripts that "
                f"read can write to a collection only in the bucket's conditional_datacenter ({decider}): use a "
                "gateway there, or run `crdtkv upgrade`"
            )
        elif decider is not None:
            await self._decide(Condition(GET, None, []))  # unlike a guarded write, it never fails over

    def _guard(self, type_tag: str) -> Guard:
        return history_guard(self._register) if type_tag == "register" else self._draft.guard(type_tag)

    async def _send(self, type_tag: str, steps: list[Step], is_guarded: bool, ttl_s: float | None) -> MutateReply:
        """Make a write that is not conditional. Only the first one of a commit goes to the deciding data center."""
        guard, turn = self._guard(type_tag) if is_guarded else None, self._turn
        decider, self._decider = self._decider, ""
        has_terms = is_guarded and self._draft.features.guard_terms and type_tag != "register"
        if has_terms:
            guard = guard_with(Terms(guard, turn.name, self._turn_ms > 0, decider))
            turn.of_guard = None if turn.of_guard == (type_tag, decider) else turn.of_guard
        try:
            return await self._keys.sequence(type_tag, self._key, steps, guard, ttl_s)
        except GuardFailed:
            if has_terms and self._turn_ms:
                turn.of_guard = type_tag, decider
            raise

    async def _delete(self, type_tag: str) -> None:
        await self._send(type_tag, [["delete"]], not self._overwrites, None)

    async def _write(self, type_tag: str, is_guarded: bool) -> None:
        draft = self._draft
        steps, entry, ttl_s = draft.steps_of(type_tag), draft.entries[type_tag], draft.life.ttl_s
        before = draft.read.get(type_tag) or Entry.empty(type_tag)
        if len(steps) > 1 and entry.size > max(self._keys.entry_bytes, before.size):
            raise ValueTooLarge(entry.size, self._keys.entry_bytes)
        steps += [] if ttl_s is None else [[SET_EXPIRY]]
        if not steps:
            return
        # A key that was emptied starts again with the default, although the node finds its earlier expiry.
        restarts = draft.life == Lifetime() and draft.lifts
        reply = await self._send(type_tag, steps, is_guarded, draft.default_ttl_s if restarts else ttl_s)
        if draft.keeps_counter and type_tag == "counter":
            await self._keys.finish_increment(self._key, reply, 0)
        # The expiry takes a dot, and so may the slot of a counter. If it has not, one later write passes for this one.
        more = (ttl_s is not None) + (type_tag in _WITH_SLOTS)
        dots = range(reply.counter, reply.counter + entry.context.highest(ACTOR) + more)
        draft.is_last = lambda later: _shows_only(
            later, type_tag, before.context.merge(CausalContext(cloud=[Dot(reply.actor, one) for one in dots]))
        )

    async def _write_string_plainly(self, gone: list[str]) -> None:
        """Write as `SET`, `EXPIRE` or `DEL` does, but only if the register is unchanged."""
        draft, keys, guard = self._draft, self._keys, self._guard("register")
        if draft.value is None:
            for type_tag in reversed(gone):
                await self._delete(type_tag)
        elif draft.steps_of("register"):
            await keys.put(self._key, draft.value.encoded, draft.life.ttl_s, guard)
        elif draft.effects:
            for type_tag in draft.types:
                await keys.write(type_tag, self._key, [SET_EXPIRY], guard, draft.life.ttl_s)
                guard = None

    async def _put_string(self) -> None:
        draft, value = self._draft, self._draft.value
        assert value is not None
        is_same = not draft.steps_of("register") and draft.features.conditional_expiry
        written = await (self._set_expiry() if is_same else self._put(value))
        draft.is_last = lambda later: _shows_only(later, "register", written.context)
        if "counter" in draft.had or "register" not in draft.had:
            try:
                await self._settle_counter(written, value.needs_counter)
            except CrdtkvError as error:
                if isinstance(error, GuardFailed) or error.maybe_applied:
                    raise  # the string was taken back, or may have been

    async def _set_expiry(self) -> Entry:
        """Write the expiry alone. A put would undo what another data center has done to the value meanwhile."""
        written = (await self._decide(Condition(SET_EXPIRY, None, [], ttl_ms(self._draft.life.ttl_s)))).entry
        assert written is not None
        return written

    async def _put(self, value: String, life: Lifetime | None = None) -> Entry:
        draft = self._draft
        ttl_s, keeps = life or draft.life
        read: Any = (draft.read.get("register") or self._register).state
        if keeps and ("register" not in draft.had or self._has_overtaken):
            keeps = False  # the register does not have the expiry of the key
            if draft.had:
                ttl_s = 0 if draft.ends_ms is None else max(1, draft.ends_ms - self._keys.now_ms) / 1000
        encoded = stored_form(value)
        if draft.features.ordered_puts:
            encoded = with_basis(encoded, read.versions, draft.now_ms)
        written = (await self._decide(Condition(PUT, encoded, [], ttl_ms(ttl_s), keeps))).entry
        assert written is not None
        return written

    async def _settle_counter(self, written: Entry, is_needed: bool) -> None:
        """Delete the counter beneath a string, or let the two expire together.

        A string that has replaced a counter, or no value, is taken back if the counter has changed meanwhile: no
        condition covers both. If another command has built on the string by then, the increments count after it.
        """
        draft, keys, key = self._draft, self._keys, self._key
        end_ms = wall_ms_of(written.expires_at or 0)
        ttl_s = max(1, end_ms - keys.now_ms) / 1000 if end_ms else 0
        if "counter" in draft.had and not is_needed:
            with contextlib.suppress(GuardFailed):
                await keys.reset_counter(key, draft.read["counter"].state, self._guard("counter"), ttl_s)
                return
        encoded = await keys.reading("counter", key)
        counter = None if keys.shown(encoded) is None else Entry.from_bytes(encoded)
        has_changed = guard_of(HISTORY, None, counter and counter.context) != self._guard("counter")
        if has_changed and "register" not in draft.had:
            if (await keys.decide(key, Condition(DELETE, None, writes_in(written.state)))).revision:
                raise GuardFailed("the counter has changed")
            return
        if counter is not None and abs(end_ms - wall_ms_of(counter.expires_at or 0)) > APART_MS:
            # A command that has changed the expiry of the counter since has also changed that of the string.
            _, *times = await keys.ask("counter", key, "expiry")
            if (times[0] or 0) == wall_ms_of(counter.expires_at or 0):
                with contextlib.suppress(GuardFailed):
                    await keys.write("counter", key, [SET_EXPIRY], guard_of(EXPIRY, None, times), ttl_s)

    async def _delete_string(self) -> None:
        """Delete a string. A counter beneath it would then show, so the string first takes over its increments."""
        draft = self._draft
        if "counter" in draft.had:
            whole = Draft(draft.snapshot)
            assert whole.value is not None
            whole.set_string(whole.value.encoded, KEPT)
            written = await self._put(whole.value, KEPT)
            await self._keys.write("counter", self._key, ["delete"], self._guard("counter"))
            self._expected = self._writes_of(written)
        await self._decide(Condition(DELETE, None, []))

    async def _decide(self, condition: Condition) -> Decided:
        """Carry out a conditional operation if the register is as it was read. Raises `GuardFailed`."""
        expected, turn_ms = self._expected, 0 if condition.operation == GET else self._turn_ms
        self._turn.is_held = False
        decided = await self._keys.decide(
            self._key, condition._replace(expected=expected, turn=self._turn.name, turn_ms=turn_ms)
        )
        is_same = condition.operation == GET and self._writes_of(decided.entry) == expected
        if not decided.revision and not is_same:
            self.refused_at, self._turn.is_held = decided.entry, turn_ms > 0
            raise GuardFailed("the string has changed since it was read")
        return decided

    def _writes_of(self, register: Entry | None) -> list[object]:
        is_timed = self._draft.reads_expiry or self._has_overtaken
        if is_timed and self._draft.features.conditional_expiry:
            return timed_writes_in(register)
        return writes_in(None if register is None else register.state)


def _shows_only(later: Draft, type_tag: str, context: CausalContext) -> bool:
    return later.had == [type_tag] and context.with_dot(DELETED).descends(later.read[type_tag].context)
