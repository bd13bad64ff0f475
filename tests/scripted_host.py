"""`ScriptedHost`: node cores in one thread, for tests and benchmarks. Nothing happens until the script says so.

It follows the server's `Stepper`. A step takes all events that have arrived, effects leave through `carry_out` and
`release`, and `GroupCommit` decides when a sync begins. The script decides when it ends. `flow` ends syncs only when no
message is left to deliver, so nodes act on commits that are not durable yet.

A client's write without an operation ID gets the one that the real client would send, so it is tentative wherever its
level and type allow. For an ordinary write, give it an ID of 16 bytes; for none, clear `adds_ids`. Nothing is retried.

Subclasses supply the network and NATS, by overriding the methods from `_now` on.
"""

import math
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from random import Random

from crdtkv.crdt.registry import EXCLUSIVE
from crdtkv.errors import CrdtkvError
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.effects import AckStream, Effects, EndedRequest, OperatorEvent, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import Durable, Event, Now, Peer, Received
from crdtkv.node.kernel.world import GroupCommit, carry_out, release
from crdtkv.quorum.level import level_named
from crdtkv.ring.topology import Topology
from crdtkv.storage import rows
from crdtkv.storage.gauge import Gauge
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.store import Store
from crdtkv.wire.client_messages import MutateRequest
from crdtkv.wire.codec import decode_frame
from crdtkv.wire.compat.attempts import OPERATION_ID_BYTES, attempt_id
from crdtkv.wire.frames import FrameSplitter
from crdtkv.wire.messages import Message

WALL_MS = 1_700_000_000_000


class Process:
    """One run of a node, and its `World`."""

    def __init__(self, host: "ScriptedHost", name: str) -> None:
        self.group = GroupCommit()
        #: Makes the commits durable that the sync in progress covers.
        self.finish_sync: Callable[[], None] = host.stores[name].sync
        #: Events that precede the next one, but cause no step.
        self.pending: list[Event] = []
        #: The rows to read in the background, and the requests described to operators.
        self.wanted: list[bytes] = []
        self.described: list[EndedRequest] = []
        self.fetch, self.ended = self.wanted.extend, self.described.append
        self.send = lambda peer, messages: host._send(name, peer, messages)
        self.send_bus = lambda send: host._send_bus(name, send)
        self.publish = lambda publish: host._publish(name, publish)
        self.ack = lambda ack: host._ack(name, ack)
        self.propose = lambda proposal: host._propose(name, proposal)
        self.note = lambda text: host._note(name, text)
        self.report = lambda event: host.reported.append((name, event))

    def _ignore(self, *arguments: object, **keywords: object) -> None:
        """There are no files, addresses or backups here, and only the script stops a node."""

    save_incarnation = note_position = follow_topology = refresh_topology = back_up = halt = _ignore


