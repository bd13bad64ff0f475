"""`Acceptor`: the promises and votes of one replica.

A promise covers a whole partition, so a proposer that keeps its ballot prepares without a write. An accepted proposal
is *open* until the stored entry reaches its rank; then its row is deleted. What remains of it are the records of its
operations, or a doubt about those of which this node cannot tell whether they were decided. So every node that
accepted a decided write keeps a trace of it for as long as its client may retry.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from crdtkv.causality.context import CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.version_vector import VersionVector
from crdtkv.crdt.causal import Event, is_counter
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.errors import Overloaded, ProtocolError, Unavailable
from crdtkv.hashing import DIGEST_BYTES
from crdtkv.ids import Actor, actor_name, node_of
from crdtkv.node.attempts.attempt_fences import AttemptFences
from crdtkv.node.attempts.operations import ID_BYTES, Operations, Record, encoded_record
from crdtkv.node.conditional.deciders import keep_deciders
from crdtkv.node.conditional.tenure import Tenure
from crdtkv.node.kernel.calls import FENCED, IN_DOUBT
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.replica.replica import Replica
from crdtkv.ring.token import partition_in
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all
from crdtkv.wire.conditional_messages import Accept, Acknowledged, Commit, Inherit, Preempted, Prepare, Promise
from crdtkv.wire.flat_rows import rows_of

SEQUENCE_BITS: Final = 18
#: Ballots follow the wall clock up to the first limit, and an entry or a peer up to the second. Their ranks stay below
#: the highest counter that a client may send back.
CLOCK_BALLOT_MAX: Final = 1 << 42
BALLOT_MAX: Final = 3 << 41
#: The size at which a message takes no further key.
MESSAGE_BYTES: Final = 1024 * 1024

_HEAD_BYTES: Final = 18
_EFFECT_BYTES: Final = 32


class Effect(NamedTuple):
    """A write in a proposal: its operation, the counter of its dot, and its timestamp."""

    operation_id: bytes
    counter: int
    timestamp: int


class Proposal:
    """A possible next state of a key, and its rank among all proposals.

    All conditional writes of a data center have one actor, and the counter of a dot is a *rank*: a ballot, followed by
    a number that the ballot's owner counts up. The context of a proposed entry covers every rank up to its own. So the
    *rank* of an entry, the highest counter of that actor, says which proposals it has passed, and an acceptor needs no
    state for a key whose last proposal is merged. Ranks never begin anew, even if the key's tombstone is collected.

    The encoded `entry` of this `rank`, made on the state whose rank is `base`.

    `effects` are its writes, and those of the undecided proposals on which it builds.
    """

    __slots__ = ("base", "effects", "encoded", "entry", "rank")

    def __init__(self, rank: int, base: int, effects: list[Effect], entry: bytes, encoded: bytes = b"") -> None:
        self.rank = rank
        self.base = base
        self.effects = effects
        self.entry = entry
        if not encoded:
            parts = [rank.to_bytes(8, "big"), base.to_bytes(8, "big"), len(effects).to_bytes(2, "big")]
            for operation_id, counter, timestamp in effects:
                parts += (operation_id, counter.to_bytes(8, "big"), timestamp.to_bytes(8, "big"))
            encoded = b"".join([*parts, entry])
        self.encoded = encoded

    def is_in(self, effect: Effect, entry_rank: int) -> bool | None:
        """Return whether one of the effects is part of the state at a rank; None if that cannot be told."""
        if entry_rank in (self.rank, effect.counter):
            return True
        return None if effect.counter < entry_rank else False


def proposal_from(encoded: bytes) -> Proposal:
    """Parse `Proposal.encoded`; the entry is not checked.

    Raises:
        ProtocolError: it is malformed.
    """
    rank, base = _number(encoded, 0), _number(encoded, 8)
    end = _HEAD_BYTES + _EFFECT_BYTES * int.from_bytes(encoded[16:_HEAD_BYTES], "big")
    if len(encoded) <= end or base >= rank or not is_counter(rank):
        raise ProtocolError("a proposal is a rank, a lower base, effects and an entry")
    effects = [
        Effect(encoded[at : at + 16], _number(encoded, at + 16), _number(encoded, at + 24))
        for at in range(_HEAD_BYTES, end, _EFFECT_BYTES)
    ]
    return Proposal(rank, base, effects, encoded[end:], encoded)


def actor_of(datacenter: str) -> Actor:
    """Return the actor of a data center's conditional writes; no disk has its incarnation."""
    return actor_name(datacenter, 0)


