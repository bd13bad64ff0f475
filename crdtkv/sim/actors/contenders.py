"""`Contenders`: clients that compete for a few keys with conditional writes, and the checks of what they saw.

They act at the times of the plan's calls, in buckets of their own. One bucket is decided by the first data center. In
the other, each data center has its own keys, and all share one whose entries only have to converge. On one more key,
each conditional write follows a plain or guarded one, which it must see.
"""

import math
from collections.abc import Callable, Hashable, Iterator
from functools import partial
from random import Random
from typing import Any

from crdtkv.causality.dot import Dot
from crdtkv.checking.history import Operation
from crdtkv.checking.linearizable_swaps import Swap, why_swaps_not_linearizable
from crdtkv.checking.violation import Violation
from crdtkv.client.core.calls import Call as CoreCall
from crdtkv.client.core.conditional import Condition, ConditionalWrite, Decided
from crdtkv.client.core.guarded import GuardedWrite
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.reading import Read
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import EXISTS, guard_of
from crdtkv.errors import CrdtkvError
from crdtkv.ids import identity_of, parse_identity, type_in
from crdtkv.quorum.level import LINEARIZABLE, LOCAL_QUORUM
from crdtkv.sim.actors.client_host import ClientHost, host_in_turn
from crdtkv.sim.world.cluster_config import DECIDED_BUCKET, LOCAL_BUCKET
from crdtkv.sim.world.shown import plain, values_of
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.wire.conditional_messages import DELETE, GET, PUT, writes_in

TIMEOUTS_S = (1.0, 3.0, 8.0)
TURN_MS = 100
_SHARED = identity_of(LOCAL_BUCKET, "register", "shared")

_Then = Callable[[Entry | None], None]


