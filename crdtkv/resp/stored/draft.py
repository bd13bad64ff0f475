"""`Draft`: one key in memory, on which commands run as they do on the cluster. It records their effects (`atomic`).

None of its coroutines ever waits, so a script can run them to their end in one call. A snapshot and the effects are
plain data, from which another process can build the same draft.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterable, Sequence
from typing import Any, Final, NamedTuple

from crdtkv.causality.context import EMPTY
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.causal import Event
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import KEEP
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import HISTORY, guard_of
from crdtkv.crdt.outcome import counts, outcome_of
from crdtkv.crdt.queries import Query, answer
from crdtkv.crdt.register import Register, Version
from crdtkv.crdt.sequences import STEPS_MAX
from crdtkv.errors import InvalidRequest
from crdtkv.features import Features, features_of
from crdtkv.resp.protocol.numbers import sum_of
from crdtkv.resp.stored.keyspace import TYPES, Guard, Keyspace, Step, T, WrongType
from crdtkv.resp.stored.steps import Steps, renews
from crdtkv.resp.stored.string_values import ACTOR, String, incremented, overwritten, string_of
from crdtkv.resp.stored.values import quoted, stored

#: The operation of a register that makes it a number, by an increment.
ADD: Final = "add"
TOO_MANY_WRITES: Final = f"a script or transaction can write to a collection at most {STEPS_MAX - 1} times"
OVERFULL: Final = f"{TOO_MANY_WRITES}: nothing was applied"
#: After so many commands or effects on a draft, the gateway lets other connections go on.
STEPS_AT_ONCE: Final = 200


class Snapshot(NamedTuple):
    """A key as it was read: its entries by type, and the wire form of a register that has expired siblings.

    `register` is that entry as the nodes show it, where an overtaken version keeps its own expiry (`precedence`).
    `times` are the end and the cutoff of the key in Unix milliseconds, if they were read apart from the entries.
    """

    key: bytes
    entries: dict[str, bytes]
    siblings: list[object]
    now_ms: int
    datacenter: str
    cluster_version: int
    register: bytes | None = None
    default_ttl_s: float = 0
    times: Sequence[int | None] = ()


class Lifetime(NamedTuple):
    """An expiry: in so many seconds (0: never, None: the bucket's default), or the one that the key has."""

    ttl_s: float | None = None
    keeps: bool = False


KEPT: Final = Lifetime(keeps=True)


class Effect(NamedTuple):
    """An operation on the value of a type, and the expiry of the key after it."""

    type_tag: str
    step: Step
    life: Lifetime


class Overfull(InvalidRequest):
    """The effects of a transaction do not fit into one write."""


class SecondKey(InvalidRequest):
    """A script or a watched transaction has named another key than its own."""


class Draft(Keyspace):
    """A key as it is after `effects`; `read` are its entries before them, and `had` the types that had a value.

    `other_key` is the first other key that a command has named; `is_used` says whether one had named this key before.
    Neither a draft with another key nor one that `is_overfull` may be committed: a command may be half done.
    """

    def __init__(self, snapshot: Snapshot, effects: Iterable[Effect] = ()) -> None:
        self.begin(snapshot, effects)

    def begin(self, snapshot: Snapshot, effects: Iterable[Effect]) -> None:
        """Forget everything, and hold another key."""
        self.snapshot, self.key = snapshot, snapshot.key
        self.read = {tag: Entry.from_bytes(snapshot.entries[tag]) for tag in TYPES if tag in snapshot.entries}
        self.entries = {tag: Entry(entry.state, entry.context) for tag, entry in self.read.items()}
        if snapshot.siblings:
            self.entries["register"] = Entry(Register.from_wire(snapshot.siblings), self.read["register"].context)
        self.had = self.types
        self.effects: list[Effect] = []
        self._steps: defaultdict[str, Steps] = defaultdict(Steps)
        self.life = KEPT
        end = self.read[self.had[0]].expires_at if self.had else None
        self.ends_ms, self._cutoff_ms = snapshot.times or 2 * [None if end is None else wall_ms_of(end)]
        self._counter: Any = self._state("counter")
        #: The string, and the last one that the key had.
        self.value = self._last = string_of(self._state("register"), self._counter)
        self.is_used = self.is_overfull = False
        #: Whether the effects or the replies depend on the expiry that the key had.
        self.reads_expiry = False
        #: Whether the effects may grant a lock (`Keyspace.exclusively`).
        self.is_exclusive = False
        #: Whether a string is committed by a conditional write. A guarded one needs no deciding data center.
        self.is_conditional = True
        #: Whether increments go to the counter of a key without a string. No command may then write a string.
        self.keeps_counter = False
        self.other_key: bytes | None = None
        #: After the commit: returns whether a later draft of the key shows no write since this one.
        self.is_last: Callable[[Draft], bool] = lambda _: False
        for effect in effects:
            self.apply(effect)
        self.resume()

    def resume(self) -> None:
        """Prepare for the next script."""
        self.is_used = self.reads_expiry = self.is_exclusive = False
        self.other_key = None
        #: What `TIME` answers. It differs between the scripts that write to one draft, which may name members by it.
        self.now_us = 1000 * self.snapshot.now_ms + len(self.effects)

    @property
    def types(self) -> list[str]:
        """The types that have a value, in the order of `TYPES`."""
        return [tag for tag in TYPES if tag in self.entries and self.has(tag)]

    @property
    def is_valid(self) -> bool:
        """Whether all that the commands have used was read. Otherwise their replies and effects mean nothing."""
        return True

    @property
    def default_ttl_s(self) -> float:
        """See `Keyspace`."""
        return self.snapshot.default_ttl_s

    @property
    def features(self) -> Features:
        """What the cluster can do."""
        return features_of(self.snapshot.cluster_version)

    @property
    def datacenter(self) -> str:
        """The data center of the gateway."""
        return self.snapshot.datacenter

    @property
    def now_ms(self) -> int:
        """The time of the snapshot; it stands still, as it does during a script in Redis."""
        return self.snapshot.now_ms

    def has(self, type_tag: str) -> bool:
        """Return whether the key has a value of a type."""
        return self._state(type_tag) is not None

    def guard(self, type_tag: str) -> Guard:
        """Return the guard that what was read of a type is unchanged."""
        return history_guard(self.read.get(type_tag))

    def apply(self, effect: Effect) -> None:
        """Change the key.

        Raises:
            InvalidRequest: the operation is wrong, and nothing has changed; or it is one too many.
        """
        type_tag, (operation, *arguments), life = effect
        is_new = not self.types
        if type_tag == "register" and operation != SET_EXPIRY:
            self._change_string(operation, arguments)
        elif operation != SET_EXPIRY:
            entry = self.entries.get(type_tag) or Entry.empty(type_tag)
            if operation == KEEP:  # nothing expires in a draft
                _, operation, *arguments = arguments
            event = Event(Dot(ACTOR, entry.context.highest(ACTOR) + 1), 1)
            self.entries[type_tag] = entry.merge(entry.delta(operation, arguments, event))
            if type_tag == "counter" and self._state("register") is None:
                self.value = string_of(None, self._state("counter"))
        if operation != SET_EXPIRY:
            self._steps[type_tag].add(effect.step, type_tag, self.features)
            if type_tag != "register" and len(self._steps[type_tag].joined) >= STEPS_MAX:
                self.is_overfull = True
                raise InvalidRequest(TOO_MANY_WRITES)
        self.effects.append(effect)
        life = life if self.types else Lifetime()
        if not life.keeps:
            self.life, self.ends_ms = life, self._after(life.ttl_s)
            self._cutoff_ms = self.ends_ms if life.ttl_s else None
        elif is_new:
            self.ends_ms = self._after(None)
        elif self.ends_ms and not self._cutoff_ms and type_tag != "register" and renews(effect.step):
            end_ms = self._after(None)  # the key lasts as long as its last member or increment
            self.ends_ms = end_ms and max(end_ms, self.ends_ms)

    def steps_of(self, type_tag: str) -> list[Step]:
        """Return the operations on the value of a type, without those on its expiry."""
        return [*self._steps[type_tag].joined]

    def set_string(self, encoded: bytes, life: Lifetime) -> None:
        """Make the key a string, whatever it was."""
        self.apply(Effect("register", ["put", encoded], life))
        for type_tag in self.types[1:]:
            self.apply(Effect(type_tag, ["delete"], KEPT))

    def count_to(self, text: bytes) -> None:
        """Make the string a number, by an increment that adds up with those of other data centers."""
        self.apply(Effect("register", [ADD, text], KEPT))

    async def states(self, key: bytes, types: Sequence[str]) -> dict[str, Any]:
        """See `Keyspace`."""
        self._check(key)
        return {tag: self.entries[tag].state for tag in self.types if tag in types}

    async def check_absent(self, key: bytes, *known: str) -> None:
        """See `Keyspace`."""
        self._check(key)
        if {*self.types} - {*known}:
            raise WrongType

    async def check_type(self, type_tag: str, key: bytes) -> None:
        """See `Keyspace`."""
        await self.check_absent(key, *(TYPES if self.has(type_tag) else ()))

    async def types_of(self, key: bytes) -> list[str]:
        """See `Keyspace`."""
        self._check(key)
        return self.types

    async def ask(self, type_tag: str, key: bytes, kind: str, *arguments: object) -> Any:
        """See `Keyspace`."""
        self._check(key)
        if kind == "expiry":
            self.reads_expiry = True
            return [self.now_ms, self.ends_ms, self._cutoff_ms]
        return answer(self.entries.get(type_tag) or Entry.empty(type_tag), Query((), kind, arguments), 0)

    def may_expire(self, fields: Entry) -> bool:
        """See `Keyspace`."""
        return "map" in self.read and bool(self.read["map"].expiries) and not fields.is_tombstone

    async def write(
        self,
        type_tag: str,
        key: bytes,
        step: Step,
        guard: Guard = None,
        ttl_s: float | None = None,
    ) -> Any:
        """See `Keyspace`."""
        self._check(key)
        self.apply(Effect(type_tag, step, KEPT if ttl_s is None else Lifetime(ttl_s)))
        if step[0] == SET_EXPIRY:
            return int(self.has(type_tag))
        return outcome_of(self.entries[type_tag].state, step[0], step[1:]) if counts(step[0], step[1:]) else None

    async def write_all(self, type_tag: str, key: bytes, steps: list[Step], guard: Guard = None) -> None:
        """See `Keyspace`."""
        for step in steps:
            await self.write(type_tag, key, step, guard)

    async def put(self, key: bytes, encoded: bytes, ttl_s: float | None) -> None:
        """See `Keyspace`."""
        self._check(key)
        self.set_string(encoded, Lifetime(ttl_s))

    async def increment(self, key: bytes, amount: int) -> int | None:
        """See `Keyspace`. Unless the draft `keeps_counter`, it makes a string: only those have conditional writes."""
        self._check(key)
        if self.types[:1] == ["hll"]:
            raise InvalidRequest("value is not an integer or out of range")
        if not self.keeps_counter or "register" in self.had or self.types[:1] not in ([], ["counter"]):
            return None
        total = sum_of(0 if self.value is None else int(self.value.text), amount)
        self.apply(Effect("counter", ["increment", amount], KEPT))
        return total

    async def atomically(
        self,
        key: bytes,
        change: Callable[["Draft"], Awaitable[T]],
        overwrites: bool = False,
        kind: object = None,
    ) -> T:
        """Run `change`; its effects are committed with all others."""
        self._check(key)
        self.is_conditional = True
        return await change(self)

    async def exclusively(self, key: bytes, claim: Callable[[Keyspace], Awaitable[T]]) -> T:
        """See `Keyspace`."""
        self.is_exclusive = True
        return await claim(self)

    def _after(self, ttl_s: float | None) -> int | None:
        ttl_s = self.default_ttl_s if ttl_s is None else ttl_s
        return self.now_ms + round(1000 * ttl_s) if ttl_s else None

    def _check(self, key: bytes) -> None:
        if key != self.key or not key:
            self.other_key = key if self.other_key is None else self.other_key
            raise second_key(self.key, key)
        self.is_used = self.is_used or self.other_key is None

    def _state(self, type_tag: str) -> Any:
        entry = self.entries.get(type_tag)
        return None if entry is None or entry.state.is_empty else entry.state

    def _change_string(self, operation: str, arguments: list[Any]) -> None:
        value: String | None = None
        read = self.read["register"].context if "register" in self.read else EMPTY
        if operation == "put":
            value = overwritten(self._last, self._counter, arguments[0], read)
        elif operation == ADD:
            before = self.value or (self._last and overwritten(self._last, self._counter, stored(b"0"), read))
            value = incremented(before, arguments[0], read, self.datacenter, self.now_ms)
        self.value, self._last = value, value or self._last
        entry = self.entries.get("register") or Entry.empty("register")
        versions = () if value is None else (Version(Dot(ACTOR, 1), 1, value.encoded),)
        self.entries["register"] = Entry(Register(versions), entry.context)
        self.entries.pop("counter", None)


def history_guard(entry: Entry | None) -> Guard:
    """Return the guard that nothing was written to a value since it was read whole."""
    return guard_of(HISTORY, None, None if entry is None or entry.is_tombstone else entry.context)


def second_key(first: bytes, second: bytes) -> SecondKey:
    """Return the refusal of a script or a watched transaction with two keys."""
    return SecondKey(
        f"a script or a watched transaction must have one key, but {quoted(second)} follows {quoted(first)}"
    )
