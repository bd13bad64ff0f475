"""`Users`: the clients of the shared bucket in a mixed run. They carry out the uses of the plan (`plan.uses`).

`progress`: once the faults have stopped, every kind of request succeeds in every data center.
`bounds`: a clock that was corrected stamps no future time.
"""

from collections.abc import Iterator
from dataclasses import replace
from functools import partial
from itertools import groupby

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.checking.violation import Violation
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.scanning import PartitionScan, RangeScan
from crdtkv.errors import UnknownBucket
from crdtkv.ids import identity_prefix
from crdtkv.quorum.level import level_named
from crdtkv.ring.catalog import PAUSED
from crdtkv.ring.token import partition_at
from crdtkv.sim.actors.big_users import BigUsers
from crdtkv.sim.actors.client import wire_arguments
from crdtkv.sim.actors.contenders import Contenders
from crdtkv.sim.actors.growers import Growers
from crdtkv.sim.actors.lockers import Lockers
from crdtkv.sim.actors.restorer import Restorer
from crdtkv.sim.actors.user_calls import Outcome, SharedBucket, UserCalls
from crdtkv.sim.plan.big_uses import BIG, draw_read
from crdtkv.sim.plan.bucket_changes import drops_in
from crdtkv.sim.plan.switches import ALWAYS_IN_EFFECT, OPTIONS
from crdtkv.sim.plan.uses import GROWING, LOCK, VALUE
from crdtkv.sim.plan.workload import Call
from crdtkv.sim.world.host import EPOCH_MS
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.wire.key_range import KeyRange

#: How long after its correction a clock may still stamp its former time, and by how much it may lead afterwards.
CORRECTED_WITHIN_S, LEAD_S = 5.0, 1.0
#: So many callers give up at once; their turns would last longer than a call may take afterwards.
CROWD, MODIFIES_WITHIN_S = 40, 3.0
#: So many uses come behind bursts of reads by the same client.
BACKLOGS, BURST_READS, BURSTS_BEFORE_S = 3, 120, (0.3, 0.15, 0.001)


