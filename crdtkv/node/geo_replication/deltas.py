"""`StreamDeltas`: which changes of a large entry go to other data centers in place of the entry.

The choice is a guess, and cannot lose data: a replica there merges a delta only if it has seen the basis. If no
majority has, the receiver asks for the whole entry. Each delta repeats the changes of the message before it, because
different nodes apply the two, and the later one may overtake.

An archive cannot ask. So its delta must reach back to before this node's unpublished writes; the rest of the basis is
in the backup, or is published by whoever wrote it. A delta also repeats the kept changes of other nodes, which may die
before they publish them. Not all are kept, so while the archive may lack writes, deltas are *chained*: each key goes
whole once, and after that every delta builds only on what this node has sent. So does one that would leave out a
change which is too young for its absence from the archive to show.
"""

from math import inf
from typing import Final

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.crdt.entry import Entry
from crdtkv.node.replica.recent_deltas import KEYS_MAX, Change, RecentDeltas

_REMEMBERED_MAX: Final = 4 * KEYS_MAX


class StreamDeltas:
    """What one node has sent lately."""

    def __init__(self, recent: RecentDeltas) -> None:
        self._recent = recent
        #: By storage key: the contexts of its last two messages; None if a receiver has asked for the whole entry.
        self._sent: dict[bytes, tuple[CausalContext, CausalContext] | None] = {}
        self._is_chained = False

    def chain(self, is_chained: bool) -> None:
        """Chain the next deltas, or not."""
        if is_chained and not self._is_chained:
            self._sent = {}
        self._is_chained = is_chained

    def take(
        self, storage_key: bytes, entry: Entry, basis_max: CausalContext | None, young_s: float = inf
    ) -> Change | None:
        """Return the change to send now, whose basis lies within `basis_max`; None for the whole entry.

        A row that is sent again travels whole. Changes from `young_s` on may be unpublished.
        """
        sent, context = self._sent.get(storage_key, (EMPTY, EMPTY)), entry.context
        if basis_max is not None and sent is not None and sent[1] != context:
            change = self._recent.since(storage_key, sent[0])
            is_chained = self._is_chained or not self._recent.has_all_since(storage_key, young_s)
            if (
                change is not None
                and basis_max.descends(change.basis)
                and (not is_chained or sent[1].descends(change.basis))
                and change.makes_up(context)
                and change.delta.size < entry.size
            ):
                self._remember(storage_key, (sent[1], context))
                return change
        self._remember(storage_key, (context, context))
        return None

    def refused(self, storage_key: bytes) -> None:
        """Send an entry whole the next time."""
        self._remember(storage_key, None)

    def _remember(self, storage_key: bytes, sent: tuple[CausalContext, CausalContext] | None) -> None:
        self._sent.pop(storage_key, None)
        self._sent[storage_key] = sent
        if len(self._sent) > _REMEMBERED_MAX:
            del self._sent[next(iter(self._sent))]
