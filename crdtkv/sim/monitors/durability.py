"""`DurabilityMonitor`: no message of a node shows data that a power loss could take.

- An answer that a node sends before its fsync contains no own dot and no stored entry that is not durable. Nor does a
  write that uses up rights. A message before the fsync acknowledges nothing, except a tentative write.
- An answer to a client (the dot of its write, or the entry that it has read) is durable on as many home replicas as its
  consistency level says. So is each row of a quorum's page: no later quorum read can then miss it.
- `learner-catch-up`: a node whose disk has lost data answers no read that counts, and does not propose to become a
  member again, before it holds what the other replicas held when it started.
- `ring-epoch`: a node serves no request that came under another ring epoch.
"""

from typing import Any, NamedTuple

from crdtkv.checking.history import Dot
from crdtkv.checking.levels import SLOPPY, awaited_elsewhere, nodes_asked_and_awaited
from crdtkv.crdt.registry import EXCLUSIVE
from crdtkv.hashing import digest_of
from crdtkv.ids import incarnation_of, type_in
from crdtkv.node.kernel.effects import Effects, Proposal
from crdtkv.node.kernel.events import Event, Peer, Received
from crdtkv.quorum.read_call import join
from crdtkv.ring.catalog import SERVING
from crdtkv.ring.token import storage_key_of
from crdtkv.ring.topology import Topology
from crdtkv.sim.monitors.collecting import Collecting
from crdtkv.sim.monitors.home_replicas import HomeReplicas, IsThere
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.expanded import expanded
from crdtkv.sim.world.generations import Key
from crdtkv.sim.world.stored import descends, has, parse, violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows
from crdtkv.storage.memory import Batch
from crdtkv.wire.bulk_messages import CheckHeld, ReadShard
from crdtkv.wire.client_messages import (
    EntriesReply,
    GetRequest,
    InspectRequest,
    MutateReply,
    MutateRequest,
    RangeRequest,
    ScanReply,
    ScanRequest,
)
from crdtkv.wire.collection_messages import RollCall, RollCallReply, TombstoneBatch, TombstoneVotes
from crdtkv.wire.compat.attempts import Attempt, offer_in
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import (
    DigestRead,
    DigestReply,
    HandOff,
    KeepHint,
    LeafReply,
    LeafRequest,
    PartitionRows,
    ReadPartition,
    ReadRange,
    ReadReplica,
    ReplicaEntry,
    ReplicaSuperseded,
    ReplicaWritten,
    RootsReply,
    RootsRequest,
    SegmentsRequest,
    TombstonesReply,
    TombstonesRequest,
    WriteReplica,
)

_SERVED = (
    ReadReplica, DigestRead, WriteReplica, KeepHint, HandOff, ReadPartition, RootsRequest, LeafRequest,
    TombstonesRequest, RollCall, TombstoneBatch, ReadRange, ReadShard, CheckHeld, SegmentsRequest,
)  # fmt: skip
_SERVICE = (
    ReplicaEntry, DigestReply, ReplicaSuperseded, PartitionRows, RootsReply, LeafReply, TombstonesReply,
    RollCallReply, TombstoneVotes,
)  # fmt: skip
_Asked = tuple[str, int, Peer, int]


class _Request(NamedTuple):
    """A request for one key; that of a coordinator to a replica has no level.

    `others` are the other data centers that held the bucket when it arrived, as far as its node knew. It `is_local` if
    the node's own data center served the bucket.
    """

    key: Key
    level: str = ""
    others: frozenset[str] = frozenset()
    is_local: bool = True


