"""`MutationFlow`: the phases of a write, in their order.

    begin      check the request, place it on the ring, or forward it (`router`)
    _find      if it is a retry: was an earlier try carried out? (`earlier_tries`)
    _read      if the operation depends on the current state: read a quorum first
    _make      mint the dot, at this node; it may have to wait for tentative writes of the key (`offers`), or for rights
               (the adds of a step to one large set become one write: `adds`)
    _offer     by default: offer the write to the other replicas, and store it once one has accepted it (`offers`)
    _replicate otherwise: send the stored entry to them (`replication`), and to other data centers (`geo_rpc`)
    stored     enough replicas have it on disk: answer the client with its dot (`failed`: with an error)

A write is refused in the phase that detects the error. Before `_make` nothing was written.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from crdtkv.causality.context import CausalContext, from_client
from crdtkv.causality.hybrid_clock import SET_BACK_MS, from_wall_ms, surely_before
from crdtkv.crdt.board import Board
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.causal import Event
from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.crdt.deltas import OF_NODES, REPLACED_WHOLE
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import Terms, needs_quorum, terms_in
from crdtkv.crdt.outcome import counts, outcome_of
from crdtkv.crdt.registry import OPERATIONS, TYPES, changes_several
from crdtkv.encoding import cbor
from crdtkv.errors import (
    CrdtkvError,
    GuardFailed,
    InsufficientRights,
    InvalidRequest,
    Overloaded,
    WriteTimeout,
)
from crdtkv.features import NEEDS_CLUSTER_VERSION, SEVERAL_AT_ONCE
from crdtkv.node.attempts.earlier_tries import EarlierTries, Search
from crdtkv.node.attempts.operations import ID_BYTES, Record
from crdtkv.node.geo_rpc.remote_calls import RemoteQuorums
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.requester import Requester, reply_all, requester_of
from crdtkv.node.kernel.responsible import WriteQuorum
from crdtkv.node.kernel.step import Step
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.writes import Part
from crdtkv.node.requests.router import UNKNOWN, RequestRouter, check_linearizable, deadline_of
from crdtkv.node.rights.rights import Rights, Waiting
from crdtkv.node.write.adds import Adds
from crdtkv.node.write.mutation import ClientWrite, Mutation
from crdtkv.node.write.offers import Offer, Offers
from crdtkv.node.write.replication import Replication
from crdtkv.node.write.turns import Turns
from crdtkv.quorum.level import majority
from crdtkv.wire.client_messages import MutateReply, MutateRequest
from crdtkv.wire.compat.attempts import Attempt, Offered
from crdtkv.wire.compat.requests import guard_in
from crdtkv.wire.messages import Message


class SpanningWrite:
    """Joins the local and the remote outcome of a write whose level spans data centers.

    A write that waits for this data center and for others; it ends once.
    """

    def __init__(self, step: Step, here: str, requester: Requester, then: Callable[[list[str]], None]) -> None:
        self._step = step
        self._here = here
        self._requester = requester
        self._then = then
        self._is_here = False
        self._elsewhere: list[str] | None = None
        self._is_over = False

    def here(self) -> None:
        """Note that enough replicas of this data center have the write."""
        self._is_here = True
        self._progress()

    def elsewhere(self, datacenters: list[str]) -> None:
        """Note the other data centers that have the write."""
        self._elsewhere = datacenters
        self._progress()

    def failed(self, error: CrdtkvError) -> None:
        """Answer with the first error."""
        if not self._is_over:
            self._is_over = True
            if isinstance(error, WriteTimeout) and error.missing and not self._is_here:
                error = WriteTimeout(error.received - 1, error.required, [self._here, *error.missing])
            self._requester.refuse(self._step, error)

    def _progress(self) -> None:
        if self._is_here and self._elsewhere is not None and not self._is_over:
            self._is_over = True
            self._then(self._elsewhere)


MAX_TTL_MS: Final = 100 * 365 * 86_400 * 1000
#: The share of its timeout that a decrement may wait for rights; the rest is for the write.
RIGHTS_SHARE: Final = 0.75


class MutationFlow:
    """The operations that this node coordinates; `bucket_ttls_ms` are the default times to live of buckets."""

    def __init__(
        self,
        kernel: Kernel,
        router: RequestRouter,
        replica: Replica,
        local: LocalCopy,
        quorum_calls: QuorumCalls,
        replication: Replication,
        earlier_tries: EarlierTries,
        offers: Offers,
        rights: Rights,
        elsewhere: RemoteQuorums,
        bucket_ttls_ms: dict[bytes, int],
        has_round: Callable[[PlacedKey], bool],
        postpone: Callable[[PlacedKey, Requester, Callable[[], None]], None],
        turns: Turns,
        forwards_guarded: Callable[[Requester, MutateRequest, PlacedKey, Terms | None], bool],
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._router = router
        self._local = local
        self._quorum_calls = quorum_calls
        self._replication = replication
        self._earlier_tries = earlier_tries
        self._offers = offers
        self._rights = rights
        self._elsewhere = elsewhere
        self._bucket_ttls_ms = bucket_ttls_ms
        self._has_round = has_round
        self._postpone = postpone
        self.turns = turns
        self._forwards_guarded = forwards_guarded
        self.adds = Adds(kernel, replica, self._make_together)

    def mutate(self, peer: Peer, request: MutateRequest) -> None:
        """Carry out an operation of a client."""
        kind = request.operation if request.operation in OPERATIONS else UNKNOWN
        level = self._router.label(request.level)
        requester = requester_of(self._step, peer, request.id, kind, level, request.identity)
        if self._step.arrived_bytes:
            requester.hold(self._step, self._step.arrived_bytes)
        self.begin(requester, request)

    def begin(self, requester: Requester, request: MutateRequest, is_searched: bool = False) -> None:
        """Check and place an operation, then continue with it unless it was forwarded.

        If it `is_searched`, its earlier attempts are ruled out already.
        """
        try:
            self._local.check_arguments(request.operation, request.arguments)
            mutation = self._placed(requester, request)
            if mutation is None:
                return
        except CrdtkvError as error:
            requester.refuse(self._step, error)
            return
        if request.tried is None or is_searched:
            self._read(mutation)
        else:
            self._find(mutation)

    def _placed(self, requester: Requester, request: MutateRequest) -> Mutation | None:
        """Return the checked operation, None if it was forwarded."""
        router = self._router
        key = router.keys.from_client(request.identity)
        self._cluster.check_generation(key.identity, request.generation)
        guard = guard_in(request)
        seen = from_client(request.context) if request.context is not None and guard is None else None
        quorum = self._cluster.write_quorums.get((key.shard, request.level))
        level = router.level(request.level) if quorum is None else quorum.level
        check_linearizable(level, key)
        if level.is_sloppy and key.type_tag == BoundedCounter.type_tag:
            raise InvalidRequest(
                f"a bcounter does not support {level}, because fallback replicas have no rights: use ONE"
            )
        if guard is not None and self._forwards_guarded(requester, request, key, terms_in(guard)):
            return None
        attempt = Attempt(request.operation_id)
        if attempt.number and (quorum is not None or self._cluster.takes_requests(key.shard)):
            is_allowed = quorum.allows_tentative if quorum else self._cluster.allows_tentative(key.shard, level)
            self._earlier_tries.check_tentative(attempt, key, is_allowed)
        if quorum is None:
            quorum = router.write_quorum(requester, request, key, level)
            if quorum is None:
                return None
        router.check_load()
        self._check_writable(request, attempt)
        if changes_several(key.type_tag, request.operation, request.arguments):
            self._check_version(SEVERAL_AT_ONCE)
        self._elsewhere.check(key, level)
        read_first = self._read_first(key, request, seen, needs_quorum(guard), quorum)
        router.hold_entry(requester, key)
        return Mutation(
            requester,
            request,
            key,
            seen,
            guard,
            quorum,
            read_first,
            self._ttl_ms(key, request),
            deadline_of(requester, request.timeout_ms),
            attempt,
        )

    def _find(self, mutation: Mutation) -> None:
        """Complete an earlier try, if there was one."""
        search = Search(
            mutation.key,
            mutation.attempt,
            [name for name in mutation.request.tried or () if isinstance(name, str)],
            mutation.quorum.responsibles,
            mutation.deadline_s,
            applied=partial(self._complete, mutation),
            never_applied=partial(self._read, mutation),
            unknown=partial(mutation.refuse_unread, self._step),
            failed=partial(mutation.refuse, self._step),
        )
        self._earlier_tries.find(search)

    def _read(self, mutation: Mutation) -> None:
        """Read first, if the operation needs it. No earlier try has been carried out."""
        key, required, standing = mutation.key, mutation.quorum.read_required, self._cluster.standing
        if not standing.reads and (mutation.read_first or not standing.writes):
            # A retry that could begin here may begin in another data center instead.
            could_begin = mutation.request.tried is not None and not mutation.is_expired(self._step.now.monotonic_s)
            mutation.refuse(self._step, standing.refusal(mutation.read_first or mutation.quorum.required, could_begin))
            return
        if mutation.read_first == 0:
            # The write would remove the expired contents, and this node may have missed a renewal.
            if key.type_tag in REPLACED_WHOLE or required == 1 or not self._local.write_drops_renewable(key):
                self._make(mutation)
                return
            mutation.read_first = required

        def read(entry: bytes | None, _: bool) -> None:
            try:
                self._local.merge_read(key, entry, mutation.quorum.responsibles)
            except CrdtkvError as error:
                mutation.refuse(self._step, error)
            else:
                self._make(mutation)

        self._quorum_calls.read(
            mutation.key,
            mutation.quorum.responsibles,
            mutation.read_first,
            mutation.deadline_s,
            read,
            lambda error: mutation.refuse_unread(self._step, error),
            is_for_write=True,
            waits=mutation.requester.waits,
        )

    def _is_outdated(self, mutation: Mutation) -> bool:
        """Return whether the replicas have changed since an operation was placed; then it is placed again."""
        if mutation.quorum.ring_version == self._cluster.ring_version:
            return False
        self.begin(mutation.requester, mutation.request)
        return True

    def _resume(self, mutation: Mutation) -> None:
        """Continue a write that has waited for its key; place it again if the live replicas have changed."""
        if mutation.has_same_replicas(self._cluster):
            self._make(mutation)
        else:
            self._place_again(mutation)

    def _place_again(self, mutation: Mutation) -> None:
        """Place a write that was about to be made on the replicas that are alive now.

        The fences of a tentative retry still hold. A second search could fail for want of the replica that has died.
        """
        self.begin(mutation.requester, mutation.request, is_searched=mutation.attempt.number > 0)

    def _make(self, mutation: Mutation) -> None:
        """Make the write of an operation now, or later in this step together with others."""
        # An add in a group would overtake the waiting writes, if they are resumed in this step.
        if self._offers.has_waiters(mutation.key) or not self.adds.gathers(mutation):
            self._make_alone(mutation)

    def _can_begin(self, mutation: Mutation) -> bool:
        """Return whether nothing about its key or its replicas delays a write, or refuses it."""
        if not self._cluster.standing.writes or mutation.quorum.ring_version != self._cluster.ring_version:
            return False
        if self.turns.is_taken(mutation.key.storage_key):
            return False
        return mutation.has_same_replicas(self._cluster) and not self._offers.must_wait(mutation)

    def _make_together(self, mutations: list[Mutation]) -> None:
        """Make one write of a group of adds. If anything is in the way, each continues alone, to its own answer."""
        now_s = self._step.now.monotonic_s
        if self._can_begin(mutations[0]) and not any(mutation.is_expired(now_s) for mutation in mutations):
            try:
                offer = self._prepare_offer(mutations)
            except CrdtkvError:
                pass  # nothing was made
            else:
                self._offer(mutations, offer)
                return
        for mutation in mutations:
            if mutation.has_same_replicas(self._cluster):
                self._make_alone(mutation)
            else:
                self._place_again(mutation)

    def _make_alone(self, mutation: Mutation) -> None:
        """Mint the dot, unless the client has given up this try by now."""
        if self._is_outdated(mutation) or self.turns.delays(mutation, self._resume):
            return
        if self._earlier_tries.is_overtaken(mutation.attempt):
            self._find(mutation)
            return
        step, quorum, has_lost = self._step, mutation.quorum, False
        try:
            must_wait = self._offers.must_wait(mutation)
            if mutation.is_expired(step.now.monotonic_s) and (mutation.request.begin_by_ms or must_wait):
                raise Overloaded("the write expired before it started and was not applied: retry")
            if not self._cluster.standing.writes:
                raise self._cluster.standing.refusal(quorum.required)
            if must_wait:
                self._offers.wait(mutation, self._resume)
                return
            if self._waits_for_round(mutation):
                return
            if mutation.guard is not None:
                self._offers.check_guard(mutation, mutation.guard)
        except CrdtkvError as error:
            has_lost = isinstance(error, GuardFailed)
            mutation.refuse(step, error)
        else:
            self._mint(mutation)
        if mutation.terms is not None:
            self.turns.tried(mutation.key.storage_key, mutation.terms, has_lost)

    def _mint(self, mutation: Mutation) -> None:
        """Make a write that need not wait, and send it to the other replicas."""
        step, request, quorum = self._step, mutation.request, mutation.quorum
        try:
            if mutation.attempt.number:
                self._offer([mutation], self._prepare_offer([mutation]))
                return
            before = self._local.entry(mutation.key)[0] if request.operation == "remove" else None
            write = self._local.mutate(
                mutation.key,
                quorum.own,
                request.operation,
                request.arguments,
                mutation.seen,
                request.observed,
                mutation.ttl_ms,
            )
        except InsufficientRights as error:
            if request.operation != "decrement" or not self._waits_for_rights(mutation, error.requested):
                mutation.refuse(step, error)
            return
        except CrdtkvError as error:
            mutation.refuse(step, error)
            return
        self._replicate(mutation, write.event, write.entry, write.part, write.base_digest, before)

    def _waits_for_round(self, mutation: Mutation) -> bool:
        """Queue a guarded write or a put behind the conditional writes of its key, if a round is in flight.

        A put that can do without a majority does not wait, because the round cannot.
        """
        key, quorum = mutation.key, mutation.quorum
        if not self._has_round(key):
            return False
        is_ordered = needs_quorum(mutation.guard) or (
            mutation.request.operation == "put"
            and self._cluster.features.ordered_puts
            and not quorum.level.is_sloppy
            and quorum.required >= majority(self._cluster.factor(key.shard))
        )
        if is_ordered:
            self._postpone(key, mutation.requester, partial(self._resume, mutation))
        return is_ordered

    def _prepare_offer(self, mutations: list[Mutation]) -> Offer:
        """Make one tentative write of operations, unless one of their attempts is fenced."""
        for mutation in mutations:
            self._earlier_tries.check_unfenced(mutation.attempt)
        return self._offers.make(mutations)

    def _offer(self, mutations: list[Mutation], offer: Offer) -> None:
        """Send the tentative write of operations to the other replicas."""
        first, made = mutations[0], offer.write
        supersede_before = self._supersedes_before(first, made.event)
        value = self._outcome(first, offer.result, offer.base)
        writes = [
            ClientWrite(
                mutation.requester,
                mutation.key,
                made.entry,
                offer.events[at],
                Offered(offer.records[at], mutation.attempt.number, 0 if at else offer.builds_on).to_wire(),
                supersede_before,
                mutation.deadline_s,
                value,
                None,
                True,
            )
            for at, mutation in enumerate(mutations)
        ]
        write = offer.sent = writes[0]
        if len(writes) > 1:
            write.combined = writes[1:]
            self._step.stats.count("adds_combined", len(writes))
        self._replication.send(write, first.quorum, self, made.part, made.base_digest)

    def _waits_for_rights(self, mutation: Mutation, amount: int) -> bool:
        """Queue a decrement until rights arrive, or most of its timeout has passed; return False if too many wait."""
        requester, request = mutation.requester, mutation.request
        until_s = requester.started_s + (mutation.deadline_s - requester.started_s) * RIGHTS_SHARE
        if request.begin_by_ms:
            until_s = min(until_s, request.begin_by_ms / 1000)
        try_again = partial(self.begin, requester, request)
        return self._rights.wait(mutation.key, Waiting(requester, amount, until_s, try_again))

    def _complete(self, mutation: Mutation, record: Record) -> None:
        """Replicate the entry under the dot of the earlier try."""
        if self._is_outdated(mutation):
            return
        self._step.stats.count("operations_found")
        whole = self._local.entry(mutation.key)[0]
        assert whole is not None
        # The node of the earlier try may have lost its row in the outbox.
        self._local.send_elsewhere(mutation.key)
        part = None
        if whole.state.has_partial_deltas and self._local.is_large(whole):
            # Most replicas lack nothing. Many retries of one key would otherwise send and parse it whole, each time.
            part = Part(Entry.empty(whole.type_tag).to_bytes(), whole.context.to_wire())
        self._replicate(mutation, Event(record.dot, record.timestamp), whole, part)

    def _replicate(
        self,
        mutation: Mutation,
        event: Event,
        entry: Entry,
        part: Part | None = None,
        base_digest: bytes = b"",
        before: Entry | None = None,
    ) -> None:
        requester, key = mutation.requester, mutation.key
        quorum, deadline_s = mutation.quorum, mutation.deadline_s
        value = self._outcome(mutation, None, before)
        both = None
        if quorum.level.spans_datacenters:
            both = SpanningWrite(
                self._step,
                self._cluster.datacenter,
                requester,
                lambda names: self._answer(requester, event, value, names),
            )
            self._elsewhere.write(key, entry.to_bytes(), quorum.level, deadline_s, both.elsewhere, both.failed)
        record = self._earlier_tries.note(mutation.attempt, event)
        supersede_before = self._supersedes_before(mutation, event)
        write = ClientWrite(requester, key, entry, event, record, supersede_before, deadline_s, value, both, False)
        self._replication.send(write, quorum, self, part, base_digest)

    def accepted(self, writes: Sequence[ClientWrite], numbers: list[int], missed: Sequence[str]) -> bool:
        """See `Writer.accepted`."""
        return self._offers.accepted(writes, numbers, missed)

    def stored(self, writes: Sequence[ClientWrite]) -> None:
        """Answer writes that enough replicas have stored."""
        answers: list[tuple[Requester, Message]] = []
        for write in writes:
            if write.remote is not None:
                write.remote.here()
            else:
                requester, event = write.requester, write.event
                actor, counter = event.dot
                # The constructor of a named tuple takes three times as long.
                fields = (requester.id, event.timestamp, actor, counter, write.value, None)
                answers.append((requester, tuple.__new__(MutateReply, fields)))
        # This node counts for a tentative write only after its fsync; for others at once, so those answers must wait.
        reply_all(self._step, answers, is_durable=writes[0].is_tentative)

    def failed(self, write: ClientWrite, error: CrdtkvError) -> None:
        """Answer a write that too few replicas have stored."""
        if write.is_tentative:
            self._offers.failed(write)
        if write.remote is not None:
            write.remote.failed(error)
        else:
            write.requester.refuse(self._step, error)

    def _answer(self, requester: Requester, event: Event, value: bytes | None, elsewhere: list[str]) -> None:
        actor, counter = event.dot
        datacenters: list[object] = [self._cluster.datacenter, *elsewhere]
        reply = MutateReply(requester.id, event.timestamp, actor, counter, value, datacenters)
        requester.reply(self._step, reply, is_durable=False)

    def _outcome(self, mutation: Mutation, unstored: Entry | None, before: Entry | None) -> bytes | None:
        """Return the number that the operation has produced, as CBOR; None if the operation returns no number."""
        request = mutation.request
        if request.operation == "remove" and before is not None and before.type_tag == Board.type_tag:
            if type(request.arguments[0]) is not list:
                return None
            # A section: its client cannot know how many members it had.
            old, new = self._local.state_now(mutation.key, before), self._local.state_now(mutation.key, unstored)
            assert isinstance(old, Board)
            assert isinstance(new, Board)
            return cbor.encode_value(old.count - new.count)
        if not counts(request.operation, request.arguments):
            return None
        number = outcome_of(self._local.state_now(mutation.key, unstored), request.operation, request.arguments)
        return cbor.encode_value(number) if number is not None else None

    def _check_writable(self, request: MutateRequest, attempt: Attempt) -> None:
        if request.operation in OF_NODES:
            raise InvalidRequest(f"unknown operation {request.operation!r}")
        self._local.check_disk_space(request.operation, request.arguments)
        if request.operation in NEEDS_CLUSTER_VERSION:
            self._check_version(request.operation)
        has_id = request.tried is not None or request.operation_id != b""
        if len(request.operation_id) != (ID_BYTES if has_id else 0) and not attempt.number:
            raise InvalidRequest(f"an operation id must be {ID_BYTES} bytes, not {len(request.operation_id)}")

    def _check_version(self, operation: str) -> None:
        """Refuse an operation that some nodes of the cluster may not support yet."""
        needed, version = NEEDS_CLUSTER_VERSION[operation], self._cluster.ring.topology.cluster_version
        if needed > version:
            raise InvalidRequest(
                f"{operation} needs cluster version {needed}, but the cluster is at version {version}: upgrade all "
                "nodes, then run `crdtkv upgrade`"
            )

    def _read_first(
        self, key: PlacedKey, request: MutateRequest, seen: CausalContext | None, is_guarded: bool, quorum: WriteQuorum
    ) -> int:
        """Return how many replicas to read before an operation, 0 for none.

        An operation that depends on the current state should see the state of a quorum. An operation with a context
        must be made on an entry that has seen that context: otherwise a client could name writes that never happened,
        and the nodes that it names would conclude that they have lost them.
        """
        if seen is None:
            if quorum.read_required == 1 and self._cluster.standing.reads:
                return 0  # this replica is the one that would be read
            needs_quorum_read = TYPES[key.type_tag].needs_quorum_read(request.operation, request.arguments)
            return quorum.read_required if needs_quorum_read or is_guarded or quorum.level.is_linearizable else 0
        if not self._local.has_seen(key, seen):
            return max(quorum.read_required, majority(self._cluster.factor(key.shard)))
        return quorum.read_required if quorum.level.is_linearizable else 0

    def _ttl_ms(self, key: PlacedKey, request: MutateRequest) -> int | None:
        """Return after how long the written value expires: 0 for never, None if a touch leaves that to the value."""
        is_bounded = key.type_tag == BoundedCounter.type_tag
        if request.ttl_ms is None:
            unset = None if request.operation == "touch" else 0
            if is_bounded or not self._bucket_ttls_ms:
                return unset
            return self._bucket_ttls_ms.get(key.identity.partition(b"\0")[0]) or unset
        if is_bounded and request.ttl_ms:
            raise InvalidRequest("a bcounter does not expire: other nodes may still hold rights to decrement it")
        if request.ttl_ms > MAX_TTL_MS:
            raise InvalidRequest(
                f"a time to live must be at most {MAX_TTL_MS // 1000} seconds, not {request.ttl_ms / 1000}"
            )
        return request.ttl_ms

    def _supersedes_before(self, mutation: Mutation, event: Event) -> int:
        """Return the timestamp below which a blind write replaces versions at other replicas; 0 for any other write.

        A linearizable write has read all that it may replace. A timestamp that had to follow one from the future, or
        whose clock is not confirmed, does not say when its write was made.
        """
        if mutation.seen is not None or mutation.request.operation == SET_EXPIRY:  # that one replaces no value
            return 0
        is_unsure = self._step.time.is_pending or event.timestamp > from_wall_ms(self._step.now.wall_ms + SET_BACK_MS)
        return 0 if is_unsure or mutation.quorum.level.is_linearizable else surely_before(event.timestamp)
