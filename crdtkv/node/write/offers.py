"""`Offers`: tentative writes, which their coordinator stores only after another replica has accepted them.

Until then the write exists in this node's memory and in its messages, and no read, repair or outbox can see it. So a
client whose coordinator has died need not wait for it: once all other replicas have fenced the attempt, it can never
take effect, and a retry may start afresh (`attempts.earlier_tries`).

The writes of a key in one step form a batch, each made on the one before. A replica accepts one only if it has its
predecessor (`Offered.builds_on`). Later writes of the key wait until the batch is closed. If no replica is known to
have accepted its last write, the batch is *unsettled*, and `settling` finds out what became of it.
"""

from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from crdtkv.crdt.causal import Event
from crdtkv.crdt.cutoffs import set_ones
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import Terms, check_guard
from crdtkv.errors import InsufficientStorage, Overloaded
from crdtkv.node.attempts.open_offers import Batch, OpenOffers
from crdtkv.node.attempts.operations import Operations, encoded_record
from crdtkv.node.attempts.settling import Settling
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.requester import Withdrawals
from crdtkv.node.kernel.responsible import WriteQuorum
from crdtkv.node.replica.entry_cache import Held
from crdtkv.node.replica.own_answers import OwnAnswers
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.writes import Write
from crdtkv.node.write.mutation import ClientWrite, Mutation
from crdtkv.wire.node_messages import ReplicaWritten

#: How long a write waits for its key to be settled, and an ordinary one for offers; then the key gets a new actor.
SETTLE_WAIT_S: Final = 0.5
CHECK_EVERY_S: Final = 0.05


class Offer:
    """One tentative write: `base` is the entry that it was made on, None for a new key, and `result` the entry after.

    `builds_on` is the counter of its predecessor in the batch, 0 for the first. `sent` is what its call carries.
    `events` and `records` are those of its operations: one, or several adds (`adds`).
    """

    __slots__ = ("base", "builds_on", "events", "is_failed", "records", "result", "sent", "ttl_ms", "write")

    sent: ClientWrite

    def __init__(self, base: Entry | None, write: Write, result: Entry, builds_on: int, ttl_ms: int) -> None:
        self.base = base
        self.write = write
        self.result = result
        self.builds_on = builds_on
        self.ttl_ms = ttl_ms
        self.events: list[Event] = []
        self.records: list[bytes] = []
        self.is_failed = False


class _Pending:
    """A batch in flight; the first `stored` of its offers are accepted and stored."""

    __slots__ = ("batch", "offers", "quorum", "stored")

    def __init__(self, batch: Batch, quorum: WriteQuorum) -> None:
        self.batch = batch
        self.quorum = quorum
        self.offers: list[Offer] = []
        self.stored = 0


class _Waiter(NamedTuple):
    """A write that waits for a batch of its key, and what continues it."""

    mutation: Mutation
    resume: Callable[[Mutation], None]