class DurabilityMonitor(Monitor):
    """Compares the answers of nodes with the requests, and with what is durable."""

    def __init__(self, world: WorldView, homes: HomeReplicas, collecting: Collecting) -> None:
        super().__init__(world)
        self._homes = homes
        self._collecting = collecting
        #: By node, its process, the requester and the number of the request.
        self._asked: dict[_Asked, _Request] = {}
        #: In the same way: the level of a page, and the topology when it was requested.
        self._pages: dict[_Asked, tuple[str, Topology]] = {}
        #: The requests for tentative writes.
        self._tentative: set[_Asked] = set()
        #: The keys and actors of writes that were sent before their fsync, and may be durable at other replicas first.
        self._sent_early: set[tuple[bytes, str]] = set()
        #: In the same way as `_asked`: the keys of a digest read, with their digests.
        self._compared: dict[_Asked, list[tuple[bytes, bytes]]] = {}
        #: Of each node whose disk has lost data, by key: the entries that the other replicas held when it started.
        self._debts: dict[str, dict[Key, list[bytes]]] = {}
        #: By node and key: the entries of its former hints.
        self._delivered: dict[tuple[str, Key], list[bytes]] = {}

    def committing(self, node: NodeView, batch: Batch) -> None:
        """Note the hints that a node has delivered."""
        for row, value in batch.items():
            hint = node.disk.visible(row) if row[:1] == b"h" and value is None else None
            if hint is not None and len(hint) > 1:
                key = Key.stored(node, rows.data_row(rows.hint_in(row)[0]))
                self._delivered.setdefault((node.place.node, key), []).append(hint[1:])

    def stepping(self, node: NodeView, events: list[Event]) -> None:
        """Note the requests of a step."""
        for event in events:
            if type(event) is Received:
                self._note(node, event)

    def stepped(self, node: NodeView, events: list[Event], effects: Effects) -> None:
        """Check the messages that a step sends at once."""
        assert node.core is not None
        # Requests that came before a new topology in the same step were served under the epoch before it.
        is_settled = effects.topology is None
        epoch = node.core.parts.kernel.cluster.epoch
        frames = [event for event in events if type(event) is Received]
        for frame in frames:
            if is_settled and frame.epoch != epoch and isinstance(frame.peer, str):
                _served_nothing_outdated(node, frame.peer, frames, effects)
        # A node forwards the acknowledgment of another node at once, also if it names a dot that this node minted.
        passed_on = {
            (message.actor, message.counter)
            for event in events
            if type(event) is Received and isinstance(event.peer, str)
            for message in event.messages
            if isinstance(message, MutateReply)
        }
        for peer, messages in effects.at_once.items():
            for message in expanded(messages):
                self._note_early(message)
                # Other replicas may form the quorum of a tentative write; `sent` counts the disks.
                if not isinstance(message, MutateReply) or not (
                    (message.actor, message.counter) in passed_on
                    or (node.place.node, node.process, peer, message.id) in self._tentative
                ):
                    self._leaves_at_once(node, peer, message)
        if effects.held_proposal is not None and self._world.plan.lost_disks == 1:
            self._may_count_again(node, effects.held_proposal)

    def lost_data(self, node: NodeView, reason: str) -> None:
        """Note what the other replicas hold now: the node must hold it, too, before it counts."""
        debt = self._debts[node.place.node] = {}
        for other in self._world.neighbors(node):
            for row, value in other.disk.durable_rows(*rows.DATA_RANGE):
                key = Key.synced(other, row)
                if node.place.node in self._homes.of(node.place.datacenter, key):
                    debt.setdefault(key, []).append(value)

    def sent(self, node: NodeView, peer: Peer, messages: list[Message]) -> None:
        """Check that an answer is durable on as many nodes as its level says."""
        if self._loses_data:
            if self._world.plan.lost_disks == 1 and node.place.node in self._debts:
                for message in messages:
                    if isinstance(message, ReplicaEntry | DigestReply):
                        self._has_learned(node, peer, message)
            return
        where = (node.place.node, node.process, peer)
        for message in messages:
            if isinstance(message, MutateReply):
                self._check_write(node, self._asked.get((*where, message.id)), message)
            elif isinstance(message, EntriesReply):
                for number, entry in enumerate(message.entries, message.id):
                    self._check_read(node, self._asked.get((*where, number)), entry)
            elif isinstance(message, ScanReply) and (*where, message.id) in self._pages:
                self._check_page(node, *self._pages[*where, message.id], message.rows)

    def _check_page(self, node: NodeView, level: str, topology: Topology, page: list[Any]) -> None:
        """Check the rows of a page as reads. At `ONE`, a range may join entries of which each is on one replica."""
        for identity, entry in page:
            asked = self._request(node, topology, identity, level)
            factor = self._homes.factor(node.place.datacenter, asked.key) or self._world.plan.shape.replicas
            if nodes_asked_and_awaited(level, factor)[0] > 1:
                self._check_read(node, asked, entry)

    def _check_read(self, node: NodeView, asked: _Request | None, entry: object) -> None:
        if asked is None or not isinstance(entry, bytes) or not entry or asked.key.is_dropped_at(node):
            return
        read = parse(entry)
        if not self._collecting.is_gone(asked.key, read):  # else it was stored before its collection
            dots = [*read.vector.items(), *read.cloud]
            self._is_on_enough_disks(node, asked, 0, dots, lambda stored: descends(stored, read))

    def _check_write(self, node: NodeView, asked: _Request | None, reply: MutateReply) -> None:
        if asked is None or asked.key.is_dropped_at(node):
            return
        dot = (reply.actor, reply.counter)
        if not self._collecting.are_gone(asked.key, [dot]):  # else the answer was on its way for long
            self._is_elsewhere(node, asked, reply, dot)
        self._is_on_enough_disks(node, asked, 1, [dot], lambda stored: has(stored, dot))

    def _is_elsewhere(self, node: NodeView, asked: _Request, reply: MutateReply, dot: Dot) -> None:
        """Check that a write is durable in as many other data centers as its level says."""
        assert node.core is not None
        here, key, level = node.place.datacenter, asked.key, asked.level
        others = asked.others & self._remaining_holders(node.core.topology, key)
        if not asked.is_local:  # it was forwarded, and its coordinator may know of a data center that has left since
            for other in self._world.nodes.values():
                if other.core is not None and other.place.datacenter in (reply.datacenters or ())[:1]:
                    others &= self._remaining_holders(other.core.topology, key)
        awaited = awaited_elsewhere(level, len(others))
        if not awaited:
            return
        self._world.count("acknowledged_elsewhere")
        holders = [
            dc
            for dc in self._world.config.datacenters
            if dc != here and self._has_quorum(dc, asked, 1, lambda stored: has(stored, dot))
        ]
        if len(holders) < awaited or not set(reply.datacenters or ()) <= {here, *holders}:
            violated("level", f"{node.place.node} answers {key} at {level}, but only {holders} have it")

    def _remaining_holders(self, topology: Topology, key: Key) -> set[str]:
        """Return the data centers that hold a key's bucket and have not been removed, as far as a document knows."""
        return self._homes.holders(topology, key.bucket).difference(topology.removed)

    def _has_learned(self, node: NodeView, peer: Peer, message: ReplicaEntry | DigestReply) -> None:
        """Check an answer that another node counts in a quorum."""
        if isinstance(message, DigestReply):
            identities = [identity for identity, _ in self._same(node, peer, message)]
        else:
            asked = self._asked.get((node.place.node, node.process, peer, message.id))
            identities = [asked.key.identity] if asked is not None else []
        for identity in identities:
            key = Key.at(node, identity)
            self._check_debt(node, key, key.durable_on(node))

    def _same(self, node: NodeView, peer: Peer, message: DigestReply) -> list[tuple[bytes, bytes]]:
        """Return the keys, with digests, of which a node says that it holds what the requester holds."""
        compared = self._compared.get((node.place.node, node.process, peer, message.id), [])
        return [row for position, row in enumerate(compared) if position not in message.different]

    def _may_count_again(self, node: NodeView, proposal: Proposal) -> None:
        """Check a learner that proposes to become a member."""
        known, wanted = (topology.node(node.place.node) for topology in proposal)
        if known is not None and wanted is not None and known.is_learner and not wanted.is_learner:
            for key in self._debts.get(node.place.node, {}):
                self._check_debt(node, key, node.disk.visible(key.row))

    def _check_debt(self, node: NodeView, key: Key, held: bytes | None) -> None:
        if node.place.node not in self._homes.newest(node.place.datacenter, key):
            return  # the ring or the bucket has changed since
        for owed in self._debts[node.place.node].get(key, []):
            if self._collecting.is_gone(key, parse(owed)):
                continue
            if held is None or not descends(parse(held), parse(owed)):
                violated("learner-catch-up", f"{node.place.node} counts again, and lacks what others held of {key}")

    def _request(self, node: NodeView, topology: Topology, identity: bytes, level: str) -> _Request:
        assert node.core is not None
        key = Key.under(topology, identity)
        others = frozenset(self._homes.holders(topology, key.bucket).intersection(node.core.peers))
        return _Request(key, level, others, self._serves(topology, key))

    def _serves(self, topology: Topology, key: Key) -> bool:
        return self._homes.holding(topology, key.bucket).role == SERVING

    def _note(self, node: NodeView, frame: Received) -> None:
        assert node.core is not None
        where, topology = (node.place.node, node.process, frame.peer), node.core.topology
        for message in expanded(frame.messages):
            match message:
                case MutateRequest():
                    self._asked[*where, message.id] = self._request(node, topology, message.identity, message.level)
                    if Attempt(message.operation_id).number:
                        self._tentative.add((*where, message.id))
                case ReadReplica() | WriteReplica() | InspectRequest():
                    self._asked[*where, message.id] = _Request(Key.at(node, message.identity))
                case DigestRead():
                    pairs = zip(message.rows[::2], message.rows[1::2], strict=True)
                    self._compared[*where, message.id] = list(pairs)  # type: ignore[arg-type]
                case ScanRequest() | RangeRequest():
                    self._pages[*where, message.id] = message.level, topology
                case GetRequest():
                    for number, identity in enumerate(message.identities, message.id):
                        assert isinstance(identity, bytes)
                        self._asked[*where, number] = self._request(node, topology, identity, message.level)

    def _note_early(self, message: Message) -> None:
        if isinstance(message, WriteReplica) and message.record and type_in(message.identity) not in EXCLUSIVE:
            offer = offer_in(message.record)
            self._sent_early.add((message.identity, (offer.record if offer else message.record)[32:].decode()))

    def _leaves_at_once(self, node: NodeView, peer: Peer, message: Message) -> None:
        name = node.place.node
        match message:
            case WriteReplica() if type_in(message.identity) in EXCLUSIVE:
                self._own_dots_are_durable(node, Key.at(node, message.identity), message.entry, message)
            case EntriesReply():
                for number, entry in enumerate(message.entries, message.id):
                    asked = self._asked.get((name, node.process, peer, number))
                    if asked is not None and isinstance(entry, bytes):
                        self._own_dots_are_durable(node, asked.key, entry, message)
            case ReplicaEntry(number, bytes() as entry):
                asked = self._asked.get((name, node.process, peer, number))
                if asked is not None and not self._is_held_durably(node, asked.key, entry):
                    violated("durability", f"{name} shows {peer} what is not durable: {asked.key}")
            case DigestReply():
                for identity, digest in self._same(node, peer, message):
                    if not _is_durably_of_digest(node, identity, digest):
                        violated("durability", f"{name} tells {peer} that it holds what is not durable: {identity!r}")
            case ReplicaWritten() | ReplicaSuperseded():
                violated("durability", f"{name} acknowledges before its fsync: {message}")
            case MutateReply(actor=actor) if incarnation_of(actor) == incarnation_of(node.core.parts.replica.actor):  # type: ignore[union-attr]
                violated("durability", f"{name} acknowledges before its fsync: {message}")

    def _own_dots_are_durable(self, node: NodeView, key: Key, entry: bytes, message: Message) -> None:
        assert node.core is not None
        actor = node.core.parts.replica.actor
        dot = (actor, parse(entry).vector.get(actor, 0))
        holders = [node, *self._world.neighbors(node)] if (key.identity, actor) in self._sent_early else [node]
        if dot[1] and not any(self._homes.holds(at, key, lambda stored: has(stored, dot)) for at in holders):
            what = type(message).__name__
            violated("durability", f"{node.place.node} sends {dot} of {key} before its fsync: {what}")

    def _is_on_enough_disks(
        self, node: NodeView, asked: _Request, side: int, dots: list[Dot], is_there: IsThere
    ) -> None:
        """Check the dots of an answer. Each fallback replica may hold a part of them."""
        assert node.core is not None
        here, key, level = node.place.datacenter, asked.key, asked.level
        if not level:
            return  # the answer of another node, which was checked when that node sent it
        if not asked.is_local or not self._serves(node.core.topology, key):
            if not self._collecting.are_gone(key, dots):
                self._is_beyond(node, asked, side, is_there)
            return
        replicas = self._homes.of(here, key)
        if level in SLOPPY:
            required = nodes_asked_and_awaited(level, self._homes.factor(here, key))[side]
            nodes = [node, *self._world.neighbors(node)]
            holders = min((sum(self._has_held(at, key, dot) for at in nodes) for dot in dots), default=required)
            if holders >= required:
                return
        elif node.place.node not in replicas or self._has_quorum(here, asked, side, is_there):
            return
        else:
            holders = sum(self._homes.holds(self._world.nodes[name], key, is_there) for name in replicas)
        violated("level", f"{node.place.node} answers {key} at {level}, but {holders} nodes have it")

    def _has_held(self, node: NodeView, key: Key, dot: Dot) -> bool:
        """Tell whether a node holds a dot, or has delivered it: its target may be of the same sloppy quorum."""
        delivered = self._delivered.get((node.place.node, key), [])
        return self._holds(node, key, dot) or any(has(parse(entry), dot) for entry in delivered)

    def _has_quorum(self, datacenter: str, asked: _Request, side: int, is_there: IsThere) -> bool:
        """Tell whether as many home replicas of a data center have something on disk as a level asks or awaits."""
        return self._homes.has_quorum(
            datacenter,
            asked.key,
            lambda node: self._homes.holds(node, asked.key, is_there),
            lambda replicas: nodes_asked_and_awaited(asked.level, replicas)[side],
        )

    def _is_beyond(self, node: NodeView, asked: _Request, side: int, is_there: IsThere) -> None:
        """Check an answer that may have come from another data center: enough nodes of one must have it."""
        names = self._world.config.datacenters
        if asked.level not in SLOPPY and not any(self._has_quorum(name, asked, side, is_there) for name in names):
            story = f"an answer to {asked.key} at {asked.level} that no data center has"
            violated("level", f"{node.place.node} passes on {story}")

    def _is_held_durably(self, node: NodeView, key: Key, entry: bytes) -> bool:
        """Tell whether a node's entry, or its hints together, hold on disk all that an entry has seen."""
        shown = parse(entry)
        return all(self._holds(node, key, dot) for dot in (*shown.vector.items(), *shown.cloud))

    def _holds(self, node: NodeView, key: Key, dot: Dot) -> bool:
        """Tell whether a node has an entry, or a hint, on disk that has seen a dot."""
        if self._homes.holds(node, key, lambda stored: has(stored, dot)):
            return True
        return any(has(parse(hint[1:]), dot) for hint in key.hints_on(node) if len(hint) > 1)


