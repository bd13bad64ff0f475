"""The host of one simulated node: it feeds a `NodeCore` and carries out its effects, as the server does.

It batches as the server does: a step handles all events that have arrived by then. The product's own `GroupCommit`
decides when held effects are released, on a simulated fsync; a power loss takes commits that were not synced. The
product's own code establishes the identity of the disk. A paused process does nothing; events wait until it resumes.
"""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random

from crdtkv.errors import DamagedStore, StorageError
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.effects import AckStream, Effects, EndedRequest, OperatorEvent, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import (
    ClientGone,
    ClientNamed,
    Durable,
    Event,
    Fetched,
    Now,
    Peer,
    PeerDown,
    PeerUp,
    Received,
)
from crdtkv.node.kernel.world import GroupCommit, carry_out, release
from crdtkv.ring.agreement import refusal_of_disk
from crdtkv.ring.topology import Topology
from crdtkv.sim.world.disk import SimDisk
from crdtkv.sim.world.environment import Environment
from crdtkv.sim.world.gauge import SimGauge
from crdtkv.sim.world.observer import NodeWrites
from crdtkv.sim.world.surroundings import Bus, Surroundings
from crdtkv.sim.world.view import Place
from crdtkv.storage import identity, rows
from crdtkv.storage.start_check import Marked, StartCheck
from crdtkv.wire.client_messages import BackupRequest, EntriesReply, MutateRequest
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.conditional_messages import ConditionalRequest
from crdtkv.wire.frames import LENGTH_BYTES
from crdtkv.wire.messages import Message, SpreadReads
from crdtkv.wire.outgoing import packed

EPOCH_MS = 1_700_000_000_000


