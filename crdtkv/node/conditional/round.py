"""`Round`: prepare, accept and commit, in lockstep for keys that have the same replicas.

Each phase sends one message to each replica and needs a majority; in the joint phase of a ring change, one of each
ring. This node answers its own messages like any replica, and counts when its answer is durable. A round belongs to one
ring epoch and fails with it, so nothing is decided on the votes of replicas that have since been replaced.
"""

from collections.abc import Collection
from typing import ClassVar, Final, Protocol

from crdtkv.errors import (
    CrdtkvError,
    InsufficientStorage,
    InvalidRequest,
    Overloaded,
    ProtocolError,
    StorageError,
    Unavailable,
)
from crdtkv.node.conditional.acceptor import BALLOT_MAX, MESSAGE_BYTES, Acceptor, ballot_elsewhere, ballot_of
from crdtkv.node.conditional.deciding import Decision, Findings, Term
from crdtkv.node.conditional.key_queue import KeyQueue, QueuedRequest
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.cluster_view import ClusterView, Replicas
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.replica import Replica
from crdtkv.quorum.tally import Outcome, Tally, tally_of
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.conditional_messages import (
    GET,
    Accept,
    Acknowledged,
    Commit,
    ConditionalReply,
    Preempted,
    Prepare,
    Promise,
)
from crdtkv.wire.messages import Message

#: How long a phase may take, times one more than the failures before it, so that slow disks get through.
PHASE_S: Final = 1.0
PHASE_MAX_S: Final = 8.0
#: It also gets the time of this many of this node's fsyncs: a commit may wait for two here, then for two elsewhere.
PHASE_SYNCS: Final = 4
#: How long to wait for further promises if a majority cannot tell the fate of an operation.
STRAGGLERS_S: Final = 0.1
_PREPARING, _ACCEPTING, _COMMITTING, _ANSWERED = range(4)
_PROMISE_WIDTH: Final = 4


class RoundKey:
    """One key in a round; `requests` are its requests that are not answered yet."""

    __slots__ = ("decision", "findings", "queue", "requests")

    findings: Findings

    def __init__(self, queue: KeyQueue, requests: list[QueuedRequest]) -> None:
        self.queue = queue
        self.requests = requests
        self.decision: Decision | None = None


class RoundOwner(Protocol):
    """The proposer, as its rounds see it."""

    def answer(self, queue: KeyQueue, queued: QueuedRequest, answer: ConditionalReply | ErrorReply) -> None:
        """Answer a request."""
        ...

    def refuse(self, queued: QueuedRequest, error: CrdtkvError) -> None:
        """Answer that a request was not carried out, or that this is unknown if it was proposed."""
        ...

    def release(self, round_key: RoundKey, has_failed: bool) -> None:
        """Take back a key with its unanswered requests."""
        ...

    def outbid(self, ballot: int) -> None:
        """Use a higher ballot from the next round on."""
        ...

    def answer_when_durable(self, number: int, answer: Message, commit: int | None) -> None:
        """Pass this node's own answer to a call when a commit is durable; None stands for all writes so far."""
        ...


def tally_for(homes: Replicas, nodes: Collection[str]) -> Tally:
    """Return a tally of some nodes against a majority of the home replicas."""
    required = homes.required(is_for_all=False)
    return tally_of(nodes, required, homes.joint(required))


def voters_of(cluster: ClusterView, homes: Replicas) -> list[str]:
    """Return the home replicas that count and are alive."""
    uncounted = cluster.uncounted
    return [name for name in homes.counted if cluster.is_alive(name) and name not in uncounted]


def lack_of_majority(homes: Replicas, voters: Collection[str]) -> Unavailable | None:
    """Return the refusal if these voters are no majority of the home replicas, else None."""
    if tally_for(homes, voters).outcome is not Outcome.IMPOSSIBLE:
        return None
    required = homes.required(is_for_all=False)
    return Unavailable(required, min(len(voters), required - 1))


