"""`EarlierTries`: finds out whether a write that a client retries was carried out already.

If it was, that write is completed under its own dot; it is never carried out twice.
"""

from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.registry import EXCLUSIVE
from crdtkv.errors import CrdtkvError, Overloaded, StaleReplica, Unavailable
from crdtkv.node.attempts.attempt_service import AttemptService
from crdtkv.node.attempts.operations import HandedOn, Operations, Record, encoded_record, parsed_record
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import OFFERED, Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.responsible import Responsible
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.replica.own_answers import OwnAnswers
from crdtkv.quorum.level import majority
from crdtkv.wire.compat.attempts import Attempt
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import FindOperation, OperationFound, Refusal

PATIENCE_S = 0.25

#: Called with `(record, entry)`: found, and the entry has its dot; `(record, None)`: known, and this node holds
#: the write by now, or no node that knows it does any more; or `(None, None)`: unknown.
Found = Callable[[Record | None, bytes | None], None]


class FindCall(Call):
    """Finds out whether an operation that a client retries was carried out.

    It asks all responsible replicas of the key, and the nodes that the client tried before. A node that forwarded the
    operation answers with the nodes it forwarded to, which are asked as well. A node that has the write answers with
    its record and the entry. The operation counts as unknown only when a majority of the replicas do not know it, and
    with them every node that may have begun it: otherwise a write that only that node has would appear later, and the
    operation would have been carried out twice. Even when the result is certain, the call waits for silent nodes until
    `PATIENCE_S` after its start, because one of them may have the write.

    If all attempts were tentative, the search fences them at each node that answers, and one silent home replica does
    not matter. An attempt takes effect only through two of them, its coordinator and one that accepts it. The one that
    accepts has the record, and a coordinator that is in doubt refuses to answer. Several may be in doubt, each about
    its own offer (`OFFERED`). The search then needs every home replica: if none has the record, none has accepted.

    This node fences last, by `ask_own`, and only if its answer completes the search. If the third replica has died, a
    slow coordinator can end its doubt only through this node, which must not refuse its offer in vain.
    """

    def __init__(
        self,
        kernel: Kernel,
        local: LocalCopy,
        key: PlacedKey,
        ask_own: Callable[[int], bool],
        then: Found,
        failed: Callable[[CrdtkvError], None],
    ) -> None:
        super().__init__(kernel)
        self._local = local
        self._key = key
        self._ask_own = ask_own
        self._then = then
        self._failed = failed
        self._is_patient = True
        self._known: Record | None = None

    def start(
        self,
        attempt: Attempt,
        tried: Sequence[str],
        own: Record | HandedOn | None,
        is_certain: bool,
        responsibles: Sequence[Responsible],
        deadline_s: float,
    ) -> None:
        """Ask all other nodes that may know the operation; `own` is what this node knows, if that `is_certain`."""
        step = self._step
        self._operation_id = attempt.id
        self._required = majority(self._cluster.factor(self._key.shard))
        self._counted = {responsible.node for responsible in responsibles if responsible.is_counted}
        #: The replicas that may have accepted a tentative attempt; none if the attempts are not tentative.
        self._homes = set(self._cluster.replicas(self._key.shard) if attempt.number else ())
        self._suspects = set(tried)
        self._denied: set[str] = set()
        #: The replicas that would deny the operation, but for an offer of their own.
        self._offered: set[str] = set()
        self._asked: set[str] = set()
        self.enter()
        self.set_timer(step.now.monotonic_s + PATIENCE_S, "patience")
        self.set_timer(deadline_s, "deadline")
        #: Whether this node has yet to be asked: what it denies before it has fenced does not count.
        self._must_ask_own = bool(self._homes) and not isinstance(own, Record)
        if is_certain and not self._must_ask_own:
            self._take(self._cluster.node, own)
        self._ask(self._counted | self._suspects | self._homes)
        self._progress()

    def answered(self, replica: str, message: Message) -> None:
        """Note the answer of a node; end the call if it brings the write."""
        if isinstance(message, Refusal):  # this node's own
            self.refused(replica, message.code)
        if not isinstance(message, OperationFound) or replica not in self._asked:
            return
        self._asked.discard(replica)
        known = parsed_record(message.record) if message.record else None
        if isinstance(known, Record) and message.entry is not None:
            # The entry that one retry has brought usually has the writes of many others, and may be large.
            is_held = _has(self._local, self._key, known)
            if is_held or known.dot in Entry.from_replica(message.entry, self._key.type_tag).context:
                self.end()
                self._then(known, None if is_held else message.entry)
                return
        self._take(replica, known)
        self._progress()

    def refused(self, replica: str, code: str) -> None:
        """Note a replica that is in doubt about its own offer only, and stop waiting for the node."""
        if code == OFFERED:
            self._offered.add(replica)
        self.lost(replica)

    def lost(self, replica: str) -> None:
        """Stop waiting for a node."""
        self._asked.discard(replica)
        self._progress()

    def timer(self, purpose: str) -> None:
        """Stop waiting for silent nodes if the result is certain, and at the deadline in any case."""
        self._is_patient = False
        if purpose == "deadline":
            self._asked.clear()
        self._progress()

    def _take(self, node: str, known: Record | HandedOn | None) -> None:
        """Note the answer of a node that does not hold the write."""
        if isinstance(known, Record):
            self._known = known
            return
        self._denied.add(node)
        if known is not None:
            self._ask(set(known.nodes) - self._suspects)
            self._suspects.update(known.nodes)

    def _ask(self, nodes: set[str]) -> None:
        for name in sorted((nodes & self._cluster.alive) - self._asked - self._denied - {self._cluster.node}):
            self._asked.add(name)
            self._step.effects.send(name, FindOperation(self.number, self._key.identity, self._operation_id))

    def _is_fenced(self, denied: set[str]) -> bool:
        return bool(self._homes) and len(self._homes - denied) <= 1

    def _is_ruled_out(self, denied: set[str]) -> bool:
        """Return whether no earlier attempt can take effect if these nodes deny the operation."""
        if self._homes <= denied | self._offered:
            denied = denied | self._offered
        return len(denied & self._counted) >= self._required and (self._is_fenced(denied) or self._suspects <= denied)

    def _progress(self) -> None:
        me = self._cluster.node
        if self._must_ask_own and self._known is None and self._is_ruled_out(self._denied | {me}):
            self._must_ask_own = False
            if self._ask_own(self.number):
                self._asked.add(me)
        is_settled = self._is_ruled_out(self._denied) or self._known is not None
        if self._asked and ((self._is_patient and not self._is_fenced(self._denied)) or not is_settled):
            return
        self.end()
        if is_settled:
            self._then(self._known, None)
        else:
            self._failed(Unavailable(self._required, len(self._denied & self._counted)))


