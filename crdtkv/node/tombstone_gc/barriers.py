"""`Barriers`: prove, for all keys of a placement at once, that whatever was in transit at some moment has arrived.

A barrier begins with a roll call in which every node closes an era (`replica.eras`). Further roll calls advance it:

    DRAINING    for the settle time, in which the requests from before end, with their local messages
    FENCING     until all nodes have a fence that refuses what these requests sent to other data centers
    APPLYING    for the settle time again, in which nodes apply what they had accepted under earlier fences
    PASSED      at once after DRAINING if one data center holds the placement

Suppose that since those eras all home replicas of a key have held one tombstone, or nothing, and no other node has held
a copy. Then nobody could read an older version during the barrier, and once it has passed none is left in transit.

Only roll calls that every node answers count, and no gap between two of them counts for more than a third of the settle
time. So a node that was paused gets time to empty its buffers. A barrier begins that often too, without waiting for the
last one. Barriers are stored, and are void when any node has another basis (`stability`).

Sources: Fraser, "Practical lock-freedom" (2004), section 5.2.3 (epoch-based reclamation); Baquero, Almeida, Shoker,
"Pure operation-based CRDTs" (2014), section 5 (causal stability). The model is `specs/tombstone_collection.pml`.
"""

import json
from collections.abc import Mapping
from dataclasses import astuple, dataclass
from typing import Final

from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.collection_messages import RollCallReply

DRAINING: Final = 0
FENCING: Final = 1
APPLYING: Final = 2
PASSED: Final = 3
#: How far all fences must be above the highest at the end of DRAINING. One, because a node may have had the next fence
#: already when its disk was lost; and one, because nodes accept batches that were sent under the fence before theirs.
FENCES = 3
#: While the fence does not rise, no more than these begin.
BARRIERS_MAX: Final = 16


@dataclass(slots=True)
class Barrier:
    """The `eras` by node, and by bucket the `horizons` before which it lets tombstones go."""

    eras: dict[str, int]
    horizons: dict[str, int]
    stage: int = DRAINING
    waited_s: float = 0.0
    fence: int = 0

    def advance(self, elapsed_s: float, settle_s: float, fences: list[int]) -> None:
        """Account for a complete roll call; `fences` are those of all nodes, none within one data center."""
        self.waited_s += elapsed_s
        if self.stage == DRAINING:
            if self.waited_s >= settle_s:
                self.stage, self.fence = (FENCING, max(fences) + FENCES) if fences else (PASSED, 0)
        elif min(fences, default=0) < self.fence:
            self.stage = FENCING
        elif self.stage == FENCING:
            self.stage, self.waited_s = APPLYING, 0.0
        elif self.waited_s >= settle_s:
            self.stage = PASSED


class Barriers:
    """The barriers of one collector, the oldest first; only that one can have passed."""

    def __init__(self, store: Store, first: int, settle_s: float) -> None:
        """Load those of the placement with the `first` shard."""
        self._store = store
        self._row = rows.barriers_row(first)
        self._settle_s = settle_s
        self.spacing_s = settle_s / 3
        bases, stored = json.loads(store.get(self._row) or b"[{}, []]")
        self._bases: dict[str, str] = bases
        self._barriers = [Barrier(*fields) for fields in stored]
        if len(self._bases) == 1:  # without other nodes, nothing in transit outlives the process
            for barrier in self._barriers:
                barrier.stage = PASSED

    @property
    def passed(self) -> Barrier | None:
        """The barrier that has passed, if any."""
        return self._barriers[0] if self._barriers and self._barriers[0].stage == PASSED else None

    @property
    def needed_fence(self) -> int:
        """The fence for which barriers wait, 0 if none does."""
        return max([barrier.fence for barrier in self._barriers if barrier.stage == FENCING], default=0)

    @property
    def horizons(self) -> dict[str, int]:
        """The latest horizon of each bucket. All nodes have stored that of a barrier by the time it passes."""
        latest: dict[str, int] = {}
        for barrier in self._barriers:
            for bucket, at_ms in barrier.horizons.items():
                latest[bucket] = max(at_ms, latest.get(bucket, 0))
        return latest

    def oldest_era(self, node: str) -> int:
        """Return the era of a node in the oldest barrier, 0 if it has none."""
        return self._barriers[0].eras.get(node, 0) if self._barriers else 0

    def advance(
        self, replies: Mapping[str, RollCallReply], elapsed_s: float, horizons: dict[str, int], is_fenced: bool
    ) -> None:
        """Account for a complete roll call, in the store's current batch.

        `horizons` say what is due now. A barrier keeps only what was due at all of its roll calls, so clocks that are
        all wrong for a few minutes destroy no value.
        """
        bases = {node: reply.basis.hex() for node, reply in replies.items()}
        if bases != self._bases:
            self._bases, self._barriers = bases, []
        barriers = self._barriers
        fences = [reply.fence for reply in replies.values()] if is_fenced else []
        for barrier in barriers:
            barrier.advance(min(elapsed_s, self.spacing_s), self._settle_s, fences)
            barrier.horizons = {one: min(at, horizons[one]) for one, at in barrier.horizons.items() if one in horizons}
        while len(barriers) > 1 and barriers[1].stage == PASSED:
            del barriers[0]
        is_time = not barriers or barriers[-1].stage != DRAINING or barriers[-1].waited_s >= self.spacing_s
        if is_time and len(barriers) < BARRIERS_MAX:
            barriers.append(Barrier({node: reply.era for node, reply in replies.items()}, horizons))
        self._store.put(self._row, json.dumps([bases, [astuple(one) for one in barriers]], sort_keys=True).encode())

    def clear(self) -> None:
        """Forget all barriers, in the store's current batch."""
        if self._barriers:
            self._barriers = []
            self._store.delete(self._row)