class Contenders:
    """All contenders of a run; there are none unless its shape says so."""

    def __init__(self, world: SimWorld) -> None:
        self._world = world
        plan = world.plan
        self._random = Random(f"contenders {plan.seed}")
        self.hosts = [host_in_turn(world, number, "contender", "contender") for number in range(plan.shape.contenders)]
        self._running: dict[CoreCall, Callable[[Any, CrdtkvError | None], None]] = {}
        #: By identity: the calls, and the applied ones with their revisions.
        self._swaps: dict[bytes, list[Swap]] = {}
        self._revisions: dict[bytes, list[tuple[Swap, int]]] = {}
        self._known: dict[tuple[str, bytes], Entry | None] = {}
        self._operations: list[Operation] = []
        self._unseen: list[Violation] = []
        self._unanswered: list[Violation] = []

    @property
    def is_waiting(self) -> bool:
        """Whether a call has not ended."""
        return bool(self._running)

    def start(self) -> None:
        """Schedule the calls."""
        for call in self._world.plan.calls if self.hosts else ():
            self._world.scheduler.after(call.at_s, self._contend)

    def read_everything(self) -> None:
        """Read each key once more, when everything has healed."""

        def answered(identity: bytes, began: float, result: Decided | None, error: CrdtkvError | None) -> None:
            if result is None:
                self._unanswered.append(Violation("convergence", f"all is healed, but {identity!r} fails: {error}"))
            else:
                self._note_read(identity, began, result.entry)

        for host in self.hosts:
            for identity in self._keys_of(host):
                call = ConditionalWrite(identity, Condition(GET, None, []), max(TIMEOUTS_S), Observations())
                self._begin(host, call, partial(answered, identity, self._world.now))

    def violations(self) -> Iterator[Violation]:
        """Yield what the calls show; after several lost disks, decisions may be lost as any write may."""
        yield from self._unanswered
        if self._world.plan.lost_disks > 1:
            return
        yield from self._unseen
        yield from (Violation("retries", f"done more than once: {one}") for one in self._operations if one.repeated)
        for identity, swaps in sorted(self._swaps.items()):
            reason = None if identity == _SHARED else why_swaps_not_linearizable(swaps) or self._why_unordered(identity)
            if reason is not None:
                yield Violation("linearizable", f"{parse_identity(identity)!r}: {reason}")

    def ended(self, call: CoreCall, result: Any, error: CrdtkvError | None) -> None:
        """See `CallUser`."""
        self._running.pop(call)(result, error)

    def page(self, call: CoreCall, page: Any) -> None:
        """See `CallUser`."""

    def _keys_of(self, host: ClientHost) -> list[bytes]:
        keys = [identity_of(DECIDED_BUCKET, "register", "lock"), identity_of(LOCAL_BUCKET, "lww", host.datacenter)]
        return keys if len(self._world.plan.datacenters) == 1 else [*keys, _SHARED]

    def _contend(self) -> None:
        """Let some contenders act on one kind of key, at about the same time."""
        random = self._random
        which = random.randrange(6)
        for host in random.sample(self.hosts, random.randint(1, min(3, len(self.hosts)))):
            keys = self._keys_of(host)
            self._world.scheduler.after(random.uniform(0, 0.01), partial(self._act, host, keys[which % len(keys)]))

    def _act(self, host: ClientHost, identity: bytes) -> None:
        chance, known = self._random.random(), self._known.get((host.name, identity))
        if chance < 0.3:
            self._modify(host, identity, None)
        elif chance < 0.5:
            self._swap(host, identity, PUT, None)
        elif chance < 0.65:
            self._swap(host, identity, PUT, known)
        elif chance < 0.85:
            self._swap(host, identity, GET, None, lambda entry: self._swap(host, identity, DELETE, entry))
        elif chance < 0.93:
            self._read(host, identity)
        else:
            self._write_plainly(host)

    def _modify(self, host: ClientHost, identity: bytes, then: _Then | None) -> None:
        turn = self._random.randbytes(8)

        def write(entry: Entry | None) -> None:
            if then is not None:
                then(entry)
            self._swap(host, identity, PUT, entry, turn=turn)

        self._swap(host, identity, GET, None, write, turn)

    def _swap(
        self,
        host: ClientHost,
        identity: bytes,
        kind: str,
        on: Entry | None,
        then: _Then | None = None,
        turn: bytes = b"",
    ) -> None:
        """Begin a conditional operation that expects the entry `on`; `then` gets the entry of its answer."""
        operation = self._operation(host, identity, kind)
        value = operation.argument.encode() if kind == PUT else None
        expected = writes_in(None if on is None else on.state)
        condition = Condition(kind, value, expected, turn=turn, turn_ms=TURN_MS if turn else 0)
        swap = Swap(_value_of(on), operation.argument, operation.began, math.inf)
        swaps = self._swaps.setdefault(identity, []) if not _is_mixed(identity) else []

        def answered(result: Decided | None, error: CrdtkvError | None) -> None:
            if result is None:
                assert error is not None
                self._world.count("conditions_unknown" if error.maybe_applied else "conditions_refused")
                swaps.extend([swap] if error.maybe_applied else [])
                return
            self._world.count("conditions_held" if result.revision else "conditions_failed", kind != GET)
            self._known[host.name, identity] = result.entry
            if result.revision:
                swaps.append(swap._replace(after=_value_of(result.entry), ended=self._world.now))
                self._revisions.setdefault(identity, []).append((swaps[-1], result.revision))
            elif not _is_mixed(identity):
                self._note_read(identity, swap.began, result.entry)
            if then is not None:
                then(result.entry)

        call = ConditionalWrite(identity, condition, self._random.choice(TIMEOUTS_S), Observations())
        self._begin(host, call, answered)
        self._world.observer.begun(call.operation_id, operation)

    def _read(self, host: ClientHost, identity: bytes) -> None:
        """Read a key plainly, if this data center decides it."""
        if parse_identity(identity).bucket == DECIDED_BUCKET and host.datacenter != self._world.plan.datacenters[0]:
            return
        began = self._world.now
        call = Read(identity, LINEARIZABLE if type_in(identity) == "register" else LOCAL_QUORUM, TIMEOUTS_S[0])

        def answered(entry: bytes | None, error: CrdtkvError | None) -> None:
            if error is None and call.view is not None and call.view.name == host.datacenter:
                self._note_read(identity, began, None if entry is None else Entry.from_bytes(entry))

        self._begin(host, call, answered)

    def _write_plainly(self, host: ClientHost) -> None:
        identity = identity_of(LOCAL_BUCKET, "register", "mixed")
        operation = self._operation(host, identity, PUT)
        self._operations.remove(operation)  # a plain write may be repeated after a loss
        guard = guard_of(EXISTS, None, True) if self._random.random() < 0.5 else None
        mutation = Mutation(PUT, [operation.argument.encode()], guard)
        call = (GuardedWrite if guard else Write)(identity, mutation, LOCAL_QUORUM, 3.0, Observations())

        def check(dot: Dot, entry: Entry | None) -> None:
            if entry is None or dot not in entry.context:
                self._unseen.append(Violation("visibility", f"a conditional read misses {operation}"))

        def answered(reply: Any, error: CrdtkvError | None) -> None:
            if error is None and call.view is not None and call.view.name == host.datacenter:
                self._modify(host, identity, partial(check, Dot(reply.actor, reply.counter)))

        self._begin(host, call, answered)
        self._world.observer.begun(call.operation_id, operation)

    def _operation(self, host: ClientHost, identity: bytes, kind: str) -> Operation:
        key, now = parse_identity(identity), self._world.now
        value = f"c{self._random.getrandbits(48):x}" if kind == PUT else None
        self._operations.append(Operation(host.name, host.datacenter, kind, key.type_tag, key.key.decode(), now, value))
        return self._operations[-1]

    def _begin(self, host: ClientHost, call: CoreCall, answered: Callable[[Any, CrdtkvError | None], None]) -> None:
        self._running[call] = answered
        host.begin(self, call)

    def _note_read(self, identity: bytes, began: float, entry: Entry | None) -> None:
        value = _value_of(entry)
        self._swaps.setdefault(identity, []).append(Swap(value, value, began, self._world.now))

    def _why_unordered(self, identity: bytes) -> str | None:
        """Return a write whose revision is not above that of one before it."""
        applied = self._revisions.get(identity, [])
        for later, higher in applied:
            for earlier, lower in applied:
                if earlier.ended < later.began and lower >= higher:
                    return f"{later} has revision {higher}, after {earlier} had {lower}"
        return None


def _is_mixed(identity: bytes) -> bool:
    return identity.endswith(b"\0mixed")


def _value_of(entry: Entry | None) -> Hashable:
    """Return the value that a reader sees, None if there is none; siblings are a value that nobody wrote."""
    values = [] if entry is None else plain(values_of(entry.state))
    return tuple(values) if len(values) > 1 else next(iter(values), None)
