"""`BucketUsers`: the clients of the bucket that changes (`plan.bucket_changes`), and what they must see.

Clients add unique members to a few sets and read them, all the time and most often around a change.

- `no-lost-write`: the last generation of the bucket ends with every member that was acknowledged in it.
- `generation`: no read mixes generations.
- `visibility`: quorums overlap while only the replication factor or the time to live changes.
"""

from collections.abc import Callable, Iterator
from functools import partial
from random import Random
from typing import Any, NamedTuple, Protocol

from crdtkv.checking.history import Operation
from crdtkv.checking.violation import Violation
from crdtkv.client.core.calls import Call as CoreCall
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.reading import Read
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.errors import CrdtkvError, UnknownBucket
from crdtkv.ids import identity_of
from crdtkv.quorum.level import LOCAL_QUORUM, level_named
from crdtkv.ring.catalog import Definition
from crdtkv.sim.actors.client_host import ClientHost, host_in_turn
from crdtkv.sim.plan.bucket_changes import CHANGING_BUCKET, drops_in
from crdtkv.sim.plan.incidents import BUCKET_CHANGED
from crdtkv.sim.world.shown import members_in
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.sim.world.stored import violated

KEYS = ("a", "b", "c", "d")
LEVELS = ("ANY", "ONE", "SLOPPY_QUORUM", "LOCAL_QUORUM", "LOCAL_QUORUM", "LOCAL_QUORUM")
TIMEOUTS_S = (1.0, 2.0, 5.0)
CALLS_AROUND_A_CHANGE = 12

_Answered = Callable[[Any, CrdtkvError | None], None]


class BucketOnDisks(Protocol):
    """What `monitors.changing_bucket` knows."""

    generations: dict[str, set[int]]

    @property
    def definition(self) -> Definition | None:
        """The definition that all nodes have in the end."""
        ...

    @property
    def exists(self) -> bool:
        """Whether the bucket exists in the end."""
        ...

    def why_not_settled(self) -> str:
        """Return how definitions or disks differ from what they should be."""
        ...

    def check_catalog(self, drops: int) -> None:
        """Check the final definition."""
        ...


class _Added(NamedTuple):
    """An acknowledged write; `quorum_in` is the data center in which a quorum has it, or ""."""

    key: str
    member: str
    quorum_in: str


class BucketUsers:
    """All users of a run; there are none unless its shape says so."""

    def __init__(self, world: SimWorld, bucket: BucketOnDisks) -> None:
        self._world = world
        self._bucket = bucket
        self._random = Random(f"bucket users {world.plan.seed}")
        self.hosts = [
            host_in_turn(world, number, "user", "bucket user") for number in range(world.plan.shape.bucket_users)
        ]
        self._running: dict[CoreCall, _Answered] = {}
        self._writes = 0
        self._added: list[_Added] = []
        self._changes = [incident for incident in world.plan.incidents if incident.kind == BUCKET_CHANGED]
        self._drops = drops_in(self._changes)
        #: Whether the bucket is in all data centers for its whole life.
        self._stays = not self._drops and not any("datacenters" in change.other for change in self._changes)
        # By a clock that is years ahead, any time to live has passed.
        self._keeps_writes = world.plan.has_good_clocks and not world.plan.loses_data
        self._wrong: list[Violation] = []

    def start(self) -> None:
        """Schedule the calls."""
        plan, random = self._world.plan, self._random
        times = [call.at_s for call in plan.calls] if self.hosts else []
        for at_s in (change.at_s for change in self._changes):
            times += [at_s + random.choice((0.2, 3.0)) * random.uniform(-0.3, 1) for _ in range(CALLS_AROUND_A_CHANGE)]
        for at_s in times:
            self._world.scheduler.after(min(max(0.0, at_s), plan.seconds), self._use)

    def why_not_quiet(self) -> str:
        """Return what has not ended or converged, "" if all has."""
        if self._running:
            return "the users of the bucket wait for answers"
        return self._bucket.why_not_settled() if self.hosts else ""

    def read_everything(self) -> None:
        """Read each key with each client, when everything has healed."""
        for host in self.hosts:
            for key in KEYS:
                self._begin(host, Read(_identity(key), LOCAL_QUORUM, max(TIMEOUTS_S)), partial(self._read_finally, key))

    def violations(self) -> Iterator[Violation]:
        """Yield what the last reads show."""
        if self.hosts:
            self._bucket.check_catalog(self._drops)
        yield from self._wrong

    def ended(self, call: CoreCall, result: Any, error: CrdtkvError | None) -> None:
        """See `CallUser`."""
        self._running.pop(call)(result, error)

    def page(self, call: CoreCall, page: Any) -> None:
        """See `CallUser`."""

    def _use(self) -> None:
        act = self._add if self._random.random() < 0.65 else self._read
        act(self._random.choice(self.hosts), self._random.choice(KEYS))

    def _add(self, host: ClientHost, key: str) -> None:
        self._writes += 1
        member, level = f"m{self._writes}", level_named(self._random.choice(LEVELS))
        mutation = Mutation("add", [member.encode()])
        call = Write(_identity(key), mutation, level, self._random.choice(TIMEOUTS_S), Observations())

        def answered(_: Any, error: CrdtkvError | None) -> None:
            if error is None:
                assert call.view is not None
                self._added.append(_Added(key, member, call.view.name if level == LOCAL_QUORUM else ""))

        self._begin(host, call, answered)
        operation = Operation(
            host.name, host.datacenter, "add", "set", f"{CHANGING_BUCKET}/{key}", self._world.now, member
        )
        self._world.observer.begun(call.operation_id, operation)

    def _read(self, host: ClientHost, key: str) -> None:
        call, before = Read(_identity(key), LOCAL_QUORUM, TIMEOUTS_S[0]), [*self._added]

        def answered(entry: bytes | None, error: CrdtkvError | None) -> None:
            if error is not None:
                return
            assert call.view is not None
            members = members_in(entry)
            if members and not set.intersection(*(self._bucket.generations[member] for member in members)):
                violated("generation", f"a read of {key} mixes generations: {members}")
            if self._stays and self._keeps_writes:
                owed = [one.member for one in before if (one.key, one.quorum_in) == (key, call.view.name)]
                if missing := sorted({*owed} - {*members}):
                    violated("visibility", f"a quorum read of {key} in {call.view.name} misses {missing}")

        self._begin(host, call, answered)

    def _read_finally(self, key: str, entry: bytes | None, error: CrdtkvError | None) -> None:
        definition, exists = self._bucket.definition, self._bucket.exists
        if (error is not None) if exists else not isinstance(error, UnknownBucket):
            self._wrong.append(Violation("convergence", f"{definition} in the end, but reading {key} gives {error!r}"))
        elif exists:
            generation, members = definition.generation if definition is not None else 0, members_in(entry)
            written = self._bucket.generations
            owed = [one.member for one in self._added if one.key == key and written[one.member] == {generation}]
            self._world.count("recreated_buckets_read", bool(generation and members))
            if old := [member for member in members if generation not in written[member]]:
                self._wrong.append(Violation("generation", f"{key} ends with {old} of a dropped bucket"))
            if (lost := sorted({*owed} - {*members})) and self._keeps_writes:
                self._wrong.append(Violation("no-lost-write", f"{key} of {CHANGING_BUCKET} ends without {lost}"))

    def _begin(self, host: ClientHost, call: CoreCall, answered: _Answered) -> None:
        self._running[call] = answered
        host.begin(self, call)


def _identity(key: str) -> bytes:
    return identity_of(CHANGING_BUCKET, "set", key)
