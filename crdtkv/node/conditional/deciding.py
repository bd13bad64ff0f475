"""`Decision`: the change function of CASPaxos. It applies the requests of a round to the latest state of a key.

Its answers are valid once its proposal is committed. There is no proposal if nothing is written, the acceptors agree,
and no request may be part of a proposal that they have not seen: that one must be outranked before it can be denied.
"""

from typing import Final

from crdtkv.causality.context import EMPTY
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.causal import Event
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import KEEP
from crdtkv.crdt.entry import Entry
from crdtkv.errors import ProtocolError, ValueTooLarge
from crdtkv.hashing import DIGEST_BYTES
from crdtkv.ids import Actor
from crdtkv.node.attempts.operations import Record, parsed_record
from crdtkv.node.conditional.acceptor import SEQUENCE_BITS, Effect, Proposal, at_rank, covering, proposal_from
from crdtkv.node.conditional.key_queue import QueuedRequest
from crdtkv.node.kernel.calls import FENCED
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.writes import may_adopt_write
from crdtkv.safety_windows import DRIFT
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.conditional_messages import (
    DELETE,
    GET,
    RETRY_WITHIN_MS,
    ConditionalReply,
    ConditionalRequest,
    is_as_expected,
    writes_in,
)


class Findings:
    """What the promises of one round say about a key: its latest state, and the fate of earlier attempts.

    The answers for one key. `entry` is the merge of the acceptors' entries, beginning with the proposer's `own`.
    """

    def __init__(self, key: PlacedKey, actor: Actor, own: Entry | None) -> None:
        self._key = key
        self._actor = actor
        self.own = own
        self.entry = own
        #: Whether all acceptors hold the proposer's entry, and no proposal.
        self.is_settled = True
        self._held: dict[str, Proposal] = {}
        self._tenures_ms: dict[str, int] = {}
        self._recorded: dict[bytes, Effect] = {}
        self._fenced: set[bytes] = set()
        self._doubts: set[tuple[str, bytes]] = set()

    def add(self, node: str, row: list[object]) -> None:
        """Take the part of a `Promise` that concerns this key.

        Raises:
            ProtocolError: it is malformed.
        """
        entry, proposal, tenure_ms, traces = row
        if not isinstance(proposal, bytes) or not isinstance(tenure_ms, int) or not isinstance(traces, list):
            raise ProtocolError("a promise has an entry, a proposal, a tenure and traces for each key")
        if entry is not None or proposal:
            self.is_settled = False
        if isinstance(entry, bytes) and entry:
            theirs = Entry.from_replica(entry, self._key.type_tag)
            self.entry = theirs if self.entry is None else self.entry.merge(theirs)
        if proposal:
            self._held[node] = proposal_from(proposal)
        for at in range(1, len(traces), 2):
            self._add_trace(node, traces[at - 1], traces[at])
        self._tenures_ms[node] = tenure_ms

    @property
    def entry_rank(self) -> int:
        """The rank of the merged entries."""
        return 0 if self.entry is None else self.entry.context.highest(self._actor)

    @property
    def unfinished(self) -> Proposal | None:
        """The highest proposal beyond the entries. It may have been decided, so the next one must build on it."""
        highest: Proposal | None = None
        for proposal in self._held.values():
            if proposal.rank > (self.entry_rank if highest is None else highest.rank):
                highest = proposal
        return highest

    def effect_of(self, operation_id: bytes) -> Effect | None:
        """Return the write of an operation, if it is known to be part of the latest state."""
        if operation_id in self._recorded:
            return self._recorded[operation_id]
        for proposal in self._held.values():
            for effect in proposal.effects:
                if effect.operation_id == operation_id and self._is_in_latest(proposal, effect):
                    return effect
        return None

    def is_fenced(self, operation_id: bytes) -> bool:
        """Return whether a later attempt has replaced the one that the round asked about."""
        return operation_id in self._fenced

    def deniers(self, request: ConditionalRequest, now_s: float) -> list[str]:
        """Return the acceptors that would have a trace of an operation if they had voted for it, and have none."""
        age_ms = RETRY_WITHIN_MS - (request.begin_by_ms - now_s * 1000)
        return [
            node
            for node, tenure_ms in self._tenures_ms.items()
            if tenure_ms >= age_ms * DRIFT and not self._has_doubt(node, request.operation_id)
        ]

    def _has_doubt(self, node: str, operation_id: bytes) -> bool:
        if (node, operation_id) in self._doubts:
            return True
        proposal = self._held.get(node)
        return proposal is not None and any(
            effect.operation_id == operation_id and self._is_in_latest(proposal, effect) is None
            for effect in proposal.effects
        )

    def _is_in_latest(self, proposal: Proposal, effect: Effect) -> bool | None:
        unfinished = self.unfinished
        if unfinished is None:
            return proposal.is_in(effect, self.entry_rank)
        return effect in unfinished.effects or proposal.is_in(effect, unfinished.base)

    def _add_trace(self, node: str, operation_id: object, trace: object) -> None:
        if not isinstance(operation_id, bytes):
            raise ProtocolError("a trace follows an operation id")
        record = parsed_record(trace) if isinstance(trace, bytes) else None
        if isinstance(record, Record):
            self._recorded[operation_id] = Effect(operation_id, record.counter, record.timestamp)
        elif trace == FENCED:
            self._fenced.add(operation_id)
        else:
            self._doubts.add((node, operation_id))