class Offers(Scheduled):
    """The tentative writes of one coordinator, and the writes that wait for them; at most `waiting_max` do."""

    def __init__(
        self,
        kernel: Kernel,
        replica: Replica,
        local: LocalCopy,
        operations: Operations,
        open_offers: OpenOffers,
        own_answers: OwnAnswers,
        waiting_max: int,
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._own_answers = own_answers
        self._replica = replica
        self._local = local
        self._operations = operations
        self._open = open_offers
        self._settling = Settling(kernel, local, operations, open_offers, self._wake)
        self._pending: dict[bytes, _Pending] = {}
        self._waiting: dict[bytes, list[_Waiter]] = {}
        self._room = waiting_max
        self._check_at_s = 0.0

    def must_wait(self, mutation: Mutation) -> bool:
        """Return whether the key of a write has an open batch that the write cannot join."""
        storage_key = mutation.key.storage_key
        if storage_key not in self._open.batches:
            return False
        is_reserved = storage_key in self._replica.write_actor.reserved
        if not mutation.attempt.number:
            return is_reserved and self._step.now.monotonic_s - mutation.requester.started_s < SETTLE_WAIT_S
        pending = self._pending.get(storage_key)
        return not (
            pending is not None
            and pending.batch.row == self._open.row
            and pending.quorum is mutation.quorum
            and is_reserved
            and self._replica.entries.get(storage_key) is pending.offers[0].base
        )

    def has_waiters(self, key: PlacedKey) -> bool:
        """Return whether any write of a key waits for its batch."""
        return key.storage_key in self._waiting

    def wait(self, mutation: Mutation, resume: Callable[[Mutation], None]) -> None:
        """Resume a write when the batch of its key is closed.

        Raises:
            Overloaded: too many writes wait, or another replica can take this one sooner.
        """
        if mutation.attempt.number and self._settling.awaits_links(mutation.key.storage_key):
            raise Overloaded("the node is reconnecting to the other replicas of this key: retry")
        if not self._room:
            raise Overloaded("too many writes are waiting for earlier writes of their keys: back off and retry")
        self._room -= 1
        self._waiting.setdefault(mutation.key.storage_key, []).append(_Waiter(mutation, resume))

    def withdraw(self, withdrawals: Withdrawals) -> None:
        """Drop the waiting writes whose callers have gone."""
        for storage_key, waiters in [*self._waiting.items()]:
            kept = self._waiting[storage_key] = [one for one in waiters if not withdrawals.ends(one.mutation.requester)]
            self._room += len(waiters) - len(kept)
            if not kept:
                del self._waiting[storage_key]

    def check_guard(self, mutation: Mutation, guard: list[object]) -> None:
        """Check a guard against the entry that a write would be made on now, and let the write follow its expiry.

        Raises the errors of `check_guard`.
        """
        key = mutation.key
        # An ordinary write that has stopped waiting for a batch is made on the stored entry.
        pending = self._pending.get(key.storage_key) if mutation.attempt.number else None
        entry = self._local.entry(key)[0] if pending is None else pending.offers[-1].result
        entry, now, terms = entry or Entry.empty(key.type_tag), self._replica.expiry_now, mutation.terms or Terms(guard)
        if terms.guard is not None:
            check_guard(terms.guard, entry, now)
        if terms.follows_key and set_ones(entry.cutoffs) and not entry.is_past_cutoff(now):
            mutation.ttl_ms = mutation.ttl_ms if entry.state_at(now).is_empty else 0

    def make(self, mutations: list[Mutation]) -> Offer:
        """Make a tentative write that need not wait, of one operation or of a group of adds (`adds`).

        Raises:
            InvalidRequest, StaleReplica, InsufficientStorage, ValueTooLarge: nothing was made.
        """
        mutation = mutations[0]
        replica, key, request, quorum = self._replica, mutation.key, mutation.request, mutation.quorum
        self._local.check_disk_space(request.operation, request.arguments)
        pending = self._pending.get(key.storage_key)
        if pending is None:
            before = replica.entries.held(key.storage_key)
            base, builds_on = before.entry or replica.entries.get(key.storage_key), 0
        else:
            last = pending.offers[-1]
            before, base, builds_on = self._held(key, last.result), last.result, last.write.event.dot.counter
        stored = base or Entry.empty(key.type_tag)
        actor = pending.batch.actor if pending else replica.write_actor.name_for(key.storage_key, stored.context)
        operation, arguments, seen, ttl_ms = request.operation, request.arguments, mutation.seen, mutation.ttl_ms
        if ttl_ms is None:
            operation, ttl_ms = replica.renewal(stored, request.observed)
        observed = request.observed
        if len(mutations) > 1:
            arguments = [element for one in mutations for element in one.request.arguments]
            observed = max([one.request.observed for one in mutations])
        write, result = replica.prepare(actor, stored, operation, arguments, seen, observed, ttl_ms, before)
        if not replica.entries.has_disk_space:
            replica.entries.reserve.check(key.storage_key, base, result)
        if pending is None:
            pending = self._pending[key.storage_key] = _Pending(self._open.open(key, actor, quorum.others), quorum)
        offer = Offer(base, write, result, builds_on, ttl_ms)
        pending.offers.append(offer)
        counter = write.event.dot.counter
        for one in mutations:
            event = write.event if one is mutation else write.event.under(counter)
            counter += len(one.request.arguments)  # each element of an add takes a dot
            offer.events.append(event)
            offer.records.append(encoded_record(one.attempt.operation_id, event))
            pending.batch.attempt_ids.append(one.request.operation_id)
            replica.note_made(key, event, stored, operation, one.request.arguments, seen, ttl_ms)
        return offer

    def accepted(self, writes: Sequence[ClientWrite], numbers: list[int], missed: Sequence[str]) -> bool:
        """See `Writer.accepted`."""
        is_stored = True
        closed: list[bytes] = []
        for write in writes:
            pending = self._pending.get(write.key.storage_key)
            count = _index(pending, write) + 1
            if pending is None or not count or not self._store(pending, count):
                is_stored = is_stored and self._has(write)
                self.failed(write)
            elif count == len(pending.offers):
                del self._pending[write.key.storage_key]
                self._open.close(pending.batch)
                closed.append(write.key.storage_key)
            else:
                self._end_if_failed(pending)
            if missed and self._has(write):
                for target in missed:
                    self._local.add_hint_ref(write.key, target)
        if is_stored:
            self._own_answers.add(numbers, ReplicaWritten([*numbers]))
        else:
            self._replica.note_unsent()
        if self._waiting:
            for storage_key in closed:
                self._wake(storage_key)
        return is_stored

    def failed(self, write: ClientWrite) -> None:
        """Note that this node will not learn from the call of a write that it was accepted."""
        pending = self._pending.get(write.key.storage_key)
        index = _index(pending, write)
        if pending is not None and index >= 0:
            pending.offers[index].is_failed = True
            for offer in pending.offers[index + 1 :]:
                offer.sent.is_stranded = True
            self._end_if_failed(pending)

    def next_timer(self) -> float | None:
        """Return when waiting writes or unsettled batches are looked at."""
        return self._check_at_s if self._waiting or self._settling.has_work else None

    def run_due(self) -> None:
        """Settle batches, and end overlong waits."""
        now_s = self._step.now.monotonic_s
        if now_s < self._check_at_s:
            return
        self._check_at_s = now_s + CHECK_EVERY_S
        self._settling.run()
        for storage_key, waiters in [*self._waiting.items()]:
            if storage_key in self._pending or self._settling.awaits_answers(storage_key, SETTLE_WAIT_S):
                if any(one.is_expired(now_s) or not self.must_wait(one) for one, _ in waiters):
                    self._wake(storage_key)  # the others wait again
            elif now_s - waiters[0].mutation.requester.started_s >= SETTLE_WAIT_S:
                self._settling.give_up(storage_key)

    def _store(self, pending: _Pending, count: int) -> bool:
        """Store the first `count` offers of a batch; return False if this node cannot."""
        replica, key = self._replica, pending.batch.key
        while pending.stored < count:
            if not self._cluster.serves(key.shard):
                return False
            offer = pending.offers[pending.stored]
            is_stale = replica.entries.get(key.storage_key) is not offer.base
            try:
                replica.commit(key, offer.base, offer.write, offer.result, offer.ttl_ms, is_stale)
            except InsufficientStorage:
                return False
            for record in offer.records:
                self._operations.note(record)
            pending.stored += 1
        return True

    def _has(self, write: ClientWrite) -> bool:
        stored = self._replica.entries.get(write.key.storage_key)
        return stored is not None and write.event.dot in stored.context

    def _end_if_failed(self, pending: _Pending) -> None:
        """Hand a batch over to `settling` if no call can tell more about it."""
        if all(offer.is_failed for offer in pending.offers[pending.stored :]):
            del self._pending[pending.batch.key.storage_key]
            self._settling.add(pending.batch)
            self._check_at_s = 0.0

    def _wake(self, storage_key: bytes) -> None:
        waiters = self._waiting.pop(storage_key, [])
        self._room += len(waiters)
        for mutation, resume in waiters:
            resume(mutation)

    def _held(self, key: PlacedKey, entry: Entry) -> Held:
        """Return how a replica holds an entry once it has accepted it."""
        digest = 0 if self._replica.limits.is_large(entry) else entry.digest(key.storage_key)
        return Held(entry.size, digest, None, False, entry)


def _index(pending: _Pending | None, write: ClientWrite) -> int:
    """Return the index of a write in a batch; -1 if it is stored already, or belongs to an earlier batch."""
    if pending is not None:
        for index in range(pending.stored, len(pending.offers)):
            if pending.offers[index].write.event is write.event:
                return index
    return -1
