"""The handover of a key from its counter to a string, which no pause of any gateway can confuse.

The two are different keys of the store, so no write changes both. Each side therefore writes its own and then looks at
the other, and at least one of them notices a race. A guarded delete of the counter decides who acts on it.

- A counter with a single increment is *new*: it may have been created beneath a string. The `INCR` that created it
  looks for a string, and if there is one, withdraws the counter while that is still new, and begins again.
- Whoever builds on a new counter first checks that there is no string, and then increments it, if only by 0. So a
  counter that is not new is never withdrawn, and the writer of any later string finds it.
- That writer deletes the counter, and accounts for the increments that it had not read. If it has missed the creation
  or the deletion of the counter, it undoes its write and begins again.
"""

import contextlib
from typing import Any, NamedTuple

from crdtkv.causality.context import EMPTY
from crdtkv.client.entry import ValueEntry
from crdtkv.crdt.counter import Counter
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import HISTORY, RUN, STATE, guard_of, run_of
from crdtkv.encoding import cbor
from crdtkv.errors import CrdtkvError, GuardFailed
from crdtkv.ids import actor_name
from crdtkv.resp.keyspace import IS_ABSENT, Keyspace, attempts
from crdtkv.wire.client_messages import MutateReply

#: How the actor of a conditional write ends: it has no incarnation.
_CONDITIONAL = actor_name("", 0)


class Count(NamedTuple):
    """A counter as it was read, and the seconds until it expires, 0 for never."""

    entry: Entry
    counter: Counter
    ttl_s: float


async def create(keyspace: Keyspace, key: bytes, amount: int) -> int:
    """Create a counter, and return its value. Raises `GuardFailed` if the increment has not counted."""
    ref = keyspace.ref("counter", key)
    made = await keyspace.change(ref, "increment", [amount], IS_ABSENT)
    found: dict[str, Any] = await keyspace.states(key, ("register", "counter"))
    if len(found) == 2 and not keyspace.has_guards:
        await keyspace.delete(key, ["counter"])  # only a plain `SET` can have written the string, and it came later
    elif len(found) == 2 and _is_new(found["counter"]) and _began_with(found["counter"], made):
        try:
            await keyspace.write(ref, "delete", [], guard_of(STATE, None, found["counter"]))
        except GuardFailed:
            pass  # another command has counted the increment, or overwritten it
        else:
            raise GuardFailed("the key has become a string")
    total: int = cbor.decode_value(made.value or b"")
    return total


async def increment(keyspace: Keyspace, key: bytes, counter: Counter, amount: int) -> int:
    """Add to a counter that was read, and return its value. Raises `GuardFailed`."""
    if _is_new(counter):
        await _check_no_string(keyspace, key)
    total: int = await keyspace.write(keyspace.ref("counter", key), "increment", [amount], guard_of(RUN, None, counter))
    return total


async def claim(keyspace: Keyspace, key: bytes) -> Count:
    """Return a counter from which a string may be computed. Raises `GuardFailed`."""
    count = await _read(keyspace, key)
    if count is not None and _is_new(count.counter) and keyspace.has_guards:
        await _check_no_string(keyspace, key)
        guard = guard_of(HISTORY, None, count.entry.context)
        await keyspace.write(keyspace.ref("counter", key), "increment", [0], guard, count.ttl_s)
        count = await _read(keyspace, key)
    if count is None or (_is_new(count.counter) and keyspace.has_guards):
        raise GuardFailed("the counter has ended")
    return count


async def take(keyspace: Keyspace, key: bytes, written: ValueEntry[Any], claimed: Count | None) -> Count | None:
    """Delete the counter beneath a string that a conditional write has created; return it, None if there is none.

    Raises:
        GuardFailed: the string relied on a wrong idea of the counter, and has been deleted again.
    """
    async for _ in attempts():
        count = await _read(keyspace, key)
        if claimed is None:
            if count is None:
                break
            await _undo(keyspace, key, written)
            if not await keyspace.states(key, ["register"]):
                break  # the string has ended, so the counter is the value of the key
        elif count is None or not {*run_of(claimed.counter)} & {*run_of(count.counter)}:
            # A command that saw the string would have written to it before it deleted the counter (`drop_hidden`).
            if written.context.seen.descends((await keyspace.bucket.entry(key)).context.seen):
                await _undo(keyspace, key, written)
            break
        with contextlib.suppress(GuardFailed):
            guard = guard_of(HISTORY, None, count.entry.context)
            await keyspace.write(keyspace.ref("counter", key), "delete", [], guard)
            return count
    return None


async def drop_hidden(keyspace: Keyspace, key: bytes) -> None:
    """Delete the counter beneath a string, if there is one. An empty write to the string tells `take` so."""
    if await keyspace.states(key, ["counter"]):
        ref = keyspace.ref("register", key)
        await ref.scope.executor.mutate(ref.identity, "delete", [], EMPTY.to_wire(), keyspace.level("counter"), None)
        await keyspace.delete(key, ["counter"])


def is_conditional(register: Any) -> bool:
    """Return whether a conditional write made a string. A plain one has overwritten any counter beneath it."""
    return register is not None and not register.is_empty and register.siblings()[0].dot.actor.endswith(_CONDITIONAL)


async def arrived(keyspace: Keyspace, key: bytes, decided: ValueEntry[Any]) -> None:
    """Wait a few seconds at most until a conditional write can be read here: another data center may decide it."""
    with contextlib.suppress(CrdtkvError):  # the write has been applied in any case
        async for _ in attempts():
            if (await keyspace.bucket.entry(key)).context.seen.descends(decided.context.seen):
                break


async def _undo(keyspace: Keyspace, key: bytes, written: ValueEntry[Any]) -> None:
    """Delete a string and raise `GuardFailed`, unless another command has replaced it."""
    result = await keyspace.bucket.delete_if_unchanged(key, written)
    if result.applied:
        await arrived(keyspace, key, result.entry)
        raise GuardFailed("a counter was created or deleted meanwhile")


async def _check_no_string(keyspace: Keyspace, key: bytes) -> None:
    """Read the string after the counter: reads that are sent together can be answered in either order."""
    if await keyspace.states(key, ["register"]):
        raise GuardFailed("the key has become a string")


async def _read(keyspace: Keyspace, key: bytes) -> Count | None:
    encoded = await keyspace.reading("counter", key)
    counter = keyspace.shown(encoded)
    if counter is None:
        return None
    entry = Entry.from_bytes(encoded)
    if entry.expires_at is None:
        return Count(entry, counter, 0)
    # Without an answer it has just expired or been made persistent; the guard of the next write notices that.
    ttl_s = await keyspace.bucket.of_type("counter", key).ttl(consistency=keyspace.level("counter"))
    return Count(entry, counter, 0 if ttl_s is None else max(0.001, ttl_s))


def _is_new(counter: Counter) -> bool:
    return [counter.slots[actor].counter - start for actor, start in run_of(counter)] == [1]


def _began_with(counter: Counter, made: MutateReply) -> bool:
    """Return whether a write made a new counter. If it has restarted a slot, its dot is that of the reset half."""
    [(actor, start)] = run_of(counter)
    return actor == made.actor and made.counter in (start, start + 1)