class SimNode:
    """One node: its disk survives crashes, its core does not."""

    def __init__(
        self,
        place: Place,
        environment: Environment,
        bus: "Bus[SimNode]",
        surroundings: "Surroundings[SimNode]",
    ) -> None:
        self.place = place
        self._environment = environment
        self._bus = bus
        self._surroundings = surroundings
        self.config = environment.config_of(place.datacenter)
        self._scheduler = environment.scheduler
        self._network = environment.network
        self._random = Random(f"node {environment.plan.seed} {place.node}")
        self._owner = identity.Owner(self.config.cluster, place.datacenter, place.node)
        self.disk = SimDisk(place.node, self._random)
        self.disk.on_commit = lambda batch: environment.observer.committing(self, batch)
        self.disk.on_durable = lambda batch: environment.observer.durable(self, batch)
        self.gauge = SimGauge(self.disk, environment, place.node)
        self.clock_offset_s = 0.0
        self.clock_drift = 0.0
        self._slept_s = 0.0
        self._asleep_since: float | None = None
        self.core: NodeCore | None = None
        self.process = 0
        self._boots = 1
        #: The run marker, and the position of this process for the topology bucket.
        self.marked = Marked()
        self.durable_position = b""
        self.is_paused = False
        #: Whether its next start is on a new disk after its removal, which is no loss of data.
        self.is_reinstalled = False
        #: Called once, soon after the next commit: a fault that strikes while a commit is not synced.
        self.ambush: Callable[[], None] | None = None
        self.clients: dict[int, str] = {}
        #: What it adds to the answers to reads: `SpreadReads` of keys that many clients read.
        self.hot: list[SpreadReads] = []
        self._numbers: dict[str, int] = {}

    @property
    def _boot(self) -> str:
        """The boot of its operating system, which a killed process does not end."""
        return f"boot {self._boots}"

    @property
    def is_up(self) -> bool:
        """Whether the process runs."""
        return self.core is not None

    @property
    def starts_to_note(self) -> int:
        """The number of the start for the topology bucket, 0 if the bucket was unreachable at the start."""
        return self._starts_to_note

    @property
    def wall_ms(self) -> int:
        """The time of its clock, in milliseconds since 1970."""
        return self._now().wall_ms

    def know_client(self, number: int, name: str) -> None:
        """Assign a number to the link of a client."""
        self.clients[number] = name
        self._numbers[name] = number

    def number_of(self, client: str) -> int:
        """Return the number of a client's link."""
        return self._numbers[client]

    def start(self) -> None:
        """Start the process on the present content of the disk.

        Raises:
            StorageError: the disk has failed; the process does not run.
        """
        self.process += 1
        self.is_paused = False
        disk, owner = self.disk, self._owner
        check = StartCheck(disk.record, owner, self.marked)
        who = check.establish(disk, self._random.getrandbits(64), self._boot)
        remembered = self._bus.starts_remembered(self)
        who = identity.outlive(disk.record, disk, owner, who, remembered, self._random.getrandbits(64))
        recorded = self._bus.position_recorded(self)
        is_sole = len(self.config.nodes) == 1
        self._who = check.conclude(disk, who, remembered or 0, recorded, self._random.getrandbits(64), is_sole)
        self.durable_position = b""
        self._starts_to_note = self._who.starts if remembered is not None else 0
        self._bus.note_start(self, self._starts_to_note)
        if identity.is_fenced(self._who, disk, self._now().wall_ms, self.config.collection.gc_grace_s):
            self._environment.note(f"{self.place.node} sets an old copy aside")
            disk.wipe(with_record=False)
            self._who = check.establish(disk, self._random.getrandbits(64), self._boot)
        self.disk.keep_backup()
        stored = self.disk.get(rows.TOPOLOGY)
        known = Topology.from_json(stored) if stored is not None else None
        topology = self._bus.first_topology(self, known)
        refusal = known and refusal_of_disk(topology, known, self.place.node, self._who.incarnation)
        if refusal and len(self.config.nodes) > 1:
            disk.wipe(with_record=False)  # as the operator is told to
            raise StorageError(refusal)
        self.disk.put(rows.TOPOLOGY, topology.to_json())
        self.disk.commit()
        self.disk.sync()
        settings = NodeSettings(
            self.config,
            self.place.datacenter,
            self.place.node,
            topology,
            self._who.incarnation,
            self._who.starts,
            is_checked=remembered is not None,
            is_replacement=self._who.is_replacement,
            run=self._random.getrandbits(64),
            is_rebooted=check.is_rebooted(disk),
        )
        if self._who.renewed_because:
            self._note_renewal(self._who.renewed_because)
        self.core = NodeCore(settings, self.disk, self._random, self._now(), self.gauge)
        self.core.parts.replica.observer = NodeWrites(self, self._environment.observer)
        self.is_reinstalled = False
        self._inbox: list[Event] = []
        self._step_is_due = False
        self._group = GroupCommit()
        self._timer_at: float | None = None
        self._postponed: list[Callable[[], None]] = []

    def _note_renewal(self, reason: str) -> None:
        """Report a start under a new incarnation, unless it is the first one of the node."""
        self._environment.note(f"{self.place.node} starts as a new incarnation: {reason}")
        if (reason != "first start" or self._who.starts > 1) and not self.is_reinstalled:
            self._environment.count("incarnations_new_at_start")
            self._environment.observer.lost_data(self, reason)

    def stop(self, survivors: int | None = None, reboots: bool = True) -> int:
        """End the process; keep the first `survivors` unsynced commits (None: all); return how many are lost."""
        lost = self.disk.crash(self.disk.unsynced if survivors is None else survivors)
        if survivors is not None and reboots:
            self.reboot()
        self.core = None
        self.is_paused = False
        return lost

    def note_orderly_end(self) -> None:
        """Record that the process, which has just stopped, synced everything."""
        identity.save(self.disk.record, self._owner, replace(self._who, boot=""))

    def reboot(self) -> None:
        """Restart the machine, which loses the run marker."""
        self._boots += 1
        self.marked = Marked()

    def pause(self, is_asleep: bool = False) -> None:
        """Stop all activity of the process, until `resume`; also its monotonic clock if the host `is_asleep`."""
        self.is_paused = True
        self._asleep_since = self._scheduler.now if is_asleep else None

    def resume(self) -> None:
        """Continue, with all events that have arrived meanwhile."""
        self.is_paused = False
        if self._asleep_since is not None:
            self._slept_s += self._scheduler.now - self._asleep_since
            self._asleep_since = None
        postponed, self._postponed = self._postponed, []
        for act in postponed:
            if self.core is not None:
                act()

    def put(self, event: Event) -> None:
        """Give the node an event; the next step handles it together with all others."""
        if self.core is None:
            return
        self._inbox.append(event)
        if not self._step_is_due:
            self._step_is_due = True
            self.later(0.0, self._step)

    def receive(self, sender: str, payload: bytes) -> None:
        """Handle a frame from a node or client."""
        frame = decode_frame(payload)
        self.put(Received(self._numbers.get(sender, sender), frame.epoch, frame.messages))

    def peer_up(self, node: str) -> None:
        """Report that the link to a node works."""
        self.put(PeerUp(node))

    def peer_down(self, node: str) -> None:
        """Report that the link to a node has broken."""
        self.put(PeerDown(node))

    def client_came(self, name: str) -> None:
        """Report that a client has a new link."""
        self.put(ClientNamed(self._numbers[name], self._numbers[name]))

    def client_gone(self, name: str) -> None:
        """Report that the link of a client has ended."""
        self.put(ClientGone(self._numbers[name]))

    def _step(self) -> None:
        assert self.core is not None
        self._step_is_due = False
        events, self._inbox = self._inbox, []
        self._environment.observer.stepping(self, events)
        try:
            effects = self.core.handle(events, self._now())
        except StorageError as error:
            self._stop_because(error)
            return
        self._environment.observer.stepped(self, events, effects)
        self._carry_out(effects)
        if self.core is not None:
            self._arm_timer()

    # The effects of the core (`World`):

    def send(self, peer: Peer, messages: list[Message]) -> None:
        """See `World.send`."""
        assert self.core is not None
        if isinstance(peer, str) and not peer.startswith(f"{self.place.datacenter}-"):
            return  # an answer for a data center that has just been removed: there is no link
        if self.hot and not isinstance(peer, str) and any(isinstance(message, EntriesReply) for message in messages):
            messages = [*messages, *self.hot]
        outgoing = packed(self.core.topology.epoch, messages)
        may_double = not any(isinstance(message, MutateRequest | ConditionalRequest) for message in messages)
        receiver = peer if isinstance(peer, str) else self.clients[peer]
        self._environment.observer.sent(self, peer, messages)
        for frame in outgoing.frames:
            payload = frame[LENGTH_BYTES:]
            self._environment.trace.sent(self.place.node, receiver, payload)
            self._network.send(self.place.node, receiver, payload, self._surroundings.deliver(receiver), may_double)
        if outgoing.returned:
            self.put(Received(peer, 0, outgoing.returned))

    def publish(self, publish: Publish) -> None:
        """See `World.publish`."""
        self._bus.publish(self, publish)

    def send_bus(self, send: SendBus) -> None:
        """See `World.send_bus`."""
        self._bus.send(self, send)

    def propose(self, proposal: Proposal) -> None:
        """See `World.propose`."""
        self._bus.propose(self, proposal)

    def ack(self, ack: AckStream) -> None:
        """See `World.ack`."""
        self._bus.ack(self, ack.handle, ack.applied, ack.is_declined)

    def note(self, text: str) -> None:
        """See `World.note`."""
        self._environment.note(f"{self.place.node}: {text}")

    def report(self, event: OperatorEvent) -> None:
        """See `World.report`."""
        self._environment.count(f"{event.kind}_events")

    def ended(self, request: EndedRequest) -> None:
        """See `World.ended`."""
        self._environment.count("slow_requests")

    def save_incarnation(self, incarnation: int) -> None:
        """See `World.save_incarnation`."""
        self._who = replace(self._who, incarnation=incarnation)
        identity.save(self.disk.record, self._owner, self._who)

    def note_position(self, position: bytes, is_durable: bool) -> None:
        """See `World.note_position`."""
        if is_durable:
            self.durable_position = position
        self.marked = Marked(self.marked.committed, position) if is_durable else Marked(position, self.marked.durable)

    def follow_topology(self, topology: Topology) -> None:
        """See `World.follow_topology`: simulated nodes have no addresses."""

    def refresh_topology(self) -> None:
        """See `World.refresh_topology`."""
        self._bus.refresh_topology(self)

    def back_up(self, peer: Peer, request: BackupRequest) -> None:
        """See `World.back_up`: no client of the simulation requests one."""
        raise AssertionError(request)

    def fetch(self, rows: list[bytes]) -> None:
        """See `World.fetch`: each row is read after a while, and reported after another."""
        for row in rows:
            self.later(self.gauge.delay_s(), partial(self._read, row))

    def halt(self, reason: str) -> None:
        """See `World.halt`."""
        self.later(0.0, partial(self._surroundings.halted, self, reason))

    # The process.

    def _carry_out(self, effects: Effects) -> None:
        carry_out(effects, self)
        self._release(self._group.stepped(effects))
        self._sync()
        if effects.after_commit and self.ambush is not None:
            ambush, self.ambush = self.ambush, None
            self.later(self._random.uniform(0, self._network.weather.fsync_max_s / 2), ambush)

    def _release(self, released: list[Effects]) -> None:
        for effects in released:
            self._environment.observer.releasing(self, effects)
            release(effects, self)

    def _sync(self) -> None:
        """Begin a simulated fsync, which ends after a while and makes the present commits durable."""
        if not self._group.begin_sync():
            return
        commits = self.disk.commits

        def synced() -> None:
            error = None
            try:
                self.disk.sync_to(commits)
            except StorageError as failure:
                error = failure
            self._release(self._group.sync_ended(is_durable=error is None))
            if error is not None:
                self._stop_because(error)
                return
            self.put(Durable(self._group.durable, took_s))
            self._sync()

        longest_s = self._network.weather.fsync_max_s * self.disk.slowness
        took_s = self._random.uniform(0, longest_s)
        self.later(took_s, synced)

    def _read(self, row: bytes) -> None:
        try:
            fetched = Fetched([row], [self.disk.get(row)])
        except StorageError as error:
            self._stop_because(error)
            return
        self.later(self.gauge.delay_s(), partial(self.put, fetched))

    def _stop_because(self, error: StorageError) -> None:
        self._environment.note(f"{self.place.node} stops: {error}")
        self._surroundings.disk_failed(self)
        if isinstance(error, DamagedStore):
            self.disk.wipe(with_record=False)

    def _arm_timer(self) -> None:
        assert self.core is not None
        at_s = self.core.next_timer()
        if at_s is None or (self._timer_at is not None and self._timer_at <= at_s):
            return
        self._timer_at = at_s

        def wake() -> None:
            if self._timer_at == at_s:
                self._timer_at = None
            if not self._step_is_due:
                self._step_is_due = True
                self._step()

        late_s = self._slept_s and self._slept_s + 1e-9  # or rounding could wake it too early, for ever
        self.later(at_s + late_s - self._scheduler.now, wake)

    def later(self, delay_s: float, act: Callable[[], None]) -> None:
        """Call `act` later: never if this process has ended by then, and after its pause if it is paused."""
        process = self.process

        def run() -> None:
            if self.core is None or self.process != process:
                return
            if self.is_paused:
                self._postponed.append(act)
            else:
                act()

        self._scheduler.after(delay_s, run)

    def _now(self) -> Now:
        now_s = self._scheduler.now
        wall_ms = EPOCH_MS + int((now_s * (1 + self.clock_drift) + self.clock_offset_s) * 1000)
        return Now(now_s - self._slept_s, max(1, wall_ms), slept_s=self._slept_s)
