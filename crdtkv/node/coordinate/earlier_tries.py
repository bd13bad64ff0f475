"""`EarlierTries`: finds out whether a write that a client retries was carried out already.

If it was, that write is completed under its own dot; it is never carried out twice.
"""

from collections.abc import Callable

from crdtkv.crdt.causal import Event
from crdtkv.crdt.registry import EXCLUSIVE
from crdtkv.errors import CrdtkvError, Overloaded, StaleReplica, Unavailable
from crdtkv.node.coordinate.mutation import Mutation
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.quorum_calls.attempt_service import AttemptService
from crdtkv.node.quorum_calls.finding_operations import FindCall
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.replica.operations import Operations, Record, encoded_record
from crdtkv.quorum.level import majority
from crdtkv.wire.compat.attempts import Attempt

#: Called with the record of an earlier try once this node holds its write, or with None if no node has seen it.
Found = Callable[[Record | None], None]


class EarlierTries:
    """The operations that this node knows, and the search for those that other nodes know."""

    def __init__(
        self,
        kernel: Kernel,
        local: LocalCopy,
        operations: Operations,
        attempts: AttemptService,
        quorum_calls: QuorumCalls,
    ) -> None:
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
        if not is_allowed or key.type_tag in EXCLUSIVE or attempt.ring_version != self._cluster.ring_version:
            raise StaleReplica("the client and the node use different rings: retry")
        self.check_unfenced(attempt)

    def check_unfenced(self, attempt: Attempt) -> None:
        """Check that an attempt may still begin.

        Raises:
            Overloaded: a later attempt has fenced it.
        """
        if self._attempts.is_fenced(attempt):
            raise Overloaded("a retry has replaced this attempt, which was not applied")

    def note(self, attempt: Attempt, event: Event) -> bytes:
        """Store the record of an operation that is carried out now; return its bytes, b"" if it has no id."""
        if not attempt.id:
            return b""
        encoded = encoded_record(attempt.operation_id, event)
        self._operations.note(encoded)
        return encoded

    def find(self, mutation: Mutation, found: Found) -> None:
        """Search an earlier try of a mutation; if the result is uncertain, answer the client with an error."""
        step, request = self._step, mutation.request
        assert request.tried is not None
        step.stats.count("operations_retried")
        own = self._attempts.recall(mutation.attempt)
        if isinstance(own, Record) and self._has(mutation.key, own):
            found(own)
            return

        def known(record: Record | None, entry: bytes | None) -> None:
            if record is None:
                found(None)
            elif self.merged(mutation, entry):
                self._fetch(mutation, record, found)

        FindCall(self._kernel, mutation.key, known, lambda error: mutation.refuse_unread(step, error)).start(
            mutation.attempt,
            [name for name in request.tried if isinstance(name, str)],
            own,
            isinstance(own, Record) or self._attempts.vouches(mutation.key, mutation.attempt),
            mutation.quorum.responsibles,
            mutation.deadline_s,
        )

    def merged(self, mutation: Mutation, entry: bytes | None) -> bool:
        """Merge an entry of other replicas into this node's; if that fails, answer the client and return False."""
        try:
            self._local.merge_read(mutation.key, entry, mutation.quorum.responsibles)
        except CrdtkvError as error:
            mutation.refuse(self._step, error)
            return False
        return True

    def _fetch(self, mutation: Mutation, record: Record, found: Found) -> None:
        """Read a write that was carried out to this node, if a majority can be read and has it."""
        step, key = self._step, mutation.key
        if self._has(key, record):
            found(record)
            return
        required = majority(self._cluster.factor(key.shard))

        def read(entry: bytes | None, _: bool) -> None:
            if not self.merged(mutation, entry):
                return
            if self._has(key, record):
                found(record)
            else:
                mutation.refuse(step, Unavailable(required, required - 1))

        self._quorum_calls.read(
            key,
            mutation.quorum.responsibles,
            required,
            mutation.deadline_s,
            read,
            lambda error: mutation.refuse_unread(step, error),
        )

    def _has(self, key: PlacedKey, record: Record) -> bool:
        """Return whether this node holds an entry that has seen a write."""
        held = self._local.entry(key)[0]
        return held is not None and record.dot in held.context
