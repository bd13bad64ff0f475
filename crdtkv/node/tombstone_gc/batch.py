"""`Batch`: collects some tombstones of one lane, behind a barrier that has passed.

The collector votes first, then all other voters. Tombstones with every consent are dropped in the other data centers,
then in this one, and by the collector last. So if a node misses the request, the collector still has them in its queue.

A tombstone may keep traces: the disables of a `dwflag`, the removes of an `rwset`. If it came back from a node that
missed the drop, they would win against operations that were made without it. So the collector deletes such a key
instead (`Replica.clear`), and the result waits for another barrier.

Nor is an entry dropped with a cutoff: merged with a later life of its key, the later cutoff would count for both, and
bring its values back. Its writer normally removes it (`upkeep.expired_values`); else the collector clears it. The grace
period then begins again, because a disk snapshot of that age is still accepted.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final, NamedTuple

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.registry import CLEARED
from crdtkv.errors import InsufficientStorage, InvalidRequest, Overloaded
from crdtkv.node.geo_rpc.bus_link import AllNodes
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck
from crdtkv.node.quorum_calls.quorum_calls import QuorumCalls
from crdtkv.node.quorum_calls.replicating import AppliedEntry
from crdtkv.node.replica.disk_gate import WAIT_S, DiskGate
from crdtkv.node.replica.horizons import Horizons
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.tombstone_queue import Lane
from crdtkv.node.replica.tombstones import Noted
from crdtkv.node.tombstone_gc.canvass import Canvass
from crdtkv.node.tombstone_gc.stability import Stability
from crdtkv.node.tombstone_gc.upkeep.batches import APPLY_TIMEOUT_S
from crdtkv.ring.token import identity_in
from crdtkv.wire.collection_messages import CONSENT, REFUSAL, TombstoneBatch, TombstoneVotes

#: An expired entry may still have its values. A batch takes no further key at this size.
BATCH_BYTES: Final = 512 * 1024


class CollectorParts(NamedTuple):
    """The parts of a node that its collectors use."""

    kernel: Kernel
    replica: Replica
    keys: KeyCheck
    gate: DiskGate
    horizons: Horizons
    stability: Stability
    quorum_calls: QuorumCalls


class Voter(NamedTuple):
    """A node's basis and era in a barrier, and the partitions (a mask) on which it votes."""

    basis: bytes
    era: int
    partitions: int


class Clearance(NamedTuple):
    """What a barrier that has passed allows in the placement with the `first` shard."""

    first: int
    nodes: AllNodes
    voters: dict[str, Voter]
    horizons: dict[str, int]


