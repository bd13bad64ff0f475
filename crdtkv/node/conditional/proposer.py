"""`Proposer`: queues conditional writes by key, and begins the rounds of a step.

It keeps one ballot for all its keys until another proposer outbids it. Ballots follow the wall clock only so that
they still grow after a whole data center has been rebuilt; no promise depends on a clock. A failed round is repeated
after a random pause, which ends duels between proposers.

Guarded writes (`crdt.guards`) and the puts of Redis gateways go to the same node, and are made between the rounds of
their key. A round would neither see such a write nor be seen by it, and so could undo it.
"""

import heapq
from collections.abc import Callable
from random import Random
from typing import Final

from crdtkv.errors import ClosedError, CrdtkvError, Overloaded, WriteTimeout
from crdtkv.node.conditional.acceptor import BALLOT_MAX, CLOCK_BALLOT_MAX, SEQUENCE_BITS, Acceptor
from crdtkv.node.conditional.deciders import pause_of
from crdtkv.node.conditional.deciding import Term
from crdtkv.node.conditional.key_queue import KeyQueue, QueuedRequest
from crdtkv.node.conditional.round import Round, RoundKey, RoundOwner, lack_of_majority, voters_of
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.kernel.requester import WITHDRAWN_TEXT, Requester, Withdrawals
from crdtkv.node.replica.own_answers import OwnAnswers
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.reserve import disk_is_full
from crdtkv.quorum.level import majority
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.conditional_messages import ConditionalReply, ConditionalRequest
from crdtkv.wire.messages import Message

KEYS_A_ROUND: Final = 128
#: The longest pause after one failed round; it doubles with each further one, up to `PAUSE_MAX_S`.
PAUSE_S: Final = 0.01
PAUSE_MAX_S: Final = 0.25
#: The pause after postponed writes: the next round begins in a later step, so that they are sent before it.
YIELD_S: Final = 0.0001
#: A term is renewed when fewer ranks are left, which suffice for its rounds in flight.
RANKS_MIN: Final = 1 << (SEQUENCE_BITS - 3)