def ballot_of(rank: int) -> int:
    """Return the ballot in a rank."""
    return rank >> SEQUENCE_BITS


def ballot_elsewhere(context: CausalContext, own: Actor) -> int:
    """Return the highest ballot of other data centers' conditional writes in a context, 0 if it has none."""
    others = [actor for actor in context.actors() if actor != own and actor == actor_of(node_of(actor))]
    return ballot_of(max([context.highest(actor) for actor in others], default=0))


def covering(context: CausalContext, actor: Actor, rank: int) -> CausalContext:
    """Return a context that also has all dots of an actor up to a rank."""
    return context.merge(CausalContext(VersionVector({actor: rank})))


def at_rank(entry: Entry, actor: Actor, rank: int) -> Entry:
    """Return an entry with the same values and expiries at a later rank."""
    fields = cbor.decode_own(entry.to_bytes())
    fields[3:5] = covering(entry.context, actor, rank).to_wire()
    return Entry.from_bytes(cbor.encode(fields))


def _number(encoded: bytes, at: int) -> int:
    return int.from_bytes(encoded[at : at + 8], "big")


ATTEMPT_BYTES: Final = ID_BYTES + 4
#: The most bytes of open proposals. Proposers stop far below: acceptors that are all full could decide nothing.
OPEN_BYTES_MAX: Final = 256 * 1024 * 1024
#: The promise under this number holds for all partitions, and for no owner.
_EVERYWHERE: Final = (1 << 32) - 1
_NO_PROMISE: Final = (0, 0)
_PREPARE_TYPES: Final = (bytes, bytes, bytes)
_PROPOSAL_TYPES: Final = (bytes, bytes)
_COMMIT_TYPES: Final = (bytes, bytes, bytes, int)


class OpenProposal:
    """An accepted proposal, and since when (monotonic) this node has held it."""

    __slots__ = ("key", "proposal", "since_s")

    def __init__(self, key: PlacedKey, proposal: Proposal, since_s: float) -> None:
        self.key = key
        self.proposal = proposal
        self.since_s = since_s