class Users:
    """All users of a run; there are none unless it is mixed."""

    def __init__(self, world: SimWorld, bucket: SharedBucket, restorer: Restorer) -> None:
        self._world = world
        self._bucket = bucket
        self._restorer = restorer
        self._calls = UserCalls(world, bucket)
        self.hosts = self._calls.hosts
        self._growers = Growers(self._calls)
        self._contenders = Contenders(self._calls)
        self._lockers = Lockers(self._calls)
        self._big = BigUsers(self._calls, self._growers)
        self._wrong: list[Violation] = []

    @property
    def features(self) -> set[str]:
        """The switches that were on, without operations that never succeeded and changes that no node has made."""
        definitions = [
            one for number in range(self._bucket.generations_in_use.stop) for one in self._bucket.definitions_of(number)
        ]
        altered = {option.name for one in definitions for option in one.options if option.version > 1}
        done = {switch for switch, option in OPTIONS.items() if option in altered} | self._calls.succeeded
        done |= {"drop"} if self._bucket.generations_in_use.stop > 1 else set()
        return {name for name in self._world.plan.switches if name in done or name in ALWAYS_IN_EFFECT}

    @property
    def is_waiting(self) -> bool:
        """Whether a call has not ended."""
        return self._calls.is_waiting

    def start(self) -> None:
        """Schedule the uses."""
        for (at_s, _), uses in groupby(self._world.plan.uses, lambda use: (use.at_s, use.client)):
            self._world.scheduler.after(at_s, partial(self._use_all, [*uses]))
        keyed = [use for use in self._world.plan.uses if use.key and "backlogs" in self._world.plan.switches]
        for use in self._calls.random.sample(keyed, min(len(keyed), BACKLOGS)):
            for before_s in BURSTS_BEFORE_S:
                self._world.scheduler.after(max(0.0, use.at_s - before_s), partial(self._read_many, use))

    def why_not_settled(self) -> str:
        """Return what has not converged in the bucket, "" if all has."""
        return self._bucket.why_not_settled() if self.hosts else ""

    def read_meanwhile(self) -> None:
        """Read the keys that grow in each data center, while the cluster recovers from a loss."""
        plan = self._world.plan
        for read in self._reads() if plan.loses_data and not self._calls.is_healed else ():
            for type_tag, key in plan.keys_in(plan.bucket):
                if key == GROWING:
                    self._growers.use(replace(read, type=type_tag, key=key))

    def try_everything(self) -> None:
        """Read every key and write some in each data center, when everything has healed."""
        calls, plan = self._calls, self._world.plan
        while any(node.core and node.core.parts.kernel.step.time.on_trial_ms for node in self._world.nodes.values()):
            self._world.scheduler.run_until(self._world.now + 1.0)
        calls.is_healed = True
        if plan.loses_data:  # a session cannot see again what is lost
            calls.observations = [Observations() for _ in self.hosts]
        for read in self._reads():
            for type_tag, key in plan.keys_in(plan.bucket):
                use = replace(read, type=type_tag, key=key)
                self._use(use)
                if key in (GROWING, VALUE):
                    self._scan(replace(use, kind="scan"))
            self._wait()
            self._write_last(read)
        for type_tag in (type_tag for type_tag, key in plan.keys_in(plan.bucket) if key == BIG):
            read = calls.random.choice([*self._reads()])
            self._use(replace(read, kind=draw_read(calls.random, type_tag), type=type_tag, key=BIG))
            self._world.scheduler.run_until(self._world.now)  # its task begins
            self._wait()

    def violations(self) -> Iterator[Violation]:
        """Yield what the calls show."""
        if self.hosts:
            self._bucket.check_catalog(drops_in(self._world.plan.incidents))
        yield from self._contenders.violations()
        yield from self._lockers.violations()
        for failure in self._calls.failures:
            if self._bucket.exists or not isinstance(failure.error, UnknownBucket):
                yield Violation("progress", f"all is healed, but {failure.use} fails: {failure.error!r}")
        yield from self._wrong

    def _reads(self) -> Iterator[Call]:
        """Yield a quorum read without a key for one user in each data center."""
        for user, host in enumerate(self.hosts[: len(self._world.plan.datacenters)]):
            if host.datacenter != self._world.hidden:
                yield Call(0.0, user, host.datacenter, "get", "", "", None, "LOCAL_QUORUM", False)

    def _use_all(self, uses: list[Call]) -> None:
        """Begin the simultaneous uses of one user; its adds reach their coordinator in one step."""
        with self._calls.together(uses[0].client):
            for use in uses:
                if use.kind == "grow":
                    self._use(use)
        for use in uses:
            if use.kind != "grow":
                self._use(use)

    def _read_many(self, use: Call) -> None:
        """Put a backlog before a use, so that its coordinator paces it."""
        read = replace(use, kind="get", type="register", level="LOCAL_QUORUM")
        with self._calls.together(use.client):
            for number in range(BURST_READS if use.datacenter != self._world.hidden else 0):
                self._calls.read(replace(read, key=f"unwritten {number}"), lambda _: None)

    def _use(self, use: Call) -> None:
        if use.datacenter == self._world.hidden:
            return
        if not self._calls.is_healed:
            self._restorer.after(use, self._world.plan.bucket)
        if use.kind == "scan":
            self._scan(use)
        elif use.key == GROWING:
            self._growers.use(use)
        elif use.key == VALUE:
            self._contenders.use(use)
        elif use.kind == "lock":
            self._lockers.use(use)
        elif use.kind == "get":
            self._calls.read(use, lambda _: None)
        elif use.key == BIG:
            self._big.use(use)
        else:
            self._calls.write(use, use.kind, wire_arguments(use), use.ttl_ms or None, lambda _: None)

    def _scan(self, use: Call) -> None:
        """Read all keys of a type as a range, and scan the partition of the one that grows."""
        calls, plan = self._calls, self._world.plan
        identity, prefix = calls.identity(replace(use, key=GROWING)), identity_prefix(plan.bucket, use.type)
        asked = calls.random.choice((1, 500)), level_named(use.level), calls.timeout_s(), calls.observations[use.client]

        def scanned(rows: dict[bytes, bytes], sites: set[str], outcome: Outcome) -> None:
            if outcome.result is not None:
                rows.update(outcome.result.rows)
                sites.add(outcome.site)
            elif outcome.error is None and sites:
                read = outcome._replace(site=sites.pop() if len(sites) == 1 else "")
                self._growers.check(read, use.type, rows.get(identity))

        partition = partition_at(identity, plan.shape.partitions)
        keys = KeyRange((prefix,), reverse=calls.random.random() < 0.5)
        for scan in (PartitionScan(partition, (prefix,), *asked), RangeScan(keys, False, *asked, skips=asked[0] == 1)):
            calls.begin(use, scan, partial(scanned, {}, set()))

    def _write_last(self, read: Call) -> None:
        """Write conditionally, unless that is paused, and then plainly as a client that has seen no timestamp."""
        world, definition = self._world, self._bucket.definition
        is_paused = definition is not None and definition.decider == PAUSED
        for type_tag, key in () if is_paused else world.plan.keys_in(world.plan.bucket):
            if key == VALUE:
                self._modify_last(replace(read, kind="modify", type=type_tag, key=key))
            elif key == LOCK:
                self._use(replace(read, kind="lock", type=type_tag, key=key, argument=0.0, ttl_ms=3000))
                self._wait()
        while world.clock_error_s(world.now - CORRECTED_WITHIN_S) > world.clock_error_s(world.now):
            world.scheduler.run_until(world.now + 1.0)

        def stamped(write: Outcome) -> None:
            lead_s = 0.0 if write.error else (wall_ms_of(write.result.timestamp) - EPOCH_MS) / 1000 - write.ended
            if lead_s > write.clock_error_s + LEAD_S:
                self._wrong.append(
                    Violation("bounds", f"all clocks are right, but {write.result} is {lead_s:.0f} s ahead")
                )

        self._calls.observations[read.client] = Observations()
        for key in ("a", "b", "c"):
            use = replace(read, kind="put", type="lww", key=f"last {read.datacenter} {key}")
            self._calls.write(use, "put", [b"v"], 0, stamped)
        self._wait()

    def _modify_last(self, use: Call) -> None:
        """Modify a key; callers before it that have given up must not hold it up."""
        for _ in range(CROWD if {"cancels", "modify"} <= {*self._world.plan.switches} else 0):
            self._contenders.give_up_turn(use)
        self._wait()
        began = self._world.now
        self._use(use)
        self._wait()
        if self._world.now > began + MODIFIES_WITHIN_S:
            self._wrong.append(Violation("progress", f"all is healed, but {use} takes {self._world.now - began:.1f} s"))

    def _wait(self) -> None:
        while self._calls.is_waiting:
            self._world.scheduler.run_until(self._world.now + 0.05)