class Round(Call):
    """One round in flight. Each phase has a number of its own, so late answers of an earlier one are ignored."""

    counts_replicas: ClassVar[bool] = True

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        local: LocalCopy,
        acceptor: Acceptor,
        owner: RoundOwner,
        term: Term,
        homes: Replicas,
        round_keys: list[RoundKey],
    ) -> None:
        super().__init__(kernel)
        self._replica = replica
        self._local = local
        self._acceptor = acceptor
        self._owner = owner
        self._term = term
        self._homes = homes
        self._round_keys = round_keys
        self._epoch = kernel.cluster.epoch
        self._timeout_s = min(PHASE_MAX_S, PHASE_S * (1 + max([round_key.queue.failures for round_key in round_keys])))
        self._phase = _PREPARING
        self._began_s = 0.0
        self._tally = tally_for(homes, ())
        self._waiting: set[str] = set()
        self._waits_for_stragglers = False

    @property
    def storage_keys(self) -> Collection[bytes]:
        """The keys of the round."""
        return [round_key.queue.key.storage_key for round_key in self._round_keys]

    def start(self) -> None:
        """Begin the first phase."""
        rows: list[object] = []
        for round_key in self._round_keys:
            key = round_key.queue.key
            round_key.findings = Findings(key, self._acceptor.actor, self._replica.entries.get(key.storage_key))
            writes = [queued.request for queued in round_key.requests if queued.request.operation != GET]
            attempts = b"".join([write.operation_id + write.attempt.to_bytes(4, "big") for write in writes])
            rows += (key.identity, self._acceptor.digest_of(key), attempts)
        self._begin(_PREPARING, voters_of(self._cluster, self._homes))
        request = Prepare(self.number, self._term.ballot, self._term.owner, rows)
        try:
            answer, commit = self._acceptor.prepare(request)
        except (ProtocolError, Unavailable):  # the ballots are out of range, or a key has left this node
            self._end()
            return
        self._ask(request, answer, commit)

    def answered(self, replica: str, message: Message) -> None:
        """Count an answer, and go on if the phase is complete."""
        if replica not in self._waiting:
            return
        if isinstance(message, Preempted):
            self._owner.outbid(message.ballot)
        is_vote = self._took(replica, message) if self._phase == _PREPARING else isinstance(message, Acknowledged)
        if not is_vote:
            self.lost(replica)
            return
        self._waiting.discard(replica)
        self._tally.ok(replica)
        self._progress()

    def lost(self, replica: str) -> None:
        """Go on without a replica."""
        if replica in self._waiting:
            self._waiting.discard(replica)
            self._tally.fail(replica)
            self._hint([replica])
            self._progress()

    def timer(self, purpose: str) -> None:
        """Stop waiting for answers."""
        until_s = self._began_s + self._timeout_s + PHASE_SYNCS * self._step.times.longest_sync_s(self._began_s)
        if purpose == "stragglers":
            self._progress(is_patient=False)
        elif self._step.now.monotonic_s < until_s:
            self.set_timer(until_s, purpose)
        else:
            self._end()

    def _begin(self, phase: int, nodes: list[str]) -> None:
        self.end()
        self._phase, self._began_s = phase, self._step.now.monotonic_s
        self.enter()
        self._waiting = set(nodes)
        self._tally = tally_for(self._homes, voters_of(self._cluster, self._homes))
        self.set_timer(self._began_s + self._timeout_s, "phase")

    def _ask(self, request: Message, own: Message, commit: int | None, sends_at_once: bool = True) -> None:
        """Send the request of a phase to the other replicas, unless this one has refused it."""
        me = self._cluster.node
        if isinstance(own, Preempted):
            self._owner.outbid(own.ballot)
            self._end()
            return
        for node in sorted(self._waiting):
            if node != me:
                self._step.answer(node, request, sends_at_once)
        if commit is not None and self._acceptor.is_durable(commit):
            self.answered(me, own)
        else:
            self._owner.answer_when_durable(self.number, own, commit)

    def _took(self, replica: str, message: Message) -> bool:
        """Add a promise to the findings; keys for which it had no room leave the round."""
        if not isinstance(message, Promise) or len(message.rows) < _PROMISE_WIDTH:
            return False
        self._keep(len(message.rows) // _PROMISE_WIDTH)
        try:
            for index, round_key in enumerate(self._round_keys):
                round_key.findings.add(replica, message.rows[index * _PROMISE_WIDTH : (index + 1) * _PROMISE_WIDTH])
        except ProtocolError:
            self._step.stats.count("junk_messages")
            return False
        return True

    def _keep(self, count: int) -> None:
        for round_key in self._round_keys[count:]:
            self._owner.release(round_key, False)
        del self._round_keys[count:]

    def _progress(self, is_patient: bool = True) -> None:
        cluster = self._cluster
        if self._phase == _ANSWERED:
            if not self._waiting:
                self._end()
        elif self._tally.outcome is Outcome.IMPOSSIBLE or cluster.epoch != self._epoch or not cluster.counts:
            self._end()
        elif self._tally.outcome is Outcome.REACHED:
            try:
                self._complete_phase(is_patient)
            except StorageError:
                raise
            except CrdtkvError:  # such as a full disk
                self._end()

    def _complete_phase(self, is_patient: bool) -> None:
        if self._phase == _ACCEPTING:
            self._commit()
        elif self._phase == _COMMITTING:
            for round_key in self._round_keys:
                self._answer(round_key)
            self._phase = _ANSWERED
            self._progress()
        elif self._cluster.node in self._waiting:
            return  # this node's promise has the proposals of its own failed rounds
        elif not (is_patient and self._waiting and self._has_unknown_fates()):
            self._accept()
        elif not self._waits_for_stragglers:
            self._waits_for_stragglers = True
            self.set_timer(self._step.now.monotonic_s + STRAGGLERS_S, "stragglers")

    def _has_unknown_fates(self) -> bool:
        return any(
            not self._is_fate_known(round_key.findings, queued)
            for round_key in self._round_keys
            for queued in round_key.requests
        )

    def _is_fate_known(self, findings: Findings, queued: QueuedRequest) -> bool:
        """Return whether the latest state certainly contains the write of a request, or certainly does not."""
        request = queued.request
        if request.operation == GET or findings.effect_of(request.operation_id) is not None:
            return True
        deniers = findings.deniers(request, self._step.now.monotonic_s)
        return tally_for(self._homes, deniers).outcome is not Outcome.IMPOSSIBLE

    def _accept(self) -> None:
        """Decide what to propose for each key, and answer at once for those that need no proposal."""
        proposals: list[object] = []
        size = 0
        for round_key in [*self._round_keys]:
            decision = self._decide(round_key) if size < MESSAGE_BYTES else None
            proposal = None if decision is None else decision.finish()
            if proposal is None:
                self._round_keys.remove(round_key)
                self._answer(round_key)
            else:
                proposals += (round_key.queue.key.identity, proposal.encoded)
                size += len(proposal.encoded)
        if not self._round_keys:
            self._end()
            return
        self._begin(_ACCEPTING, voters_of(self._cluster, self._homes))
        request = Accept(self.number, self._term.owner, proposals)
        try:
            answer = self._acceptor.accept(request)
        except InsufficientStorage as error:  # another replica may be able to propose
            for round_key in self._round_keys:
                self._refuse(round_key, [*round_key.requests], error)
            raise
        if isinstance(answer, Acknowledged):
            for round_key in self._round_keys:
                assert round_key.decision is not None
                for queued in round_key.decision.writers:
                    queued.was_proposed = True
        self._ask(request, answer, None)

    def _decide(self, round_key: RoundKey) -> Decision | None:
        """Evaluate the requests of a key; return None if this term cannot."""
        findings, term, now_s = round_key.findings, self._term, self._step.now.monotonic_s
        may_keep = self._cluster.features.kept_expiry
        decision = Decision(round_key.queue.key, findings, self._replica, self._acceptor.actor, term, may_keep)
        elsewhere = ballot_elsewhere(decision.entry.context, self._acceptor.actor)
        if term.ballot <= elsewhere <= BALLOT_MAX:
            self._owner.outbid(elsewhere)  # revisions must rise also after a data center that was lost
            return None
        if decision.base > term.last_rank or term.ranks_left <= len(round_key.requests):
            if ballot_of(decision.base) > max(BALLOT_MAX, term.ballot):
                self._refuse(
                    round_key, [*round_key.requests], InvalidRequest("the key's causal context is out of range")
                )
            else:
                self._owner.outbid(max(term.ballot, ballot_of(decision.base)))
            return None
        round_key.decision = decision
        if findings.unfinished is not None:
            self._step.stats.count("proposals_recovered")
        if decision.has_room:
            for queued in [*round_key.requests]:
                is_late = queued.request.begin_by_ms < now_s * 1000 or findings.is_fenced(queued.request.operation_id)
                if is_late or not self._is_fate_known(findings, queued):
                    self._refuse(round_key, [queued], Overloaded("the replicas of the key have just changed: retry"))
                elif (refusal := self._replica.refusal_on_trial(decision.entry)) is not None:
                    self._refuse(round_key, [queued], refusal)
                else:
                    decision.evaluate(queued)
        return decision

    def _refuse(self, round_key: RoundKey, requests: list[QueuedRequest], error: CrdtkvError) -> None:
        for queued in requests:
            round_key.requests.remove(queued)
            self._owner.refuse(queued, error)

    def _commit(self) -> None:
        """Store the decided entries here, then at the other home replicas."""
        cluster, is_shipped = self._cluster, False
        rows: list[object] = []
        for round_key in self._round_keys:
            decision, key = round_key.decision, round_key.queue.key
            assert decision is not None
            assert decision.proposal is not None
            if not cluster.serves(key.shard):
                raise Unavailable(1, 0)
            with self._replica.entries.reserve.needed():
                rows += (key.identity, decision.proposal.encoded, decision.store(), decision.entry.state.newest())
            self._replica.send_elsewhere(key)
            self._replica.note_written(key)
            self._acceptor.learned(key, decision.proposal)
            is_shipped = is_shipped or bool(cluster.holders(key.shard))
        self._step.stats.count("proposals_decided", len(self._round_keys))
        self._begin(_COMMITTING, [name for name in self._homes.nodes if cluster.is_alive(name)])
        self._hint([name for name in self._homes.nodes if name not in self._waiting])
        # Only this node has outbox rows for the entries, so no other may hold them before those are durable.
        self._ask(Commit(self.number, rows), Acknowledged(self.number), None, not is_shipped)

    def _answer(self, round_key: RoundKey) -> None:
        if round_key.decision is not None:
            for queued, answer in round_key.decision.answers:
                round_key.requests.remove(queued)
                self._owner.answer(round_key.queue, queued, answer)
        self._owner.release(round_key, False)

    def _hint(self, nodes: list[str]) -> None:
        """Note that replicas have missed the commit."""
        if self._phase >= _COMMITTING:
            for node in nodes:
                for round_key in self._round_keys:
                    if node != self._cluster.node and node in self._cluster.replicas(round_key.queue.key.shard):
                        self._local.add_hint_ref(round_key.queue.key, node)

    def _end(self) -> None:
        """End the round; requests that it has not answered wait for another one."""
        self.end()
        self._hint(sorted(self._waiting))
        self._waiting = set()
        if self._phase != _ANSWERED:
            for round_key in self._round_keys:
                self._owner.release(round_key, True)
        self._round_keys = []