def _is_durably_of_digest(node: NodeView, identity: bytes, digest: bytes) -> bool:
    """Tell whether a node's entry, or its hints together, are on disk and have this digest; b"" means no entry."""
    storage_key = storage_key_of(identity)
    hints = [value[1:] for _, value in node.disk.durable_rows(*rows.hints_of(storage_key)) if len(value) > 1]
    held = (node.disk.durable(rows.data_row(storage_key)), join(hints))
    return any((digest_of(storage_key, entry) if entry is not None else b"") == digest for entry in held)


def _served_nothing_outdated(node: NodeView, peer: str, frames: list[Received], effects: Effects) -> None:
    """Check that no request of a node was served that came only under another epoch than this node's."""
    assert node.core is not None
    epoch = node.core.parts.kernel.cluster.epoch
    asked: dict[bool, set[int]] = {True: set(), False: set()}
    for frame in frames:
        if frame.peer == peer:
            ids = {message.id for message in expanded(frame.messages) if isinstance(message, _SERVED)}
            asked[frame.epoch == epoch] |= ids
    # A request may come again, under the same number and the present epoch.
    outdated = asked[False] - asked[True]
    if not outdated:
        return
    for messages in (effects.at_once.get(peer, []), effects.held.get(peer, [])):
        for message in messages:
            served = outdated.intersection(message.ids if isinstance(message, ReplicaWritten) else [])
            if served or (isinstance(message, _SERVICE) and message.id in outdated):
                violated("ring-epoch", f"{node.place.node} served what came from {peer} under another epoch")
