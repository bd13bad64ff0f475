"""`Archiver`: follows the streams with the product's accounting, pauses now and then, and backs up after losses.

It archives all buckets, or those of the first data center. `monitors.archived` checks what it claims to recover.
"""

from collections.abc import Iterator
from random import Random

from crdtkv.archive.accounting import Arrived, Change, Report, Round
from crdtkv.archive.ledger import Ledger
from crdtkv.archive.messages import entries_in
from crdtkv.archive.spans import Base, base_of, is_current, replay_from_ms, spans_of
from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.node.kernel.events import Received
from crdtkv.ring.token import storage_key_of
from crdtkv.sim.world.generations import Key
from crdtkv.sim.world.host import EPOCH_MS, SimNode
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.storage import rows
from crdtkv.wire.archive_marks import mark_in
from crdtkv.wire.client_messages import BackupRequest, StatusReply
from crdtkv.wire.codec import decode_frame

ANSWER_S = 0.15
#: The longest pauses between two rounds; the last stands for a killed archiver.
PAUSES_S = (0.1, 0.5, 0.5, 0.5, 2.0, 2.0, 8.0)
#: The time of a backup and a later one, the generations of the buckets that can be recovered then, and their entries.
Recovered = tuple[int, int, dict[str, int], dict[Key, bytes]]
#: A key, its entry or delta, and the basis of a delta.
_Version = tuple[Key, bytes, bytes | None]


class Archiver:
    """The archiver of a run."""

    name = "archiver"
    datacenter = ""

    def __init__(self, world: SimWorld) -> None:
        self._world = world
        self._random = Random(f"archiver {world.plan.seed}")
        holder = self._random.choice((None, world.plan.datacenters[0]))
        self.ledger = Ledger(cluster=world.config.cluster, datacenter=holder, run="0")
        self._changes: list[Change] = []
        self._backups: dict[Base, list[tuple[Key, bytes]]] = {}
        self._reports: dict[str, Report] = {}
        self._rounds = 0

    @property
    def now_ms(self) -> int:
        """The true time."""
        return EPOCH_MS + int(1000 * self._world.now)

    @property
    def recoverable_ms(self) -> int:
        """The latest time that can be recovered."""
        return max([span.last_ms for base in self._backups for span in spans_of(self.ledger, base, 0)], default=0)

    def samples(self) -> Iterator[Recovered]:
        """Yield the data at both ends of each span, and at some times in it."""
        for base in self._backups:
            for first_ms, last_ms in spans_of(self.ledger, base, 0):
                early_ms = [self._random.randint(first_ms, min(last_ms, first_ms + 15_000)) for _ in range(3)]
                for at_ms in (first_ms, *early_ms, last_ms):
                    yield self._recovered(base, at_ms)

    # What the world reports (`Endpoint`):

    def connect(self) -> None:
        """Begin."""
        if "archive" in self._world.plan.switches and not self._rounds:
            self._ask()

    def receive(self, sender: str, payload: bytes) -> None:
        """Note a report, unless it is late."""
        for message in decode_frame(payload).messages:
            if isinstance(message, StatusReply) and message.id == self._rounds:
                self._reports[sender] = Report.model_validate_json(message.document)

    def node_started(self, node: SimNode) -> None:
        """See `Endpoint.node_started`."""

    def node_stopped(self, node: SimNode) -> None:
        """See `Endpoint.node_stopped`."""

    def _ask(self) -> None:
        self._rounds, self._reports = self._rounds + 1, {}
        for node in self._world.nodes.values():
            takes_run = node.core is not None and node.core.parts.kernel.cluster.features.archive_format_2
            name = f"{self.ledger.name}/{self.recoverable_ms}/{self.ledger.run}" if takes_run else self.ledger.name
            node.put(Received(node.number_of(self.name), 0, [BackupRequest(self._rounds, "follow", name)]))
        self._world.scheduler.after(ANSWER_S, self._read)

    def _read(self) -> None:
        world, ledger = self._world, self.ledger
        streams = {name: stream for name, stream in world.nats.streams.items() if stream.is_up}
        messages = [
            Arrived(node, receiver, mark_in(mark), EPOCH_MS + int(1000 * at_s), payload)
            for name, stream in streams.items()
            for node, mark, at_s, receiver, payload in stream.tail()
            if receiver in ledger.receivers_in(name)
        ]
        this = Round(ledger, self._reports, self.now_ms)
        self._changes += this.enter(messages, streams)
        for cause in this.causes:
            world.note(f"the archive has a gap: {cause}")
        if this.can_back_up and not any(is_current(ledger, base, 0) for base in self._backups):
            self._back_up()
        pause_s = self._random.random() * self._random.choice(PAUSES_S) if self._backups else ANSWER_S
        world.scheduler.after(pause_s, self._ask)

    def _back_up(self) -> None:
        """Copy the disks, if all nodes run and none lacks entries."""
        names = [name for name in self.ledger.memberships if self.ledger.datacenter in (None, name)]
        nodes = [node for node in self._world.nodes.values() if node.place.datacenter in names]
        kernels = [node.core.parts.kernel for node in nodes if node.core is not None]
        if not nodes or len(kernels) < len(nodes) or not all(one.cluster.may.vouch for one in kernels):
            return
        times_ms = [node.wall_ms + one.step.time.correction_ms for node, one in zip(nodes, kernels, strict=True)]
        self._backups[base_of(self.ledger, "", (min(times_ms), max(times_ms)), names)] = [
            (Key.stored(node, row), entry)
            for node in nodes
            for row, _ in node.disk.committed(*rows.DATA_RANGE)
            if (entry := node.disk.visible(row))
        ]
        self._world.note("the archiver takes a backup")

    def _recovered(self, base: Base, at_ms: int) -> Recovered:
        from_ms = replay_from_ms(self.ledger, base)
        states = self.ledger.buckets_at(base.from_ms, at_ms)
        generations = {name: one.generation for name, one in states.items() if one.options and one.is_held}
        wanted = {name.encode(): generation for name, generation in generations.items()}
        changed = [
            (Key(rows.data_row(storage_key_of(identity)), wanted[identity.partition(b"\0")[0]]), entry, basis)
            for change in self._changes
            if from_ms <= change.at_ms <= at_ms
            for identity, entry, basis in entries_in(change.payload, wanted)
        ]
        merged = _merged([*dict.fromkeys([*((key, entry, None) for key, entry in self._backups[base]), *changed])])
        return base.began_ms, at_ms, generations, {key: entry.to_bytes() for key, entry in merged.items()}


def _merged(versions: list[_Version]) -> dict[Key, Entry]:
    """Merge entries, and the deltas whose basis is among them."""
    merged: dict[Key, Entry] = {}
    while True:
        left: list[_Version] = []
        for key, encoded, basis in versions:
            seen = merged[key].context if key in merged else EMPTY
            if basis is None or seen.descends(CausalContext.from_wire(cbor.decode(basis))):
                entry = Entry.from_bytes(encoded)
                merged[key] = merged[key].merge(entry) if key in merged else entry
            else:
                left.append((key, encoded, basis))
        if len(left) == len(versions):
            return merged
        versions = left
