"""`Contenders`: users that write one register and one lww, conditionally and plainly; `value_history` checks them.

Unless `races` is switched on, a write waits for those with which it would merge, so that all writes have an order.
"""

import math
from collections import deque
from collections.abc import Hashable, Iterator
from functools import partial

from crdtkv.checking.linearizable_swaps import ANY, Swap
from crdtkv.checking.violation import Violation
from crdtkv.client.core.conditional import Condition, ConditionalWrite
from crdtkv.client.core.modifying import Modify
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.entry import Entry
from crdtkv.sim.actors.user_calls import Outcome, UserCalls
from crdtkv.sim.actors.value_history import PLAIN, Access, may_overlap, value_of, violations_in
from crdtkv.sim.plan.workload import Call
from crdtkv.wire.conditional_messages import DELETE, GET, PUT, timed_writes_in, writes_in

#: After healing, a request has reached its proposer within this time.
ARRIVED_WITHIN_S = 0.25
#: A use that has waited so long for others is left out.
WAITS_S = 3.0


class Contenders:
    """The uses of the keys that hold one value."""

    def __init__(self, calls: UserCalls) -> None:
        self._calls = calls
        self._world = calls.world
        #: By type and key.
        self._accesses: dict[tuple[str, str], list[Access]] = {}
        #: By user and type: the entry of its last conditional call.
        self._known: dict[tuple[int, str], Entry | None] = {}
        self._waiting: deque[tuple[float, Call]] = deque()
        self._writing: list[Call] = []
        self._values = 0

    def use(self, use: Call) -> None:
        """Begin a use, or let it wait."""
        if use.kind == "touch":
            # It stays out of the history: no call may find that it has changed a value, or whether that expires.
            self._calls.write(use, use.kind, [], None, lambda _: None)
        else:
            self._waiting.append((self._world.now, use))
            self._admit()

    def give_up_turn(self, use: Call) -> None:
        """Begin a `modify` whose caller goes before it writes, but after its read has arrived."""
        calls = self._calls
        read = Modify(calls.identity(use), None, False, calls.timeout_s(), calls.observations[use.client])
        calls.begin(use, read, lambda _: None)
        self._world.scheduler.after(ARRIVED_WITHIN_S, partial(calls.cancel, use, read))

    def violations(self) -> Iterator[Violation]:
        """Yield what the calls show; after several lost disks, decisions may be lost as any write may."""
        plan = self._world.plan
        for key, accesses in sorted(self._accesses.items()) if self._calls.keeps_decisions else ():
            for violation in violations_in(accesses, self._world.clock_error_s(0), plan.collects):
                yield Violation(violation.invariant, f"{key}: {violation.story}")

    def _admit(self) -> None:
        while self._waiting:
            since, use = self._waiting[0]
            if self._must_wait(use):
                return
            self._waiting.popleft()
            if self._world.now < since + WAITS_S:
                self._writing += [use] if use.kind != "get" else []
                self._begin(use)

    def _must_wait(self, use: Call) -> bool:
        """Return whether a write would merge with one in flight, or a read would overtake its user's write."""
        others = [] if "races" in self._world.plan.switches else [one for one in self._writing if one.type == use.type]
        if use.kind == "get":
            return any(one.client == use.client for one in others)
        return not all(may_overlap(one.kind, use.kind) for one in others)

    def _finish(self, use: Call) -> None:
        self._writing.remove(use)
        self._admit()

    def _begin(self, use: Call) -> None:
        if use.kind == "get":
            self._calls.read(use, self._was_read)
        elif use.kind in PLAIN:
            self._write_plainly(use)
        elif use.kind == "swap" and self._renews(use):
            self._swap(use, SET_EXPIRY, self._known[use.client, use.type])
        elif use.kind in ("claim", "swap"):
            self._swap(use, PUT, self._known.get((use.client, use.type)) if use.kind == "swap" else None)
        elif use.kind == "take":
            self._swap(use, GET, None)
        else:
            calls, keeps_ttl = self._calls, use.kind == "keep"
            read = Modify(calls.identity(use), use.ttl_ms, keeps_ttl, calls.timeout_s(), calls.observations[use.client])
            calls.begin(use, read, partial(self._decided, read, None, None))

    def _renews(self, use: Call) -> bool:
        """Return whether a swap sets only the expiry, as about every second one of a value does."""
        known = self._known.get((use.client, use.type))
        if self._values % 2 or known is None or value_of(known) is None:
            return False
        if known.own_expiries and use.type == "lww" and "touch" in self._world.plan.switches:
            return False  # a touch that renews the value is a plain write, and would merge with this one
        return any(view.features.conditional_expiry for view in self._calls.hosts[use.client].core.routing.views)

    def _was_read(self, read: Outcome) -> None:
        if read.error is None and read.use.level in ("LINEARIZABLE", "LOCAL_QUORUM"):
            entry = None if read.result is None else Entry.from_bytes(read.result)
            self._note(Access(_read_of(entry, read), read, self._plain_order(read), entry))

    def _write_plainly(self, use: Call) -> None:
        value = self._new_value() if use.kind == "put" else None

        def ended(write: Outcome) -> None:
            if write.error is None or write.error.maybe_applied or use.guard:
                swap = _write_of(ANY, ANY if use.kind == "set_expiry" else value, write)
                is_once = not self._world.plan.loses_data  # else a retry may apply it again
                is_ordered = use.level == "LINEARIZABLE" and is_once
                self._note(Access(swap, write, self._plain_order(write) if is_ordered else ""))
            self._finish(use)

        self._calls.write(use, use.kind, [] if value is None else [value.encode()], use.ttl_ms, ended)

    def _swap(self, use: Call, kind: str, on: Entry | None) -> None:
        """Begin a conditional operation that expects the entry `on`."""
        calls, value = self._calls, self._new_value() if kind == PUT else None
        expected = timed_writes_in(on) if kind == SET_EXPIRY else writes_in(None if on is None else on.state)
        condition = Condition(kind, None if value is None else value.encode(), expected, use.ttl_ms)
        call = ConditionalWrite(calls.identity(use), condition, calls.timeout_s(), calls.observations[use.client])
        calls.begin(use, call, partial(self._decided, call, on, ANY if kind == SET_EXPIRY else value))

    def _decided(self, call: ConditionalWrite, on: Entry | None, value: str | None, outcome: Outcome) -> None:
        """Enter a conditional operation into the history, and go on with the next step of its use."""
        use, order, swap = outcome.use, self._calls.conditional_order(outcome), _write_of(value_of(on), value, outcome)
        if outcome.error is not None:
            if outcome.error.maybe_applied and call.operation != GET:
                self._note(Access(swap, outcome, order))
            self._finish(use)
            return
        revision, entry = outcome.result
        self._world.count("conditions_held" if revision else "conditions_failed", call.operation != GET)
        self._known[use.client, use.type] = entry
        self._note(
            Access(swap, outcome, order, None, revision)
            if revision
            else Access(_read_of(entry, outcome), outcome, order, entry)
        )
        if isinstance(call, Modify) and not revision:
            value = self._new_value()
            write = call.then(outcome.result, value.encode())
            self._calls.begin(use, write, partial(self._decided, write, entry, value))
        elif call.operation == GET:
            self._swap(use, DELETE, entry)
        else:
            self._finish(use)

    def _plain_order(self, outcome: Outcome) -> str:
        """Return the data center that has served a plain call, unless it may have stopped deciding."""
        site = outcome.site
        if outcome.error is not None and outcome.use.datacenter in self._calls.holders(outcome.generation):
            site = outcome.use.datacenter  # `LINEARIZABLE` never fails over
        return site if len(outcome.deciders) == 1 else ""

    def _new_value(self) -> str:
        self._values += 1
        return f"v{self._values}"

    def _note(self, access: Access) -> None:
        self._accesses.setdefault((access.outcome.use.type, access.outcome.use.key), []).append(access)


def _read_of(entry: Entry | None, read: Outcome) -> Swap:
    value = value_of(entry)
    saw_expiry = None if entry is None or value is None else entry.expires_at is not None
    return Swap(value, value, read.began, read.ended, saw_expiry=saw_expiry)


def _write_of(before: Hashable, after: Hashable, write: Outcome) -> Swap:
    use = write.use
    expires_at = None if use.kind == "keep" else write.began + use.ttl_ms / 1000 - 0.01 if use.ttl_ms else math.inf
    return Swap(before, after, write.began, write.ended if write.error is None else math.inf, expires_at)