class Search(NamedTuple):
    """A retry, the nodes that were `tried`, and the callbacks of which one gets the answer.

    `applied` gets the record once this node holds the write. The outcome is `unknown` if too few nodes answer; the
    search has `failed` if the write was carried out, and this node cannot get or store it.
    """

    key: PlacedKey
    attempt: Attempt
    tried: list[str]
    responsibles: Sequence[Responsible]
    deadline_s: float
    applied: Callable[[Record], None]
    never_applied: Callable[[], None]
    unknown: Callable[[CrdtkvError], None]
    failed: Callable[[CrdtkvError], None]


class EarlierTries:
    """The operations that this node knows, and the search for those that other nodes know."""

    def __init__(
        self,
        kernel: Kernel,
        local: LocalCopy,
        operations: Operations,
        attempts: AttemptService,
        quorum_calls: QuorumCalls,
        own_answers: OwnAnswers,
    ) -> None:
        self._own_answers = own_answers
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._local = local
        self._operations = operations
        self._attempts = attempts
        self._quorum_calls = quorum_calls

    def check_tentative(self, attempt: Attempt, key: PlacedKey, is_allowed: bool) -> None:
        """Check that an attempt can be a tentative write here, now; `is_allowed` says whether its level can.

        Raises:
            StaleReplica: it cannot; the client then asks for an ordinary write.
            Overloaded: a later attempt has fenced it.
        """
        is_this_ring = attempt.ring_version in (self._cluster.ring_version, self._cluster.ring_label)
        if not is_allowed or key.type_tag in EXCLUSIVE or not is_this_ring:
            raise StaleReplica("the client and the node use different rings: retry")
        self.check_unfenced(attempt)

    def check_unfenced(self, attempt: Attempt) -> None:
        """Check that an attempt may still begin.

        Raises:
            Overloaded: a later attempt has fenced it.
        """
        if self._attempts.is_fenced(attempt):
            raise Overloaded("a retry has replaced this attempt, which was not applied")

    def is_overtaken(self, attempt: Attempt) -> bool:
        """Return whether another attempt has carried out the operation while this one waited at this node.

        Their deadlines keep two attempts apart only if the monotonic clock runs, which it does not in a sleeping host.
        """
        return self._attempts.is_retried(attempt) and isinstance(self._operations.find(attempt.operation_id), Record)

    def note(self, attempt: Attempt, event: Event) -> bytes:
        """Store the record of an operation that is carried out now; return its bytes, b"" if it has no id."""
        if not attempt.id:
            return b""
        encoded = encoded_record(attempt.operation_id, event)
        self._operations.note(encoded)
        return encoded

    def find(self, search: Search) -> None:
        """Search an earlier try, here and then at the other nodes."""
        key, attempt = search.key, search.attempt
        self._step.stats.count("operations_retried")
        if not attempt.number:
            self._attempts.note_retry(attempt)
        own = self._operations.find(attempt.operation_id)
        if isinstance(own, Record) and _has(self._local, key, own):
            search.applied(own)
            return
        if own is None and search.tried == [self._cluster.node]:
            # An earlier attempt may wait here for its key. Fenced only elsewhere, it would strand the batch it joins.
            self._attempts.fence_before(attempt)

        def known(record: Record | None, entry: bytes | None) -> None:
            if record is None:
                search.never_applied()
            elif self._merged(search, entry):
                self._fetch(search, record)

        is_certain = isinstance(own, Record) or self._attempts.vouches(key, attempt)
        call = FindCall(self._kernel, self._local, key, partial(self._ask_own, search), known, search.unknown)
        call.start(attempt, search.tried, own, is_certain, search.responsibles, search.deadline_s)

    def _ask_own(self, search: Search, number: int) -> bool:
        """Fence the earlier attempts here, and answer a search once that is durable; return False to refuse."""
        own, refusal = self._attempts.recall(search.key, search.attempt)
        if refusal == OFFERED:
            self._own_answers.add((number,), Refusal(number, refusal, []))
        elif refusal:
            return False
        else:
            self._own_answers.add((number,), OperationFound(number, b"" if own is None else own.to_bytes(), None))
        return True

    def _merged(self, search: Search, entry: bytes | None) -> bool:
        """Merge an entry of other replicas into this node's; if that fails, end the search and return False."""
        try:
            self._local.merge_read(search.key, entry, search.responsibles)
        except CrdtkvError as error:
            search.failed(error)
            return False
        return True

    def _fetch(self, search: Search, record: Record) -> None:
        """Read a write that was carried out to this node, if a majority can be read and has it."""
        key = search.key
        if _has(self._local, key, record):
            search.applied(record)
            return
        required = majority(self._cluster.factor(key.shard))

        def read(entry: bytes | None, _: bool) -> None:
            if not self._merged(search, entry):
                return
            if _has(self._local, key, record):
                search.applied(record)
            else:
                search.failed(Unavailable(required, required - 1))

        self._quorum_calls.read(key, search.responsibles, required, search.deadline_s, read, search.unknown)


def _has(local: LocalCopy, key: PlacedKey, record: Record) -> bool:
    """Return whether this node holds an entry that has seen a write."""
    held = local.entry(key)[0]
    return held is not None and record.dot in held.context
