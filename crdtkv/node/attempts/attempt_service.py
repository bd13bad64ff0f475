"""`AttemptService`: what this node knows and promises about attempts at operations."""

from crdtkv.errors import ProtocolError
from crdtkv.node.attempts.attempt_fences import AttemptFences
from crdtkv.node.attempts.open_offers import OpenOffers
from crdtkv.node.attempts.operations import HandedOn, Operations, Record, parsed_record
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import FENCED, IN_DOUBT, OFFERED, OUT_OF_ORDER
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.compat.attempts import ATTEMPT_ID_BYTES, Attempt, Offered
from crdtkv.wire.node_messages import FindOperation, OffersSettled, OperationFound, Refusal, SettleOffers


class AttemptService:
    """Answers the coordinators of retries, and coordinators that settle their offers."""

    def __init__(
        self,
        kernel: Kernel,
        local: LocalCopy,
        operations: Operations,
        fences: AttemptFences,
        open_offers: OpenOffers,
        store: Store,
        keys: KeyCheck,
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._local = local
        self._operations = operations
        self._fences = fences
        self._open = open_offers
        self._store = store
        self._keys = keys

    def recall(self, key: PlacedKey, attempt: Attempt) -> tuple[Record | HandedOn | None, str]:
        """Return what this node knows of an operation, and the code with which it refuses to tell; "" if it does not.

        The earlier attempts are fenced first, unless this node has lost records. Its fence would rule out nothing then,
        and a slow coordinator whose offer it refused would stay in doubt, since settling needs those records too.
        """
        if self._operations.vouches:
            self.fence_before(attempt)
        known = self._operations.find(attempt.operation_id)
        if isinstance(known, Record):
            return known, ""
        if attempt.number and self.is_fenced(attempt):
            return known, FENCED  # its offer could only end in doubt
        if self.vouches(key, attempt):
            return known, ""
        has_fenced = attempt.number > 0 and self._operations.vouches
        return known, OFFERED if has_fenced and self._cluster.features.offered_refusals else IN_DOUBT

    def fence_before(self, attempt: Attempt) -> None:
        """Refuse the attempts before this one from now on, if it is tentative."""
        if attempt.number:
            self._fences.fence(attempt.operation_id, attempt.number)

    def note_retry(self, attempt: Attempt) -> None:
        """Note that this node coordinates a retry, by a fence that refuses no tentative attempt."""
        self._fences.fence(attempt.operation_id, 1)

    def is_retried(self, attempt: Attempt) -> bool:
        """Return whether this node has lately seen a retry of an operation."""
        return not self._fences.is_empty and self._fences.refuses(attempt.operation_id, 0)

    def vouches(self, key: PlacedKey, attempt: Attempt) -> bool:
        """Return whether an operation of which this node has no record was not carried out through it."""
        return self._operations.vouches and not self._open.is_in_doubt(key.storage_key, attempt.operation_id)

    def is_fenced(self, attempt: Attempt) -> bool:
        """Return whether a later attempt has fenced this one."""
        return not self._fences.is_empty and self._fences.refuses(attempt.operation_id, attempt.number)

    def refusal(self, key: PlacedKey, offer: Offered) -> str:
        """Return the code with which this node refuses a tentative write; "" if it accepts it.

        Raises:
            ProtocolError: the record is malformed.
        """
        if not self._fences.is_empty and self._fences.refuses(offer.record, offer.attempt):
            self._step.stats.count("offers_fenced")
            return FENCED
        if not offer.builds_on:
            return ""
        record, (entry, _) = parsed_record(offer.record), self._local.entry(key)
        if entry is not None and isinstance(record, Record) and entry.context.vector[record.actor] >= offer.builds_on:
            return ""
        return OUT_OF_ORDER

    def find_operation(self, node: str, request: FindOperation) -> None:
        """Answer with the record of an operation, and the entry of its key; refuse if this node cannot know."""
        key, attempt = self._keys.from_peer(request.identity), Attempt(request.operation_id)
        known, refusal = self.recall(key, attempt)
        if refusal:
            self._step.answer(node, Refusal(request.id, refusal, []), is_durable=refusal != OFFERED)
            return
        record, entry = (known.to_bytes(), self._local.read(key)[0]) if known is not None else (b"", None)
        self._step.effects.send_when_durable(node, OperationFound(request.id, record, entry))

    def settle_offers(self, node: str, request: SettleOffers) -> None:
        """Fence the attempts that a node has offered, and answer with all that this node has accepted.

        Raises:
            ProtocolError: an attempt id is malformed.
        """
        key = self._keys.from_peer(request.identity)
        if not self._operations.vouches:
            return
        records: list[object] = []
        for attempt_id in request.attempt_ids:
            attempt = Attempt(attempt_id if type(attempt_id) is bytes else b"")
            if not attempt.number:
                raise ProtocolError(f"an attempt id must be {ATTEMPT_ID_BYTES} bytes, with a number above 0")
            self._fences.fence(attempt.operation_id, attempt.number + 1)
            known = self._operations.find(attempt.operation_id)
            if isinstance(known, Record):
                records.append(known.to_bytes())
        is_complete = self._store.get(rows.POWER_LOSS) is None
        self._step.effects.send_when_durable(
            node, OffersSettled(request.id, records, self._local.read(key)[0], is_complete)
        )
