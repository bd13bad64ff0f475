"""`Proposer`: queues conditional writes by key, and begins the rounds of a step.

It keeps one ballot for all its keys until another proposer outbids it. Ballots follow the wall clock only so that
they still grow after a whole data center has been rebuilt; no promise depends on a clock. A failed round is repeated
after a random pause, which ends duels between proposers.

Guarded writes (`crdt.guards`) go to the same node, and are made between the rounds of their key. A round would neither
see such a write nor be seen by it, and so could undo a delete or an expiry.
"""

import heapq
from collections import deque
from collections.abc import Callable
from random import Random
from typing import Final

from crdtkv.errors import ClosedError, CrdtkvError, Overloaded, Unavailable, WriteTimeout
from crdtkv.node.conditional.acceptor import Acceptor
from crdtkv.node.conditional.deciders import pause_of
from crdtkv.node.conditional.deciding import Term
from crdtkv.node.conditional.line import KeyQueue, QueuedRequest
from crdtkv.node.conditional.proposal import BALLOT_MAX, CLOCK_BALLOT_MAX, SEQUENCE_BITS
from crdtkv.node.conditional.round import Round, RoundKey, RoundOwner, lack_of_majority, voters_of
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.cluster_view import Replicas
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.kernel.requester import Requester
from crdtkv.node.kernel.withdrawals import WITHDRAWN_TEXT, Withdrawals
from crdtkv.node.replica.entry_limits import disk_is_full
from crdtkv.node.replica.replica import Replica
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
    """The conditional writes that one node proposes; at most `claims_max` wait."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        local: LocalCopy,
        keys: KeyCheck,
        acceptor: Acceptor,
        random: Random,
        claims_max: int,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._replica = replica
        self._commits = replica.entries.commits
        self._local = local
        self._keys = keys
        self._acceptor = acceptor
        self._random = random
        self._room = claims_max
        self._waiting_bytes = 0
        self._term: Term | None = None
        self._outbid_by = 0
        self._epoch = -1
        #: By storage key: all lines, and those that may be able to begin a round.
        self._lines: dict[bytes, KeyQueue] = {}
        self._due: dict[bytes, KeyQueue] = {}
        #: The requests that are not answered yet, by operation id and attempt.
        self._claims: dict[tuple[bytes, int], QueuedRequest] = {}
        #: A heap of the times at which to look at lines again.
        self._alarms: list[tuple[float, bytes]] = []
        #: This node's own answers, each with the commit that it waits for and the number of its call.
        self._syncing: deque[tuple[int, int, Message]] = deque()

    @property
    def awaits_commit(self) -> bool:
        """Whether a round may go on by this node's next fsync."""
        return bool(self._syncing)

    def add(self, key: PlacedKey, claim: QueuedRequest) -> None:
        """Queue a request, or refuse it if too many wait or are undecided."""
        if not self._room or self._waiting_bytes + self._acceptor.open_bytes >= self._step.budget.proposal_bytes:
            claim.requester.refuse(
                self._step, Overloaded("too many conditional writes are waiting: back off and retry")
            )
            return
        self._room -= 1
        self._waiting_bytes += len(claim.request.value or b"")
        self._claims[claim.request.operation_id, claim.request.attempt] = claim
        self._line_of(key).add(claim)

    def withdraw(self, key: PlacedKey, withdrawal: ConditionalRequest) -> None:
        """Take a request out of its line, and end its turn. One that is in a round gets no turn and no other round."""
        line = self._line_of(key)
        line.end_turn(withdrawal.turn)
        claim = self._claims.get((withdrawal.operation_id, withdrawal.attempt))
        if claim is not None:
            claim.deadline_s = 0.0
            if line.remove(claim):
                self.refuse(claim, ClosedError(WITHDRAWN_TEXT))

    def postpone(self, key: PlacedKey, requester: Requester, resume: Callable[[], None]) -> bool:
        """Call `resume` when the round of a key has ended; return False if there is none.

        Raises:
            Overloaded: too many writes wait.
        """
        line = self._lines.get(key.storage_key)
        if line is None or not line.is_busy:
            return False
        if not self._room:
            raise Overloaded("too many writes are waiting for conditional writes: back off and retry")
        self._room -= 1
        line.postponed.append((requester, resume))
        return True

    def withdraw_postponed(self, withdrawals: Withdrawals) -> None:
        """Drop the postponed writes whose callers have gone."""
        for line in self._lines.values():
            kept = [one for one in line.postponed if not withdrawals.ends(one[0])]
            self._room += len(line.postponed) - len(kept)
            line.postponed = kept

    def settle(self, key: PlacedKey) -> None:
        """Run a round for a key, so that its open proposal is decided or outranked."""
        self._line_of(key).must_settle = True

    def next_timer(self) -> float | None:
        """Return when a line is looked at."""
        if self._due:
            return self._step.now.monotonic_s
        return self._alarms[0][0] if self._alarms else None

    def run_due(self) -> None:
        """Count this node's durable answers, then begin a round for each group of keys with the same replicas."""
        while self._syncing and self._syncing[0][0] <= self._commits.last_durable:
            _, number, answer = self._syncing.popleft()
            call = self._calls.get(number)
            if call is not None:
                call.answered(self._cluster.node, answer)
        now_s = self._step.now.monotonic_s
        while self._alarms and self._alarms[0][0] <= now_s:
            storage_key = heapq.heappop(self._alarms)[1]
            if storage_key in self._lines:
                self._due[storage_key] = self._lines[storage_key]
        if not self._due:
            return
        due, self._due = self._due, {}
        groups: dict[Replicas, list[KeyQueue]] = {}
        for line in due.values():
            if not line.is_busy:
                if line.epoch != self._cluster.epoch:  # its bucket may have another placement by now
                    self._follow(line)
                groups.setdefault(self._cluster.homes(line.key.shard), []).append(line)
        for homes, lines in groups.items():
            self._begin(homes, lines, now_s)

    def answer(self, line: KeyQueue, claim: QueuedRequest, answer: ConditionalReply | ErrorReply) -> None:
        """See `RoundOwner`."""
        self._ended(claim)
        self._step.effects.send(claim.requester.peer, answer)
        if isinstance(answer, ErrorReply):
            claim.requester.ended(self._step, answer.code)
        else:
            claim.requester.ended(self._step, "ok")
            line.answered(claim, answer.revision > 0, self._step.now.monotonic_s)

    def refuse(self, claim: QueuedRequest, error: CrdtkvError) -> None:
        """See `RoundOwner`."""
        self._ended(claim)
        required = majority(self._cluster.ring.replication_factor)
        claim.requester.refuse(self._step, WriteTimeout(0, required) if claim.was_proposed else error)

    def release(self, share: RoundKey, has_failed: bool) -> None:
        """See `RoundOwner`."""
        line = share.line
        line.is_busy = False
        line.put_back(share.claims)
        line.failures = min(line.failures + 1, 16) if has_failed else 0
        if has_failed:
            self._step.stats.count("conditional_rounds_failed")
            pause_s = self._random.random() * min(PAUSE_MAX_S, PAUSE_S * (1 << line.failures) / 2)
            line.paused_until_s = self._step.now.monotonic_s + pause_s
        self._due[line.key.storage_key] = line
        if line.postponed:
            line.paused_until_s = max(line.paused_until_s, self._step.now.monotonic_s + YIELD_S)
            postponed, line.postponed = line.postponed, []
            self._room += len(postponed)
            self._step.stats.count("guarded_writes_postponed", len(postponed))
            for _, resume in postponed:
                resume()

    def outbid(self, ballot: int) -> None:
        """See `RoundOwner`."""
        self._outbid_by = max(self._outbid_by, min(ballot, BALLOT_MAX + (BALLOT_MAX >> 3)))

    def answer_when_durable(self, number: int, answer: Message) -> None:
        """See `RoundOwner`."""
        self._syncing.append((self._commits.covering, number, answer))

    def _line_of(self, key: PlacedKey) -> KeyQueue:
        line = self._lines.get(key.storage_key)
        if line is None:
            line = self._lines[key.storage_key] = KeyQueue(key, self._cluster.epoch)
        self._due[key.storage_key] = line
        return line

    def _follow(self, line: KeyQueue) -> None:
        """Place a key under the present epoch; refuse its requests if this data center has stopped deciding."""
        line.key, line.epoch = self._keys.from_peer(line.key.identity), self._cluster.epoch
        pause = pause_of(self._cluster, line.key.identity)
        if pause is not None:
            for claim in line.take_all():
                self.refuse(claim, pause)

    def _begin(self, homes: Replicas, lines: list[KeyQueue], now_s: float) -> None:
        obstacle = self._obstacle(homes)
        shares: list[RoundKey] = []
        for line in lines:
            if obstacle is not None:
                for claim in line.take_all():
                    self.refuse(claim, obstacle)
                del self._lines[line.key.storage_key]
            elif now_s < line.paused_until_s:
                heapq.heappush(self._alarms, (line.paused_until_s, line.key.storage_key))
            elif (claims := self._take(line, now_s)) or line.must_settle:
                line.is_busy, line.must_settle = True, False
                shares.append(RoundKey(line, claims))
            elif now_s < line.turn_ends_s:
                heapq.heappush(self._alarms, (line.turn_ends_s, line.key.storage_key))
            else:
                del self._lines[line.key.storage_key]
        for at in range(0, len(shares), KEYS_A_ROUND):
            some, term = shares[at : at + KEYS_A_ROUND], self._current_term()
            Round(self._kernel, self._replica, self._local, self._acceptor, self, term, homes, some).start()

    def _obstacle(self, homes: Replicas) -> CrdtkvError | None:
        """Return why this node cannot propose to these replicas, None if it can."""
        cluster = self._cluster
        voters, required = voters_of(cluster, homes), majority(len(homes.before))
        if cluster.node not in voters or cluster.refuses_reads:
            return Unavailable(required, 0)
        if (error := lack_of_majority(homes, voters)) is not None:
            return error
        return None if self._replica.entries.has_disk_space else disk_is_full()

    def _take(self, line: KeyQueue, now_s: float) -> list[QueuedRequest]:
        """Return the requests of a line's next round; refuse those whose time is up, or whose bucket was dropped."""
        while taken := line.take(now_s):
            valid: list[QueuedRequest] = []
            for claim in taken:
                if claim.deadline_s <= now_s:
                    self.refuse(claim, Overloaded("the conditional write expired before it was proposed: retry"))
                elif error := self._cluster.generation_error(line.key.identity, claim.request.generation):
                    self.refuse(claim, error)
                else:
                    valid.append(claim)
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

    def _ended(self, claim: QueuedRequest) -> None:
        self._claims.pop((claim.request.operation_id, claim.request.attempt), None)
        self._room += 1
        self._waiting_bytes -= len(claim.request.value or b"")
