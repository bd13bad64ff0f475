"""`EarlierTries`: finds out whether a write that a client retries was carried out already.

If it was, that write is completed under its own dot; it is never carried out twice.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

from crdtkv.crdt.causal import Event
from crdtkv.crdt.registry import EXCLUSIVE
from crdtkv.errors import CrdtkvError, Overloaded, StaleReplica, Unavailable
from crdtkv.node.attempts.attempt_service import AttemptService
from crdtkv.node.attempts.finding_operations import FindCall
from crdtkv.node.attempts.operations import Operations, Record, encoded_record
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.responsible import Responsible
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.quorum.level import majority
from crdtkv.wire.compat.attempts import Attempt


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

    def find(self, search: Search) -> None:
        """Search an earlier try, here and then at the other nodes."""
        key, attempt = search.key, search.attempt
        self._step.stats.count("operations_retried")
        own = self._attempts.recall(attempt)
        if isinstance(own, Record) and self._has(key, own):
            search.applied(own)
            return

        def known(record: Record | None, entry: bytes | None) -> None:
            if record is None:
                search.never_applied()
            elif self._merged(search, entry):
                self._fetch(search, record)

        is_certain = isinstance(own, Record) or self._attempts.vouches(key, attempt)
        call = FindCall(self._kernel, key, known, search.unknown)
        call.start(attempt, search.tried, own, is_certain, search.responsibles, search.deadline_s)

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
        if self._has(key, record):
            search.applied(record)
            return
        required = majority(self._cluster.factor(key.shard))

        def read(entry: bytes | None, _: bool) -> None:
            if not self._merged(search, entry):
                return
            if self._has(key, record):
                search.applied(record)
            else:
                search.failed(Unavailable(required, required - 1))

        self._quorum_calls.read(key, search.responsibles, required, search.deadline_s, read, search.unknown)

    def _has(self, key: PlacedKey, record: Record) -> bool:
        """Return whether this node holds an entry that has seen a write."""
        held = self._local.entry(key)[0]
        return held is not None and record.dot in held.context
