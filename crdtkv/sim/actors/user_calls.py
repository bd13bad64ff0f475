"""`UserCalls`: the calls in flight on the shared bucket, and where and in which generation each took effect.

Guarantees hold within one generation of a bucket, and most within one data center. A client learns neither, so each
`Outcome` has what the definitions of all nodes allow; a check leaves out what it cannot place.
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from itertools import pairwise
from random import Random
from typing import Any, NamedTuple, Protocol

from crdtkv.causality.seen import Seen
from crdtkv.checking.history import Operation
from crdtkv.client.core.calls import Call as CoreCall
from crdtkv.client.core.guarded import GuardedWrite
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.querying import QueryRead
from crdtkv.client.core.reading import Read
from crdtkv.client.core.sessions import SessionRead
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.crdt.guards import EXISTS, PLAIN, guard_of
from crdtkv.crdt.queries import Query
from crdtkv.errors import CrdtkvError, ReadTimeout
from crdtkv.ids import identity_of
from crdtkv.quorum.level import level_named
from crdtkv.ring.catalog import PAUSED, Definition
from crdtkv.sim.actors.client_host import host_in_turn
from crdtkv.sim.plan.uses import switches_used_by
from crdtkv.sim.plan.workload import Call
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.sim.world.stored import violated
from crdtkv.sim.world.unconfirmed_time import UnconfirmedTime

TIMEOUTS_S = (1.0, 3.0, 8.0)


class SharedBucket(Protocol):
    """What `monitors.changing_bucket` knows."""

    generations: dict[str, set[int]]
    unconfirmed_time: UnconfirmedTime
    filling_s: dict[str, float]
    contested_s: dict[bytes, float]

    @property
    def definition(self) -> Definition | None:
        """The definition that all nodes have in the end."""
        ...

    @property
    def exists(self) -> bool:
        """Whether the bucket exists in the end."""
        ...

    @property
    def generations_in_use(self) -> range:
        """The generations in which a request may be carried out now."""
        ...

    @property
    def sole_holder(self) -> str:
        """The data center that alone serves the bucket, if there is one."""
        ...

    def definitions_of(self, generation: int) -> list[Definition]:
        """Return the definitions of a generation that nodes have used so far."""
        ...

    def why_not_settled(self) -> str:
        """Return how definitions or disks differ from what they should be."""
        ...

    def check_catalog(self, drops: int) -> None:
        """Check the final definition."""
        ...


class Outcome(NamedTuple):
    """The end of a call, or one page of it; `error` is None if it has succeeded.

    `site` is the data center whose replicas have served it, "" if that is unknown. `clock_error_s` is the most by which
    a clock was off meanwhile. `deciders` are the deciding data centers of its generation so far; it
    `has_one_decider` if no two could decide at its time.
    """

    use: Call
    result: Any
    error: CrdtkvError | None
    began: float
    ended: float
    generations: range
    site: str
    clock_error_s: float
    deciders: list[str | None]
    has_one_decider: bool

    @property
    def generation(self) -> int | None:
        """The generation in which it took effect, None if there may be several."""
        return self.generations[0] if len(self.generations) == 1 else None


Then = Callable[[Outcome], None]


class _Running(NamedTuple):
    use: Call
    then: Then
    began: float
    generations: range
    sole_holder: str
    deciders: list[str | None]


class UserCalls:
    """The clients of all users. Once it `is_healed`, calls have the longest timeout, and `failures` has the errors."""

    def __init__(self, world: SimWorld, bucket: SharedBucket) -> None:
        self.world = world
        self.bucket = bucket
        plan = world.plan
        self.random = Random(f"users {plan.seed}")
        self.hosts = [host_in_turn(world, number, "user", "user") for number in range(plan.shape.users)]
        self.observations = [Observations(Seen() if "sessions" in plan.switches else None) for _ in self.hosts]
        self._running: dict[CoreCall, _Running] = {}
        self._burst: list[CoreCall] | None = None
        self._burst_timeout_s = 0.0
        self.is_healed = False
        self.failures: list[Outcome] = []
        #: The switches of the operations that have succeeded before that.
        self.succeeded: set[str] = set()

    @property
    def is_waiting(self) -> bool:
        """Whether a call has not ended."""
        return bool(self._running)

    @property
    def keeps_decisions(self) -> bool:
        """Whether no majority of replicas may lose its disks."""
        plan = self.world.plan
        return plan.lost_disks == 0 or (
            plan.lost_disks == 1 and plan.shape.replicas > 1 and "factor" not in plan.switches
        )

    def timeout_s(self) -> float:
        """Draw a timeout; the calls of a burst share one."""
        if self._burst is not None:
            return self._burst_timeout_s
        return max(TIMEOUTS_S) if self.is_healed else self.random.choice(TIMEOUTS_S)

    def identity(self, use: Call) -> bytes:
        """Return the identity of the key of a use."""
        return identity_of(self.world.plan.bucket, use.type, use.key)

    def read(self, use: Call, then: Then) -> CoreCall:
        """Read a key, in the user's session if there is one."""
        asked, observations = (
            (self.identity(use), level_named(use.level), self.timeout_s()),
            self.observations[use.client],
        )
        call = Read(*asked) if observations.seen is None else SessionRead(*asked, observations)
        self.begin(use, call, then)
        return call

    def query(self, use: Call, query: Query, then: Then) -> CoreCall:
        """Ask about a collection, outside any session."""
        call = QueryRead(self.identity(use), query, level_named(use.level), self.timeout_s())
        self.begin(use, call, then)
        return call

    def write(self, use: Call, operation: str, arguments: list[object], ttl_ms: int | None, then: Then) -> CoreCall:
        """Write a key; with a guard, only if it exists."""
        guard = guard_of(PLAIN if use.guard == PLAIN else EXISTS, None, True) if use.guard else None
        mutation = Mutation(operation, arguments, guard, ttl_ms)
        kind, observations = GuardedWrite if use.guard else Write, self.observations[use.client]
        if use.level == "LINEARIZABLE" and observations.seen is None:
            observations = Observations()  # its order must not rest on the timestamps that its client has seen
        call = kind(self.identity(use), mutation, level_named(use.level), self.timeout_s(), observations)
        self.begin(use, call, then)
        host, key = self.hosts[use.client], f"{self.world.plan.bucket}/{use.key}"
        begun = Operation(host.name, host.datacenter, operation, use.type, key, self.world.now)
        # A call of a burst gets its id when the burst begins.
        self.world.scheduler.after(0.0, lambda: self.world.observer.begun(call.operation_id, begun))
        return call

    def begin(self, use: Call, call: CoreCall, then: Then) -> None:
        """Begin a call; `then` gets its pages and its end, also if the user cancels it."""
        generations = self.bucket.generations_in_use
        deciders = self._deciders(generations.start)
        self._running[call] = _Running(use, then, self.world.now, generations, self.bucket.sole_holder, deciders)
        if use.cancel_s:
            self.world.scheduler.after(use.cancel_s, lambda: None if call.is_over else self.cancel(use, call))
        if self._burst is None:
            self.hosts[use.client].begin(self, call)
        else:
            self._burst.append(call)

    @contextmanager
    def together(self, user: int) -> Iterator[None]:
        """Begin the calls that a user makes in this block in one step of its client, so that they share frames."""
        self._burst_timeout_s = self.timeout_s()
        burst = self._burst = list[CoreCall]()
        yield
        self._burst = None
        if burst:
            self.hosts[user].begin(self, *burst)

    def cancel(self, use: Call, call: CoreCall) -> None:
        """Let the caller of a call go; if that has not ended, its outcome is unknown."""
        self.hosts[use.client].cancel(call)
        if call in self._running:
            self.world.count("calls_canceled")
            error = CrdtkvError("canceled")
            error.maybe_applied = True
            running = self._running.pop(call)
            running.then(self._outcome(running, None, error, ""))

    def holders(self, generation: int | None) -> tuple[str, ...]:
        """Return the data centers of a generation; none if it is unknown, or has been moved."""
        found = (
            set()
            if generation is None
            else {one.placement.datacenters for one in self.bucket.definitions_of(generation)}
        )
        return (found.pop() or self.world.plan.datacenters) if len(found) == 1 else ()

    def _deciders(self, generation: int | None) -> list[str | None]:
        """Return the deciding data centers of a generation, in order; none if two may have decided at once."""
        definitions = [] if generation is None else self.bucket.definitions_of(generation)
        options = {one for each in definitions for one in each.options if one.name == "conditional_datacenter"}
        deciders = [
            Definition("", 0, (one,)).decider for one in sorted(options, key=lambda one: (one.version, one.text))
        ]
        is_orderly = all(PAUSED in pair or pair[0] == pair[1] for pair in pairwise(deciders))
        return [*dict.fromkeys(deciders)] if is_orderly else []

    def conditional_order(self, outcome: Outcome) -> str:
        """Return the data center that has decided, "" if that is unknown; a chain of them has the name of the first."""
        deciders, home = outcome.deciders, outcome.use.datacenter
        if deciders == [None]:
            return home if home in self.holders(outcome.generation) else ""
        return "" if not deciders or None in deciders else deciders[0] or ""

    def ended(self, call: CoreCall, result: Any, error: CrdtkvError | None) -> None:
        """See `CallUser`."""
        running, view = self._running.pop(call), getattr(call, "view", None) if error is None else None
        outcome = self._outcome(running, result, error, "" if view is None else view.name)
        if isinstance(error, ReadTimeout) and self.world.plan.is_calm and outcome.ended < outcome.began + 0.5:
            violated("progress", f"nothing fails, but a read times out at once: {outcome}")
        if error is not None and self.is_healed:
            self.failures.append(outcome)
        if error is None and not self.is_healed:
            self.succeeded |= switches_used_by(running.use)
        running.then(outcome)

    def page(self, call: CoreCall, page: Any) -> None:
        """See `CallUser`."""
        if (running := self._running.get(call)) is not None:
            running.then(self._outcome(running, page, None, page.view.name))

    def _outcome(self, running: _Running, result: Any, error: CrdtkvError | None, asked: str) -> Outcome:
        now, later = self.world.now, self.bucket.generations_in_use
        generations = range(min(running.generations.start, later.start), later.stop)
        generation = generations[0] if len(generations) == 1 else None
        was_filling = running.began <= self.bucket.filling_s.get(asked, -1.0)
        site = asked if asked in self.holders(generation) and not was_filling else ""
        deciders = self._deciders(generation)
        # A call from the time when each data center decided may learn of its success only after one was named.
        is_named = _ends_named(deciders) and (None not in deciders or _ends_named(running.deciders))
        has_one = is_named or (deciders == [None] and running.sole_holder == self.bucket.sole_holder != "")
        clock_error_s = self.world.clock_error_s(running.began)
        return Outcome(
            running.use, result, error, running.began, now, generations, site, clock_error_s, deciders, has_one
        )


def _ends_named(deciders: list[str | None]) -> bool:
    return bool(deciders) and deciders[-1] not in (None, PAUSED)