class ScriptedHost:
    """The disks of some nodes, and in `cores` the nodes that are running."""

    adds_ids = True
    #: Whether a node that starts asks the others what was collected, until they answer.
    asks_for_horizons = True
    #: `flow` fails after this many rounds.
    happenings_max = 20_000

    def __init__(self, stores: dict[str, Store]) -> None:
        self.now_s = 100.0
        self.stores = stores
        self.cores: dict[str, NodeCore] = {}
        self.processes: dict[str, Process] = {}
        #: The nodes whose syncs `flow` does not end.
        self.stalled: set[str] = set()
        self.notes: list[str] = []
        self.reported: list[tuple[str, OperatorEvent]] = []
        self._arrived: dict[str, list[Event]] = {}
        self._ids = Random("operation IDs")

    def boot(self, settings: NodeSettings, random: Random, gauge: Gauge | None = None) -> None:
        """Start a node on its store, without links. The held effects of its last run are lost."""
        name = settings.node
        self._arrived.pop(name, None)
        self.stores[name].sync()  # as opening a store does
        self.processes[name] = Process(self, name)
        self.cores[name] = NodeCore(settings, self.stores[name], random, self._now(name), gauge)
        if not self.asks_for_horizons:
            self.cores[name].parts.old_copy._ask_at = None

    def arrive(self, name: str, *events: Event) -> None:
        """Schedule a step of a node, and add events to it."""
        self._arrived.setdefault(name, []).extend(events)

    def step(self, name: str, *events: Event) -> Effects:
        """Make one step, of the events that have arrived and these."""
        core, process = self.cores[name], self.processes[name]
        batch, process.pending = [*process.pending, *self._arrived.pop(name, ()), *events], []
        if self.adds_ids:
            batch = [self._with_ids(core, event) for event in batch]
        effects = core.handle(batch, self._now(name))
        carry_out(effects, process)
        self._release(name, process.group.stepped(effects))
        return effects

    def end_sync(self, name: str, took_s: float = 0.0) -> None:
        """End the sync in progress. Commits made since it began wait for the next one."""
        process = self.processes[name]
        process.finish_sync()
        self._release(name, process.group.sync_ended(is_durable=True))
        process.pending.append(Durable(process.group.durable, took_s))
        if self.cores[name].awaits_commit:
            self.arrive(name)

    def sync(self, name: str) -> None:
        """End the syncs of all that a node has committed, and let it notice."""
        if self.is_syncing(name):
            while self.is_syncing(name):
                self.end_sync(name)
            self.step(name)

    def is_syncing(self, name: str) -> bool:
        return name in self.cores and self.processes[name].group.is_syncing

    def flow(self) -> None:
        """Deliver and sync until the nodes are at rest. No time passes."""
        for _ in range(self.happenings_max):
            if not (self._deliver() or self._end_syncs()):
                return
        raise AssertionError("the nodes do not come to rest")

    def timers(self) -> dict[str, float]:
        """Return when each node needs a step without an event."""
        return {name: math.inf if (at_s := core.next_timer()) is None else at_s for name, core in self.cores.items()}

    def counted(self, counter: str) -> int:
        """Return the sum of a counter over the running nodes."""
        return sum(core.stats.counters.get(counter, 0) for core in self.cores.values())

    def _release(self, name: str, released: list[Effects]) -> None:
        process, store = self.processes[name], self.stores[name]
        for effects in released:
            release(effects, process)
        if process.group.begin_sync() and isinstance(store, MemoryStore):
            process.finish_sync = partial(store.sync_to, store.commits)

    def _end_syncs(self) -> bool:
        syncing = [name for name in self.cores if self.processes[name].group.is_syncing and name not in self.stalled]
        for name in syncing:
            self.end_sync(name)
        return bool(syncing)

    def _with_ids(self, core: NodeCore, event: Event) -> Event:
        if type(event) is not Received or not isinstance(event.peer, int):
            return event
        return event._replace(messages=[self._with_id(core, message) for message in event.messages])

    def _with_id(self, core: NodeCore, request: Message) -> Message:
        if type(request) is not MutateRequest or request.operation_id != b"" or request.tried is not None:
            return request
        operation_id = self._ids.randbytes(OPERATION_ID_BYTES)
        if _can_be_tentative(core, request):
            operation_id = attempt_id(operation_id, 1, core.topology.ring_version)
        return request._replace(operation_id=operation_id)

    def _now(self, name: str = "") -> Now:
        return Now(self.now_s, WALL_MS + int(self.now_s * 1000))

    def _deliver(self) -> bool:
        """Make the scheduled steps; return whether there were any."""
        names = list(self._arrived)
        for name in names:
            events = self._arrived.pop(name, ())
            if name in self.cores:
                self.step(name, *events)
        return bool(names)

    def _send(self, name: str, peer: Peer, messages: list[Message]) -> None:
        raise NotImplementedError

    def _send_bus(self, name: str, send: SendBus) -> None:
        """Without NATS, this effect and the next three are lost."""

    def _publish(self, name: str, publish: Publish) -> None: ...

    def _ack(self, name: str, ack: AckStream) -> None: ...

    def _propose(self, name: str, proposal: Proposal) -> None: ...

    def _note(self, name: str, text: str) -> None:
        self.notes.append(text)


def begin_at_zero(store: Store) -> None:
    """Give a new store the fence of a cluster in which nothing was ever collected, so that its node does not search."""
    if store.get(rows.FENCE) is None:
        store.put(rows.FENCE, bytes(8))
        store.commit()
        store.sync()


def enrolled(topology: Topology, incarnation_of: Callable[[str], int]) -> Topology:
    """Return a first topology in which every node has registered its disk."""
    nodes = [replace(node, incarnation=f"{incarnation_of(node.name):016x}") for node in topology.nodes]
    return replace(topology, nodes=tuple(nodes))


def received(sender: str, data: bytes) -> list[Received]:
    """Return the events for the bytes that a link has carried."""
    return [Received(sender, frame.epoch, frame.messages) for frame in map(decode_frame, FrameSplitter().feed(data))]


def _can_be_tentative(core: NodeCore, request: MutateRequest) -> bool:
    """Decide as a client does that has this node's topology."""
    try:
        key, level = core.parts.keys.from_client(request.identity), level_named(request.level)
    except CrdtkvError:
        return False  # the node refuses it
    return key.type_tag not in EXCLUSIVE and core.parts.kernel.cluster.allows_tentative(key.shard, level)