#: A proposal that carries so many effects of undecided ones takes no new write.
EFFECTS_MAX: Final = 256


class Term:
    """A ballot, and the ranks that its owner has used."""

    def __init__(self, ballot: int, owner: int) -> None:
        self.ballot = ballot
        self.owner = owner
        self.last_rank = ballot << SEQUENCE_BITS

    @property
    def ranks_left(self) -> int:
        """The number of unused ranks."""
        return ((self.ballot + 1) << SEQUENCE_BITS) - 1 - self.last_rank

    def next_rank(self) -> int:
        """Use a rank."""
        assert self.ranks_left > 0
        self.last_rank += 1
        return self.last_rank


class Decision:
    """The next state of one key; `answers` are in the order in which the requests took effect."""

    def __init__(
        self, key: PlacedKey, findings: Findings, replica: Replica, actor: Actor, term: Term, may_keep: bool
    ) -> None:
        """Begin with the latest state. `may_keep` says whether the cluster version has the operation `keep`.

        Raises:
            ProtocolError: an unfinished proposal has no valid entry.
        """
        self.key = key
        self._findings = findings
        self._replica = replica
        self._actor = actor
        self._term = term
        self._may_keep = may_keep
        self.entry = findings.entry or Entry.empty(key.type_tag)
        self.base = findings.entry_rank
        self._effects: list[Effect] = []
        unfinished = findings.unfinished
        if unfinished is not None:
            self.entry = self.entry.merge(Entry.from_replica(unfinished.entry, key.type_tag))
            self.base, self._effects = unfinished.rank, [*unfinished.effects]
        self.has_room = len(self._effects) < EFFECTS_MAX
        self._must_propose = not findings.is_settled
        self.answers: list[tuple[QueuedRequest, ConditionalReply | ErrorReply]] = []
        self.writers: list[QueuedRequest] = []
        self.proposal: Proposal | None = None
        #: The write that has set the expiry of the entry, if it is one of these, and its time to live.
        self._timed: tuple[Dot, int] | None = None

    def evaluate(self, queued: QueuedRequest) -> None:
        """Carry out a request that no earlier state contains, unless it has an effect already.

        Raises:
            Overloaded: the node's time is not confirmed yet.
        """
        request = queued.request
        self._replica.check_time(self.entry, 0)
        self._must_propose = self._must_propose or queued.may_be_proposed
        effect = None if request.operation == GET else self._effect_of(request.operation_id)
        shown = self.entry.at(self._replica.expiry_now)
        answer: ConditionalReply | ErrorReply
        if effect is not None:
            self._must_propose = True
            answer = ConditionalReply(request.id, effect.counter, self._after(request, effect, shown).to_bytes())
        elif request.operation == GET or not is_as_expected(shown, request.expected):
            answer = ConditionalReply(request.id, 0, shown.to_bytes() if shown.context else None)
        else:
            try:
                rank = self._write(queued, shown)
                answer = ConditionalReply(request.id, rank, self.entry.at(self._replica.expiry_now).to_bytes())
            except ValueTooLarge as error:
                answer = ErrorReply.of(request.id, error)
        self.answers.append((queued, answer))

    def finish(self) -> Proposal | None:
        """Return the proposal, None if the answers are valid without one."""
        if self._must_propose and not self.writers:
            self.entry = at_rank(self.entry, self._actor, self._term.next_rank())
        if self._must_propose or self.writers:
            rank = self.entry.context.highest(self._actor)
            self.proposal = Proposal(rank, self.base, self._effects, self.entry.to_bytes())
        return self.proposal

    def store(self) -> bytes:
        """Merge the decided entry here; return the digest of the entry on which other replicas may adopt it, if any.

        Raises:
            InsufficientStorage: the disk is almost full; nothing was written.
        """
        replica, key, findings = self._replica, self.key, self._findings
        before = replica.entries.held(key.storage_key)
        if self._timed is not None:
            replica.entries.expiring.written(key.storage_key, self.entry, *self._timed)
        if findings.is_settled and replica.commit_decided(key, findings.own, self.entry):
            if may_adopt_write(before, self.entry, replica.limits.small_bytes(key.type_tag), EMPTY, 0):
                return before.digest.to_bytes(DIGEST_BYTES, "big")
        else:
            replica.merge(key, self.entry)
        return b""

    def _effect_of(self, operation_id: bytes) -> Effect | None:
        for effect in self._effects:
            if effect.operation_id == operation_id:
                return effect
        return self._findings.effect_of(operation_id)

    def _write(self, queued: QueuedRequest, shown: Entry) -> int:
        """Replace the entry; return the rank of the write."""
        request, replica, ttl_ms = queued.request, self._replica, queued.ttl_ms
        operation, arguments = request.operation, _arguments_of(request)
        if request.keeps_ttl and request.expected and arguments and self._may_keep:
            operation, ttl_ms = KEEP, 0
        elif request.keeps_ttl and request.expected:
            expires_at = shown.expires_at
            ttl_ms = 0 if expires_at is None else max(1, wall_ms_of(expires_at) - wall_ms_of(replica.expiry_now))
        rank = self._term.next_rank()
        entry, context = self.entry, covering(self.entry.context, self._actor, rank - 1)
        before = Entry(entry.state, context)
        if operation in (KEEP, SET_EXPIRY):
            before = Entry(entry.state, context, entry.own_expiries, cutoffs=entry.cutoffs)
        write, self.entry = replica.prepare(
            self._actor, before, operation, arguments, None, request.observed, 0 if operation == DELETE else ttl_ms
        )
        self._effects.append(Effect(request.operation_id, rank, write.event.timestamp))
        self.writers.append(queued)
        if not (request.keeps_ttl and request.expected):
            self._timed = (write.event.dot, ttl_ms) if ttl_ms else None
        elif entry.expires_at and not replica.entries.expiring.is_removed(entry):
            # Its writer has left no reminder. Whatever the clock says, at most its whole time to live is left.
            self._timed = (write.event.dot, wall_ms_of(entry.expires_at) - wall_ms_of(entry.state.newest()))
        return rank

    def _after(self, request: ConditionalRequest, effect: Effect, shown: Entry) -> Entry:
        """Return the entry after an earlier attempt: never a later value, which its client would take for its own."""
        dot = Dot(self._actor, effect.counter)
        if writes_in(shown.state) == [*dot]:
            return shown
        before = Entry(Entry.empty(self.key.type_tag).state, covering(EMPTY, self._actor, effect.counter - 1))
        return before.delta(request.operation, _arguments_of(request), Event(dot, effect.timestamp))


def _arguments_of(request: ConditionalRequest) -> list[object]:
    return [] if request.value is None else [request.value]