class Acceptor:
    """The Paxos state of one node; `open` is by storage key, and `highest` is the highest ballot it has promised."""

    def __init__(
        self,
        kernel: Kernel,
        store: Store,
        replica: Replica,
        keys: KeyCheck,
        operations: Operations,
        fences: AttemptFences,
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._replica = replica
        self._commits = replica.entries.commits
        self._keys = keys
        self._operations = operations
        self._fences = fences
        keep_deciders(kernel.cluster, store)
        self.tenure = Tenure(kernel)
        self.actor = actor_of(kernel.cluster.datacenter)
        #: By partition: ballot and owner.
        self._promises: dict[int, tuple[int, int]] = {}
        for row, value in scan_all(store, *rows.PROMISE_RANGE):
            self._promises[rows.promised_in(row)] = (int.from_bytes(value[:8], "big"), int.from_bytes(value[8:], "big"))
        self.highest = max([ballot for ballot, _ in self._promises.values()], default=0)
        #: By partition: the commit with its last promise or fence.
        self._promised_in: dict[int, int] = {}
        self._epoch = -1
        self.open: dict[bytes, OpenProposal] = {}
        self.open_bytes = 0
        for row, value in scan_all(store, *rows.PROPOSAL_RANGE):
            key = keys.from_peer(rows.proposed_in(row))
            self.open[key.storage_key] = OpenProposal(key, proposal_from(value), kernel.step.now.monotonic_s)
            self.open_bytes += len(value)

    def prepare(self, request: Prepare) -> tuple[Promise | Preempted, int]:
        """Promise a ballot and fence earlier attempts; return the answer, and the commit that makes it durable.

        Raises:
            ProtocolError, Unavailable: nothing was promised.
        """
        asked = [(self._served(row[0]), row[1], row[2]) for row in rows_of(request.rows, _PREPARE_TYPES)]
        wanted = (_checked(request.ballot), request.owner)
        for key, _, _ in asked:
            promised = self._promise_for(key)
            if promised != wanted and promised[0] >= request.ballot:
                return Preempted(request.id, promised[0]), 0
        found: list[object] = []
        size = commit = 0
        for key, digest, attempts in asked:
            if size >= MESSAGE_BYTES:
                break
            partition = self._partition_of(key)
            self._promise(partition, wanted)
            held = self.open.get(key.storage_key)
            other = None if digest == self.digest_of(key) else self._replica.entries.read(key.storage_key)[0] or b""
            proposal = b"" if held is None else held.proposal.encoded
            found += (other, proposal, self.tenure.of_ms(key.shard), self._traces(partition, attempts))
            size += len(other or b"") + len(proposal)
            commit = max(commit, self._promised_in.get(partition, 0), self._commits.dirty.get(key.storage_key, 0))
        return Promise(request.id, found), commit

    def is_durable(self, commit: int) -> bool:
        """Return whether an answer of `prepare` holds already."""
        return commit <= self._commits.last_durable

    def accept(self, request: Accept) -> Acknowledged | Preempted:
        """Accept proposals; the answer holds once the step's commit is durable.

        Raises:
            ProtocolError, Unavailable, InsufficientStorage, Overloaded: none was accepted.
        """
        offered = [(self._served(row[0]), proposal_from(row[1])) for row in rows_of(request.proposals, _PROPOSAL_TYPES)]
        if not self._replica.entries.has_disk_space:
            for key, proposal in offered:
                self._check_space(key, proposal)
        if self.open_bytes >= OPEN_BYTES_MAX and any(key.storage_key not in self.open for key, _ in offered):
            raise Overloaded("too many conditional writes are undecided: back off and retry")
        for key, proposal in offered:
            ballot, promised = _checked(ballot_of(proposal.rank)), self._promise_for(key)[0]
            if promised > ballot or not self._is_news(key, proposal):
                return Preempted(request.id, max(promised, ballot_of(self._rank_held(key))))
        for key, proposal in offered:
            if ballot_of(proposal.rank) > self._promise_for(key)[0]:
                self._promise(self._partition_of(key), (ballot_of(proposal.rank), request.owner))
            self._hold(key, proposal)
        return Acknowledged(request.id)

    def commit(self, request: Commit) -> Acknowledged:
        """Store decided proposals; the answer holds once the step's commit is durable.

        Raises:
            ProtocolError, Unavailable, InsufficientStorage: one was not stored; those before it were.
        """
        for identity, encoded, base_digest, newest in rows_of(request.rows, _COMMIT_TYPES):
            key = self._keys.from_peer(identity)
            if not self._cluster.is_home(key.shard):
                raise Unavailable(1, 0)
            held = self.open.get(key.storage_key)
            proposal = (
                held.proposal if held is not None and held.proposal.encoded == encoded else proposal_from(encoded)
            )
            with self._replica.entries.reserve.needed(held is not None):
                self._replica.receive(key, proposal.entry, base_digest, newest)
            self.learned(key, proposal)
        return Acknowledged(request.id)

    def digest_of(self, key: PlacedKey) -> bytes:
        """Return the digest of the stored entry, empty if there is none."""
        known = self._replica.entries.held(key.storage_key).digest
        if known:
            return known.to_bytes(DIGEST_BYTES, "big")
        entry = self._replica.entries.get(key.storage_key)
        return b"" if entry is None else entry.digest_bytes(key.storage_key)

    def learned(self, key: PlacedKey, proposal: Proposal) -> None:
        """Record the operations of a decided proposal whose entry was just merged."""
        for effect in proposal.effects:
            self._note(effect)
        held = self.open.get(key.storage_key)
        if held is not None and held.proposal.rank <= proposal.rank:
            self._close(held, proposal.base, proposal.effects)

    def inherit(self, request: Inherit) -> Acknowledged:
        """Take over from another replica; the answer holds once the step's commit is durable.

        Raises:
            ProtocolError: the request is malformed.
        """
        if _checked(request.ballot) > self._promises.get(_EVERYWHERE, _NO_PROMISE)[0]:
            self._promise(_EVERYWHERE, (request.ballot, 0))
        for identity, encoded in rows_of(request.proposals, _PROPOSAL_TYPES):
            key, proposal = self._keys.from_peer(identity), proposal_from(encoded)
            if self._cluster.is_home(key.shard) and self._is_news(key, proposal):
                self._hold(key, proposal)
        return Acknowledged(request.id)

    def follow(self) -> None:
        """Drop the proposals of keys that have left this node, as soon as they have; called in every step."""
        self.tenure.follow()
        if self._epoch != self._cluster.epoch:
            self._epoch = self._cluster.epoch
            for held in [*self.open.values()]:
                held.key = self._keys.from_peer(held.key.identity)
                if not self._cluster.is_home(held.key.shard):
                    self._close(held, 0, [])

    def close_if_reached(self, held: OpenProposal) -> bool:
        """Drop a proposal that the entry has reached without a commit; return whether it did."""
        entry_rank = self._entry_rank(held.key)
        if entry_rank < held.proposal.rank:
            return False
        self._close(held, entry_rank, [])
        return True

    def _check_space(self, key: PlacedKey, proposal: Proposal) -> None:
        """Judge a proposal as the entry that it will be. One without a write of its own settles the key for a read."""
        entries = self._replica.entries
        stored, proposed = entries.get(key.storage_key), Entry.from_replica(proposal.entry, key.type_tag)
        with entries.reserve.needed(all(effect.counter != proposal.rank for effect in proposal.effects)):
            entries.reserve.check(key.storage_key, stored, proposed)

    def _served(self, identity: bytes) -> PlacedKey:
        key = self._keys.from_peer(identity)
        if not self._cluster.serves(key.shard):
            raise Unavailable(1, 0)
        return key

    def _partition_of(self, key: PlacedKey) -> int:
        return partition_in(key.storage_key, self._cluster.ring.partitions)

    def _promise_for(self, key: PlacedKey) -> tuple[int, int]:
        promised = self._promises.get(self._partition_of(key), _NO_PROMISE)
        inherited = self._promises.get(_EVERYWHERE, _NO_PROMISE)
        return promised if promised[0] > inherited[0] else inherited

    def _promise(self, partition: int, promise: tuple[int, int]) -> None:
        if self._promises.get(partition) != promise:
            self._promises[partition] = promise
            self.highest = max(self.highest, promise[0])
            self._store.put(rows.promise_row(partition), promise[0].to_bytes(8, "big") + promise[1].to_bytes(8, "big"))
            self._promised_in[partition] = self._commits.covering

    def _traces(self, partition: int, attempts: bytes) -> list[object]:
        """Return what is known of some operations, and fence the earlier attempts of those that are retried."""
        traces: list[object] = []
        for at in range(0, len(attempts), ATTEMPT_BYTES):
            operation_id = attempts[at : at + ID_BYTES]
            attempt = int.from_bytes(attempts[at + ID_BYTES : at + ATTEMPT_BYTES], "big")
            if attempt > 1:
                self._fences.fence(operation_id, attempt)
                self._promised_in[partition] = self._commits.covering
            record = self._operations.find(operation_id)
            if isinstance(record, Record):
                traces += (operation_id, record.to_bytes())
            elif self._fences.refuses(operation_id, attempt):
                traces += (operation_id, FENCED)
            elif self._fences.is_in_doubt(operation_id):
                traces += (operation_id, IN_DOUBT)
        return traces

    def _entry_rank(self, key: PlacedKey) -> int:
        entry = self._replica.entries.get(key.storage_key)
        return 0 if entry is None else entry.context.highest(self.actor)

    def discard(self, is_old: Callable[[bytes], bool]) -> None:
        """Drop the open proposals of some storage keys, which a restored disk has brought back."""
        for storage_key in [*filter(is_old, self.open)]:
            self._close(self.open[storage_key], 0, ())

    def _rank_held(self, key: PlacedKey) -> int:
        held = self.open.get(key.storage_key)
        return max(self._entry_rank(key), 0 if held is None else held.proposal.rank)

    def _is_news(self, key: PlacedKey, proposal: Proposal) -> bool:
        return proposal.rank > self._rank_held(key)

    def _hold(self, key: PlacedKey, proposal: Proposal) -> None:
        before = self.open.get(key.storage_key)
        if before is not None:
            self._close(before, proposal.base, proposal.effects)
        self.open[key.storage_key] = OpenProposal(key, proposal, self._step.now.monotonic_s)
        self.open_bytes += len(proposal.encoded)
        self._store.put(rows.proposal_row(key.identity), proposal.encoded)

    def _close(self, held: OpenProposal, entry_rank: int, carried: Sequence[Effect]) -> None:
        """Drop a proposal for a state that builds on `entry_rank`, and has the `carried` effects besides."""
        for effect in held.proposal.effects:
            if effect not in carried:
                is_decided = held.proposal.is_in(effect, entry_rank)
                if is_decided:
                    self._note(effect)
                elif is_decided is None:
                    self._fences.doubt(effect.operation_id)
        del self.open[held.key.storage_key]
        self.open_bytes -= len(held.proposal.encoded)
        self._store.delete(rows.proposal_row(held.key.identity))

    def _note(self, effect: Effect) -> None:
        event = Event(Dot(self.actor, effect.counter), effect.timestamp)
        self._operations.note(encoded_record(effect.operation_id, event))


def _checked(ballot: int) -> int:
    """Return a peer's ballot; proposers count up a little beyond `BALLOT_MAX`."""
    if ballot > BALLOT_MAX + (BALLOT_MAX >> 2):
        raise ProtocolError("a ballot is out of range")
    return ballot