class Proposer(RoundOwner):
    """The conditional writes that one node proposes; at most `requests_max` wait."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        local: LocalCopy,
        keys: KeyCheck,
        acceptor: Acceptor,
        own_answers: OwnAnswers,
        random: Random,
        requests_max: int,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._replica = replica
        self._own_answers = own_answers
        self._local = local
        self._keys = keys
        self._acceptor = acceptor
        self._random = random
        self._room = requests_max
        self._waiting_bytes = 0
        self._term: Term | None = None
        self._outbid_by = 0
        self._epoch = -1
        #: By storage key: all queues, and those that may be able to begin a round.
        self._queues: dict[bytes, KeyQueue] = {}
        self._due: dict[bytes, KeyQueue] = {}
        #: The requests that are not answered yet, by operation id and attempt.
        self._requests: dict[tuple[bytes, int], QueuedRequest] = {}
        #: A heap of the times at which to look at queues again.
        self._alarms: list[tuple[float, bytes]] = []

    def add(self, key: PlacedKey, queued: QueuedRequest) -> None:
        """Queue a request, or refuse it if too many wait or are undecided."""
        if self._takes_over(queued):
            return
        if not self._room or self._waiting_bytes + self._acceptor.open_bytes >= self._step.budget.proposal_bytes:
            queued.requester.refuse(
                self._step, Overloaded("too many conditional writes are waiting: back off and retry")
            )
            return
        self._room -= 1
        self._waiting_bytes += len(queued.request.value or b"")
        self._requests[queued.request.operation_id, queued.request.attempt] = queued
        self._queue_of(key).add(queued)

    def withdraw(self, key: PlacedKey, withdrawal: ConditionalRequest) -> None:
        """End a request's turn, and give it no other round. During a round of its key it stays, for a retry to find."""
        queue = self._queue_of(key)
        queue.end_turn(withdrawal.turn)
        queued = self._requests.get((withdrawal.operation_id, withdrawal.attempt))
        if queued is not None:
            queued.deadline_s = 0.0
            queue.withdrawn[queued] = None
            if not queue.is_busy:
                self._drop_withdrawn(queue)

    def has_round(self, key: PlacedKey) -> bool:
        """Return whether a round of a key is in flight."""
        queue = self._queues.get(key.storage_key)
        return queue is not None and queue.is_busy

    def postpone(self, key: PlacedKey, requester: Requester, resume: Callable[[], None]) -> None:
        """Call `resume` when the round that a key has in flight has ended.

        Raises:
            Overloaded: too many writes wait.
        """
        if not self._room:
            raise Overloaded("too many writes are waiting for conditional writes: back off and retry")
        self._room -= 1
        self._queues[key.storage_key].postponed.append((requester, resume))

    def withdraw_postponed(self, withdrawals: Withdrawals) -> None:
        """Drop the postponed writes whose callers have gone."""
        for queue in self._queues.values():
            kept = [one for one in queue.postponed if not withdrawals.ends(one[0])]
            self._room += len(queue.postponed) - len(kept)
            queue.postponed = kept

    def settle(self, key: PlacedKey) -> None:
        """Run a round for a key, so that its open proposal is decided or outranked."""
        self._queue_of(key).must_settle = True

    def next_timer(self) -> float | None:
        """Return when a queue is looked at."""
        if self._due:
            return self._step.now.monotonic_s
        return self._alarms[0][0] if self._alarms else None

    def run_due(self) -> None:
        """Begin a round for each group of keys with the same replicas."""
        now_s = self._step.now.monotonic_s
        while self._alarms and self._alarms[0][0] <= now_s:
            storage_key = heapq.heappop(self._alarms)[1]
            if storage_key in self._queues:
                self._due[storage_key] = self._queues[storage_key]
        if not self._due:
            return
        due, self._due = self._due, {}
        groups: dict[Replicas, list[KeyQueue]] = {}
        for queue in due.values():
            if not queue.is_busy:
                if queue.epoch != self._cluster.epoch:  # its bucket may have another placement by now
                    self._follow(queue)
                groups.setdefault(self._cluster.homes(queue.key.shard), []).append(queue)
        for homes, queues in groups.items():
            self._begin(homes, queues, now_s)

    def answer(self, queue: KeyQueue, queued: QueuedRequest, answer: ConditionalReply | ErrorReply) -> None:
        """See `RoundOwner`."""
        self._ended(queued)
        if answer.id != queued.requester.id:
            answer = answer._replace(id=queued.requester.id)
        self._step.effects.send(queued.requester.peer, answer)
        if isinstance(answer, ErrorReply):
            queued.requester.ended(self._step, answer.code)
        else:
            queued.requester.ended(self._step, "ok")
            queue.answered(queued, answer.revision > 0, self._step.now.monotonic_s)

    def refuse(self, queued: QueuedRequest, error: CrdtkvError) -> None:
        """See `RoundOwner`."""
        self._ended(queued)
        required = majority(self._cluster.ring.replication_factor)
        queued.requester.refuse(self._step, WriteTimeout(0, required) if queued.was_proposed else error)

    def release(self, round_key: RoundKey, has_failed: bool) -> None:
        """See `RoundOwner`."""
        queue = round_key.queue
        queue.is_busy = False
        queue.put_back(round_key.requests)
        self._drop_withdrawn(queue)
        queue.failures = min(queue.failures + 1, 16) if has_failed else 0
        if has_failed:
            self._step.stats.count("conditional_rounds_failed")
            pause_s = self._random.random() * min(PAUSE_MAX_S, PAUSE_S * (1 << queue.failures) / 2)
            queue.paused_until_s = self._step.now.monotonic_s + pause_s
        elif round_key.decision is not None and round_key.decision.proposal is not None:
            queue.round_s = self._step.now.monotonic_s - queue.began_s
        self._due[queue.key.storage_key] = queue
        if queue.postponed:
            queue.paused_until_s = max(queue.paused_until_s, self._step.now.monotonic_s + YIELD_S)
            postponed, queue.postponed = queue.postponed, []
            self._room += len(postponed)
            self._step.stats.count("guarded_writes_postponed", len(postponed))
            for _, resume in postponed:
                resume()

    def outbid(self, ballot: int) -> None:
        """See `RoundOwner`."""
        self._outbid_by = max(self._outbid_by, min(ballot, BALLOT_MAX + (BALLOT_MAX >> 3)))

    def answer_when_durable(self, number: int, answer: Message, commit: int | None) -> None:
        """See `RoundOwner`."""
        self._own_answers.add((number,), answer, commit)

    def _takes_over(self, retry: QueuedRequest) -> bool:
        """Give a retry the answer of the attempt just before it, if that is still here; return whether it is.

        The retry is then never evaluated, so it needs no fence, which would cost the next round another fsync.
        """
        request = retry.request
        held = self._requests.get((request.operation_id, request.attempt - 1))
        if held is None or (held.request.identity, held.request.generation) != (request.identity, request.generation):
            return False
        held.requester.refuse(self._step, WriteTimeout(0, majority(self._cluster.ring.replication_factor)))
        del self._requests[request.operation_id, held.last_attempt]
        self._requests[request.operation_id, request.attempt] = held
        held.requester, held.last_attempt, held.deadline_s = retry.requester, request.attempt, retry.deadline_s
        return True

    def _drop_withdrawn(self, queue: KeyQueue) -> None:
        for queued in queue.withdrawn:
            if not queued.deadline_s and queue.remove(queued):
                self.refuse(queued, ClosedError(WITHDRAWN_TEXT))
        queue.withdrawn.clear()

    def _queue_of(self, key: PlacedKey) -> KeyQueue:
        queue = self._queues.get(key.storage_key)
        if queue is None:
            queue = self._queues[key.storage_key] = KeyQueue(key, self._cluster.epoch)
        self._due[key.storage_key] = queue
        return queue

    def _follow(self, queue: KeyQueue) -> None:
        """Place a key under the present epoch; refuse its requests if this data center has stopped deciding."""
        queue.key, queue.epoch = self._keys.from_peer(queue.key.identity), self._cluster.epoch
        pause = pause_of(self._cluster, queue.key.identity)
        if pause is not None:
            for queued in queue.take_all():
                self.refuse(queued, pause)

    def _begin(self, homes: Replicas, queues: list[KeyQueue], now_s: float) -> None:
        obstacle = self._obstacle(homes)
        round_keys: list[RoundKey] = []
        for queue in queues:
            if obstacle is not None:
                for queued in queue.take_all():
                    self.refuse(queued, obstacle)
                del self._queues[queue.key.storage_key]
            elif now_s < queue.paused_until_s:
                heapq.heappush(self._alarms, (queue.paused_until_s, queue.key.storage_key))
            elif (requests := self._take(queue, now_s)) or queue.must_settle:
                queue.is_busy, queue.must_settle, queue.began_s = True, False, now_s
                round_keys.append(RoundKey(queue, requests))
            elif now_s < queue.turn_ends_s:
                heapq.heappush(self._alarms, (queue.turn_ends_s, queue.key.storage_key))
            else:
                del self._queues[queue.key.storage_key]
        for at in range(0, len(round_keys), KEYS_A_ROUND):
            some, term = round_keys[at : at + KEYS_A_ROUND], self._current_term()
            Round(self._kernel, self._replica, self._local, self._acceptor, self, term, homes, some).start()

    def _obstacle(self, homes: Replicas) -> CrdtkvError | None:
        """Return why this node cannot propose to these replicas, None if it can."""
        cluster = self._cluster
        voters, required = voters_of(cluster, homes), homes.required(is_for_all=False)
        if cluster.node not in voters or not cluster.standing.reads:
            return cluster.standing.refusal(required)
        if (error := lack_of_majority(homes, voters)) is not None:
            return error
        return None if self._replica.entries.takes_removals else disk_is_full()

    def _take(self, queue: KeyQueue, now_s: float) -> list[QueuedRequest]:
        """Return the requests of a queue's next round; refuse those that are late, outdated or find no space."""
        for queued in queue.shed(now_s):
            self.refuse(queued, Overloaded("too many conditional writes are waiting for this key: back off and retry"))
        while taken := queue.take(now_s):
            valid: list[QueuedRequest] = []
            for queued in taken:
                if queued.deadline_s <= now_s:
                    self.refuse(queued, Overloaded("the conditional write expired before it was proposed: retry"))
                elif error := self._cluster.generation_error(queue.key.identity, queued.request.generation):
                    self.refuse(queued, error)
                elif queued.request.value is not None and not self._replica.entries.has_disk_space:
                    self.refuse(queued, disk_is_full())
                else:
                    valid.append(queued)
            if valid:
                return valid
        return []

    def _current_term(self) -> Term:
        if self._epoch != self._cluster.epoch:
            # Revisions must rise when this data center takes over a bucket from another one. A drop records no ballot,
            # so there only the time orders them: take a new one.
            self._epoch = self._cluster.epoch
            self.outbid(0 if self._term is None else self._term.ballot)
            self.outbid(max([one.ballot for one in self._cluster.ring.topology.buckets], default=0))
        term = self._term
        if term is None or term.ballot <= self._outbid_by or term.ranks_left < RANKS_MIN:
            above = max(self._outbid_by, self._acceptor.highest, 0 if term is None else term.ballot)
            ballot = max(above + 1, min(self._step.now.wall_ms, CLOCK_BALLOT_MAX))
            term = self._term = Term(ballot, 1 + self._random.getrandbits(62))
            self._step.stats.count("ballots_taken")
        return term

    def _ended(self, queued: QueuedRequest) -> None:
        self._requests.pop((queued.request.operation_id, queued.last_attempt), None)
        self._room += 1
        self._waiting_bytes -= len(queued.request.value or b"")