class Batch:
    """One batch. It calls `ended` once; then `refused` counts, by node, the tombstones that had no consent."""

    def __init__(self, parts: CollectorParts, clearance: Clearance, lane: Lane, ended: Callable[["Batch"], None]):
        self._parts = parts
        self._cluster = parts.kernel.cluster
        self._step = parts.kernel.step
        self._tombstones = parts.replica.entries.tombstones
        self._clearance = clearance
        self._ended = ended
        self.lane = lane
        self.refused: dict[str, int] = {}
        #: Whether any tombstone has left the due part of the lane, and whether keys were left for the next batch.
        self.has_progressed = False
        self.is_cut_short = False
        self._others = [
            name
            for name, voter in clearance.voters.items()
            if voter.partitions >> lane.partition & 1 and name != self._cluster.node
        ]
        #: By storage key: the tombstones that nobody has refused so far.
        self._left: dict[bytes, Noted] = {}
        #: Those that may have to be cleared first.
        self._to_clear: set[bytes] = set()
        self._newest = 0

    def start(self, storage_keys: list[bytes]) -> None:
        """Begin with keys that were taken from the lane."""
        self._when_read(storage_keys, partial(self._propose, storage_keys))

    def _propose(self, storage_keys: list[bytes]) -> None:
        size_bytes, now = 0, from_wall_ms(self._step.now.wall_ms)
        for storage_key in storage_keys:
            noted = self._tombstones.for_vote(storage_key)
            if noted is None or noted.queued_ms >= self._clearance.horizons[self.lane.bucket]:
                continue  # written while the batch waited for the disk
            if size_bytes >= BATCH_BYTES:
                self.is_cut_short = True
                self.lane.continue_at(storage_key, noted.queued_ms)
                break
            encoded = self._parts.replica.entries.encoded(storage_key)
            assert encoded is not None, "a note has an entry"
            size_bytes += len(encoded)
            entry = Entry.from_bytes(encoded)
            if entry.cutoffs or entry.type_tag in CLEARED:
                self._to_clear.add(storage_key)
            newest = entry.state.newest()
            if newest <= now:
                self._left[storage_key], self._newest = noted, max(self._newest, newest)
        self._vote_here(drops=False)
        self._ask(self._others, False, self._clear_all)

    def _clear_all(self) -> None:
        results = [self._clear(storage_key) for storage_key in [*self._left] if storage_key in self._to_clear]
        cleared = [one for one in results if one is not None]
        if not cleared:
            self._drop_elsewhere()
            return
        homes, until_s = self._cluster.homes(cleared[0].key.shard), self._step.now.monotonic_s + APPLY_TIMEOUT_S
        self._parts.quorum_calls.apply(cleared, homes, until_s, self._drop_elsewhere, lambda _: self._drop_elsewhere())

    def _drop_elsewhere(self) -> None:
        self._ask([name for name in self._others if name in self._cluster.peer_of], True, self._drop_nearby)

    def _drop_nearby(self) -> None:
        nearby = [name for name in self._others if name not in self._cluster.peer_of]
        self._ask(nearby, True, lambda: self._when_read([*self._left], self._drop_here))

    def _drop_here(self) -> None:
        self._vote_here(drops=True)
        if self._left:
            self.has_progressed = True
        self._ended(self)

    def _clear(self, storage_key: bytes) -> AppliedEntry | None:
        """Take a key out of the batch, unless its tombstone is unchanged and clear; return what has replaced it."""
        parts, noted = self._parts, self._left.pop(storage_key)
        if self._tombstones.get(storage_key) != noted or not self._cluster.counts:
            return None
        try:
            key = parts.keys.from_peer(identity_in(storage_key))
            entry = parts.replica.clear(key)
        except (InsufficientStorage, InvalidRequest, Overloaded):
            return None
        if entry is None:
            self._left[storage_key] = noted
            return None
        after = self._tombstones.get(storage_key)
        assert after is not None
        due_ms = parts.horizons.due_before_ms(self.lane.bucket)  # traces alone need no second grace period
        self._tombstones.rewrite(storage_key, after, after._replace(noted_ms=due_ms))
        self._step.stats.count("tombstones_cleared")
        self.has_progressed = True
        return AppliedEntry(key, entry.to_bytes(), b"", entry.state.newest())

    def _vote_here(self, drops: bool) -> None:
        if self._left:
            node = self._cluster.node
            self._count({node: self._parts.stability.vote(self._request(self._rows(), drops, node, 0))})

    def _ask(self, names: list[str], drops: bool, then: Callable[[], None]) -> None:
        if names and self._left:
            ended = partial(self._answered, names, then)
            canvass = Canvass(self._parts.kernel, self._clearance.nodes, TombstoneVotes, ended)
            canvass.ask(names, partial(self._request, self._rows(), drops))
        else:
            then()

    def _answered(self, names: list[str], then: Callable[[], None], replies: dict[str, Any]) -> None:
        self._count({name: _votes_in(replies.get(name), len(self._left)) for name in names})
        then()

    def _count(self, votes: dict[str, list[int]]) -> None:
        """Keep the tombstones with every consent; requeue those whose grace period began later at a voter."""
        for name, of_one in votes.items():
            if REFUSAL in of_one:
                self.refused[name] = self.refused.get(name, 0) + of_one.count(REFUSAL)
        for storage_key, on_key in zip([*self._left], zip(*votes.values(), strict=True), strict=True):
            if max(on_key) != CONSENT:
                noted, ended_ms = self._left.pop(storage_key), min(max(on_key), self._step.now.wall_ms)
                if ended_ms > noted.queued_ms and self._tombstones.get(storage_key) == noted:
                    self._tombstones.rewrite(storage_key, noted, noted._replace(shown_ms=ended_ms))
                    self.has_progressed = True

    def _rows(self) -> list[object]:
        flat: list[object] = []
        for storage_key, noted in self._left.items():
            flat += (identity_in(storage_key), noted.digest)
        return flat

    def _request(self, flat: list[object], drops: bool, name: str, number: int) -> TombstoneBatch:
        clearance, voter = self._clearance, self._clearance.voters[name]
        shard, horizon_ms = clearance.first + self.lane.partition, clearance.horizons[self.lane.bucket]
        return TombstoneBatch(number, shard, voter.basis, voter.era, horizon_ms, self._newest, flat, drops)

    def _when_read(self, storage_keys: list[bytes], work: Callable[[], None]) -> None:
        gate = self._parts.gate
        need = gate.need_of_keys(storage_keys, True) if gate.is_active else None
        gate.run_or_hold(need, WAIT_S, work, partial(self._ended, self))


def _votes_in(reply: TombstoneVotes | None, count: int) -> list[int]:
    """Return the votes of a reply; one that is missing or malformed refuses all."""
    votes = [] if reply is None else [vote for vote in reply.votes if type(vote) is int and vote >= CONSENT]
    return votes if reply is not None and len(votes) == len(reply.votes) == count else [REFUSAL] * count
