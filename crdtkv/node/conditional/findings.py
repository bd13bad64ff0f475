"""`Findings`: what the promises of one round say about a key: its latest state, and the fate of earlier attempts."""

from typing import Final

from crdtkv.crdt.entry import Entry
from crdtkv.errors import ProtocolError
from crdtkv.ids import Actor
from crdtkv.node.attempts.operations import Record, parsed_record
from crdtkv.node.conditional.proposal import Effect, Proposal, proposal_from
from crdtkv.node.kernel.calls import FENCED
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.wire.conditional_messages import RETRY_WITHIN_MS, ConditionalRequest

#: A tenure must exceed an operation's age by this factor, because the two are measured by different clocks.
DRIFT: Final = 1.25


class Findings:
    """The answers for one key. `entry` is the merge of the acceptors' entries, beginning with the proposer's `own`."""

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
