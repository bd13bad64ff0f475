"""`Run`: one simulated run: faults and calls, then healing until the cluster is quiet, then the checks.

The cluster becomes quiet without intervention: within a bounded time every outbox empties, every call ends, all nodes
have the same topology, and all replicas hold the same bytes (`convergence`). Where tombstones are collected, the
streams then deliver once more what they still hold; nothing may come back. Then every key is read in every data center,
and the whole history is checked.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import groupby

from crdtkv.checking.history import Operation
from crdtkv.checking.verdict import judge
from crdtkv.checking.violation import Violation
from crdtkv.ids import identity_of
from crdtkv.node.kernel.standing import ASKING
from crdtkv.ring.token import storage_key_of
from crdtkv.ring.topology import Topology
from crdtkv.sim.actors.chaos import Chaos
from crdtkv.sim.actors.client_host import LINKED_WITHIN_S
from crdtkv.sim.cluster import SimCluster
from crdtkv.sim.plan.fault_classes import MINORITY
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.plan.switches import pairs_of
from crdtkv.sim.plan.workload import NO_KEY, Call
from crdtkv.sim.world.host import SimNode
from crdtkv.sim.world.stored import InvariantViolated, violated
from crdtkv.storage import rows

#: The virtual time within which a healed cluster must be quiet, and the interval of the checks for that.
QUIET_WITHIN_S = 120.0
#: The same if tombstones of several data centers must be collected.
COLLECTED_WITHIN_S = 300.0
CHECK_EVERY_S = 1.0
#: The same for watchers, which must receive all changes after that.
SETTLED_WITHIN_S = 30.0
CHECK_WATCHERS_EVERY_S = 0.5
#: The time within which a watcher has every write of a quorum, although the fault of a minority lasts.
PROGRESS_WITHIN_S = 20.0
FIRST_START_WITHIN_S = 20.0
READ_WITHIN_S = 6.0
READ_STEP_S = 0.1
CLIENTS_WAIT = "clients wait for answers"
CALLS_IN_FLIGHT = "calls in flight"
#: A run waits for the collection of entries that expire so soon; it has fewer keys than `NOTES_MAX`.
EXPIRES_WITHIN_MS = 60_000
NOTES_MAX = 1000


class Run:
    """One run; `execute` carries it out."""

    def __init__(self, plan: Plan) -> None:
        self.plan = plan
        self.cluster = SimCluster(plan)
        self._world = self.cluster.world
        self._scheduler = self._world.scheduler
        self._reader = self.cluster.clients[-1]
        self._keys = plan.keys

    @property
    def history(self) -> list[Operation]:
        """All operations of all clients, in the order in which they began."""
        operations = [operation for client in self.cluster.clients for operation in client.history]
        return sorted(operations, key=lambda operation: operation.began)

    def execute(self) -> None:
        """Go through both phases, and check the history.

        Raises:
            InvariantViolated: some invariants do not hold.
            AssertionError: an assertion of the product fails.
        """
        self._wait_for_members()
        self._world.connect_clients()
        self._scheduler.run_until(self._scheduler.now + LINKED_WITHIN_S)
        self._break()
        self._wait_for_quiet()
        if self.plan.collects:
            self._deliver_old_messages()
            self._wait_for_quiet()
        self._until_nothing_is_cleared(self._wait_for_watchers)
        self.cluster.monitors.watch.check(self.cluster.watchers)
        self._until_nothing_is_cleared(self._read_everything)
        self.cluster.users.try_everything()
        # These reads repair replicas: they write a tombstone back to a replica that has just collected it.
        self._wait_for_quiet()
        if "archive" in self.plan.switches:
            self._check_archive()
        self._check()

    def _break(self) -> None:
        """Carry out the calls and the incidents of the plan, then heal everything."""
        plan, began_s = self.plan, self._scheduler.now
        chaos = Chaos(self._world, self.cluster.operator)
        for (at_s, _, _), together in groupby(plan.calls, lambda call: (call.at_s, call.client, call.datacenter)):
            self._scheduler.after(at_s, partial(self._begin, list(together)))
        self.cluster.users.start()
        for watcher in self.cluster.watchers:
            watcher.start(plan.seconds / 2)
        self._scheduler.run_until(began_s + plan.seconds)
        if plan.fault_class == MINORITY:
            self._check_progress()
        self._world.note("everything heals")
        chaos.heal()

    def _check_progress(self) -> None:
        """Let the faults last, and check that watchers receive the writes so far."""
        written = [one for one in self.history if (one.kind, one.outcome) == ("put", "ok") and one.writes > 1]
        for watcher in self.cluster.watchers:
            watcher.settle()
        self._scheduler.run_until(self._scheduler.now + PROGRESS_WITHIN_S)
        for watcher in self.cluster.watchers:
            for put in written:  # each key is written once
                if identity_of(watcher.bucket, put.type, put.key) not in watcher.received:
                    violated("watch", f"while the fault of a minority lasts, {watcher.name} does not hear of {put}")
            self._world.count("watched_during_fault", len(written))

    def _check(self) -> None:
        """Check the history of the whole run."""
        plan, monitors = self.plan, self.cluster.monitors
        for node in self._world.nodes.values():
            assert node.core is not None
            monitors.coverage.take(node.core)
        if monitors.coverage.counts["merkle_trees_corrected"]:
            raise InvariantViolated([Violation("convergence", "a Merkle tree was not that of its disk")])
        monitors.retrying.completed()
        history = [monitors.completed(operation) for operation in self.history]
        made = monitors.operation_log.by_key()
        history += self.cluster.querier.reads(made, monitors.completed)
        history.sort(key=lambda operation: operation.began)
        monitors.coverage.take_history(history, made)
        monitors.coverage.counts.update(pairs_of(self.cluster.users.features))
        violations = [*judge(history, plan.lost_disks, made, plan.is_rolled_back), *self.cluster.users.violations()]
        for client in self.cluster.clients:
            violations += client.guarding.violations(history, made, monitors.retrying.dots_of)
        if plan.has_good_clocks:
            violations += [
                Violation("visibility", f"{op} at {op.timestamp} is not above what its client had seen, {op.observed}")
                for op in history
                if op.dot is not None and op.timestamp <= op.observed
            ]
        if violations:
            raise InvariantViolated(violations)

    def _check_archive(self) -> None:
        """Check some times that the archive can recover; with good clocks, it must reach the present."""
        monitor, has_good_clocks = self.cluster.monitors.archived, self.plan.has_good_clocks
        if has_good_clocks:
            self._until_nothing_is_cleared(self._wait_for_archive)
        samples = [*self.cluster.archiver.samples()]
        for sample in samples:
            self._world.count("archived_writes", monitor.check(*sample))
        if has_good_clocks and not self.plan.loses_data:
            monitor.check_end(*samples[-1][2:])

    def _wait_for_archive(self) -> None:
        archiver, began_ms = self.cluster.archiver, self.cluster.archiver.now_ms
        ahead_ms = 1000 * self._world.clock_error_s(0.0)  # writes are dated by the nodes' clocks
        while archiver.recoverable_ms < began_ms + ahead_ms + 1000:
            if archiver.now_ms > began_ms + 1000 * QUIET_WITHIN_S:
                raise InvariantViolated([Violation("archive", f"all is quiet, but it lags: {archiver.ledger}")])
            self._scheduler.run_until(self._scheduler.now + CHECK_EVERY_S)

    def _begin(self, calls: list[Call]) -> None:
        """Begin calls of one client together."""
        clients = self.cluster.clients
        if calls[0].datacenter == self._world.hidden:  # its clients still use another one
            first = self.plan.datacenters[0]
            # That level is for one data center only.
            calls = [replace(call, datacenter=first) for call in calls if call.level != "LINEARIZABLE"]
        for call in calls:
            client = clients[call.client]
            self.cluster.querier.after(call)
            self.cluster.restorer.after(call)
            if call.kind == "scan":
                client.scanner.scan(call)
            elif call.kind == "move":
                assert isinstance(call.argument, int)
                client.hand_session_to(clients[call.argument % self.plan.shape.clients])
        others = [call for call in calls if call.kind not in NO_KEY]
        if others:
            clients[others[0].client].call(*others)

    @property
    def _cleared(self) -> int:
        """The number of keys that collectors have deleted, or nodes have removed because they had expired."""
        cores = [node.core for node in self._world.nodes.values()]
        names = ("tombstones_cleared", "expired_values_dropped", "entries_pruned", "entries_voided")
        return sum(core.stats.counters.get(name, 0) for core in cores if core is not None for name in names)

    @property
    def _collects_all(self) -> bool:
        """Whether all tombstones must be collected in the end; the collector of one must hold it for that."""
        return self.plan.collects and self.plan.has_good_clocks and self.plan.ends_equal

    def _until_nothing_is_cleared(self, look: Callable[[], None]) -> None:
        """Look at all keys; again, if a collector has deleted one meanwhile, when all replicas have that deletion."""
        cleared = -1
        while cleared != self._cleared:
            self._wait_for_quiet()
            cleared = self._cleared
            look()

    def _wait_for_members(self) -> None:
        """Wait until all nodes have entered themselves into the topology: a new cluster is not used before."""
        scheduler = self._scheduler
        nodes = self._world.nodes.values()
        while not all(map(_has_started, nodes)):
            if scheduler.now > FIRST_START_WITHIN_S:
                raise InvariantViolated([Violation("convergence", "a new cluster does not come up")])
            scheduler.run_until(scheduler.now + READ_STEP_S)

    def _wait_for_quiet(self) -> None:
        scheduler = self._scheduler
        within_s = COLLECTED_WITHIN_S if self.plan.collects and len(self.plan.datacenters) > 1 else QUIET_WITHIN_S
        until_s = scheduler.now + within_s
        while True:
            why = self._why_not_quiet()
            if not why:
                return
            if scheduler.now >= until_s:
                raise InvariantViolated([Violation("convergence", f"{within_s:g} s after healing: {why}")])
            if not why.endswith((CLIENTS_WAIT, CALLS_IN_FLIGHT)):  # which may be these very reads
                self.cluster.users.read_meanwhile()
            scheduler.run_until(scheduler.now + CHECK_EVERY_S)

    def _deliver_old_messages(self) -> None:
        """Let all streams deliver what they still hold: tombstones that would have stopped it are collected by now."""
        for stream in self._world.nats.streams.values():
            for datacenter in stream.consumers:
                stream.lose_consumer(datacenter)
        self._scheduler.run_until(self._scheduler.now + CHECK_EVERY_S)

    def _wait_for_watchers(self) -> None:
        """Wait until all watchers have received all changes."""
        scheduler, watchers = self._scheduler, self.cluster.watchers
        for watcher in watchers:
            watcher.settle()
        until_s = scheduler.now + SETTLED_WITHIN_S
        while not all(watcher.is_settled for watcher in watchers):
            if scheduler.now >= until_s:
                story = f"all is quiet, but after {SETTLED_WITHIN_S:g} s a watcher has not received all changes"
                raise InvariantViolated([Violation("watch", story)])
            scheduler.run_until(scheduler.now + CHECK_WATCHERS_EVERY_S)

    def _why_not_quiet(self) -> str:
        """Return the first activity that has not ended, "" if the cluster is quiet."""
        if self.cluster.operator.is_busy:
            return "the operator runs a procedure, or changes a ring"
        documents: dict[str, set[Topology]] = {}
        for node in self._world.nodes.values():
            why = _why_busy(node, self._collects_all)
            if why:
                return f"{node.place.node} {why}"
            assert node.core is not None
            documents.setdefault(node.place.datacenter, set()).add(node.core.topology)
        if self.cluster.users.is_waiting or any(client.is_waiting for client in self.cluster.clients):
            return CLIENTS_WAIT
        for dc, known in documents.items():
            if len(known) > 1:
                return f"{dc} has several topologies: {known}"
            if self._world.nats.buckets[dc].read()[0] not in known:
                return f"{dc} has another document in its topology bucket than its nodes"
        return self.cluster.users.why_not_settled() or self._why_not_equal() or self._why_roots_differ()

    def _read_everything(self) -> None:
        """Read every key at `LOCAL_ALL` in every data center, and scan all of them, by pages of two rows."""
        scheduler = self._scheduler
        self._reader.forget_finals()
        finals = [
            final
            for dc in self.plan.datacenters
            for type_tag, key in self._keys
            for final in self._reader.call(Call(0.0, 0, dc, "final", type_tag, key, None, "LOCAL_ALL", False))
        ]
        for dc in self.plan.datacenters:
            for type_tag in dict.fromkeys(type_tag for type_tag, _ in self._keys):
                self._reader.scanner.scan(Call(0.0, 0, dc, "final", type_tag, "", 2, "LOCAL_QUORUM", False))
        until_s = scheduler.now + READ_WITHIN_S
        while scheduler.now < until_s and self._reader.is_waiting:
            scheduler.run_until(scheduler.now + READ_STEP_S)
        if self._reader.scanner.failures or self._reader.scanner.is_waiting:
            raise InvariantViolated([Violation("convergence", "all is healed, but a scan does not end")])
        unread = [Violation("convergence", f"all is healed, but: {final}") for final in finals if final.outcome != "ok"]
        if unread:
            raise InvariantViolated(unread)

    def _why_roots_differ(self) -> str:
        """Return a shard whose Merkle roots differ, "" if there is none."""
        roots: dict[tuple[str, int], dict[str, int]] = {}
        for name, node in self._world.nodes.items():
            assert node.core is not None
            for shard, root in node.core.parts.anti_entropy.roots().items():
                group = "all data centers" if self.plan.ends_equal else node.place.datacenter
                roots.setdefault((group, shard), {})[name] = root
        for (group, shard), by_node in roots.items():
            if len(set(by_node.values())) > 1:
                return f"Merkle roots of shard {shard} in {group}: {by_node}"
        return ""

    def _why_not_equal(self) -> str:
        """Return a key whose home replicas differ: anywhere, or within a data center if that may be so."""
        for type_tag, key in self._keys:
            at = storage_key_of(identity_of("default", type_tag, key))
            copies: dict[str, dict[str, bytes | None]] = {}
            for name, node in self._world.nodes.items():
                assert node.core is not None
                cluster = node.core.parts.kernel.cluster
                if name in cluster.replicas(cluster.shards.shard_of(at)):
                    group = "all" if self.plan.ends_equal else node.place.datacenter
                    copies.setdefault(group, {})[name] = node.disk.visible(rows.data_row(at))
            for replicas in copies.values():
                if len(set(replicas.values())) > 1:
                    shown = {name: value.hex() if value else None for name, value in replicas.items()}
                    return f"{type_tag}/{key} differs: {shown}"
        return ""


def _has_started(node: SimNode) -> bool:
    health = node.core.health if node.core is not None else None
    return health is not None and health.standing == "member" and health.datacenter_standing is not ASKING


def _why_busy(node: SimNode, collects: bool) -> str:
    core = node.core
    if core is None:
        return "does not run"
    hints, outbox, state = core.parts.hints, core.parts.outbox, core.parts.enrollment.state
    has_rows, holdings = node.disk.committed(*rows.OUTBOX_RANGE), core.parts.kernel.step.holdings
    calls = len(core.parts.kernel.calls) - core.parts.collection.in_flight - core.parts.geo_anti_entropy.in_flight
    notes = core.parts.replica.entries.tombstones.behind(b"", NOTES_MAX)[0] if collects else []
    tombstones = sum(note.over_ms < node.wall_ms + EXPIRES_WITHIN_MS for _, note in notes)
    busy = (
        (len(outbox) or has_rows, f"has {len(outbox)} outbox rows"),
        (len(core.parts.marks), "has to compare its entries with another data center"),
        (len(hints) or hints.needs_repair, f"keeps {len(hints)} hints, {hints.needing_repair} need repair"),
        (node.disk.committed(*rows.PROPOSAL_RANGE), "keeps open proposals"),
        (state != "member", f"is {state}"),
        (core.topology.restores.is_active, f"waits for a restore: {core.topology.restores}"),
        (core.parts.datacenter_life.next_timer() is not None, "has yet to join the cluster"),
        (core.topology.phase, f"has a ring that is changing ({core.topology.phase})"),
        (core.parts.kernel.cluster.is_taken_over, "has no share of the ring, although it is up again"),
        (core.parts.cleanup.is_due, "has entries of which it is no home replica"),
        (core.parts.enrollment.next_timer() is not None, "has to enter itself into the topology document"),
        (core.parts.replica.entries.commits.has_dirty_keys, "waits for its disk"),
        (node.gauge.has_slow_reads, "waits for reads that began while its disk was slow"),
        (not core.parts.anti_entropy.is_built, "has not built its Merkle trees"),
        (tombstones, f"keeps {tombstones} tombstones"),
        # Collection rounds continue while there are tombstones; some of those wait for a clock that is years behind.
        # Exchanges with other data centers never end for long; whether these are equal is compared below.
        (calls, f"has {calls} {CALLS_IN_FLIGHT}"),
        (holdings.request_bytes or holdings.unsynced_bytes, "has not released the memory of its requests"),
    )
    return next((why for is_so, why in busy if is_so), "")
