"""`OpenOffers`: the keys of which other replicas may hold a write of this node that its own store lacks.

A key has at most one `Batch`: the tentative writes that were offered in one step (`node.write.offers`). Until the
batch is closed, its dots are reserved, and this node cannot say whether its operations were carried out.

The batches of a step are noted in one row, without their values, before the offers leave. A restart therefore knows
which keys to settle, and need not take a new actor.
"""

from typing import Any, Final

from crdtkv.encoding import messagepack
from crdtkv.ids import Actor
from crdtkv.node.attempts.attempt_fences import AttemptFences
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.replica.write_actor import WriteActor
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all
from crdtkv.wire.compat.attempts import ATTEMPT_ID_BYTES, Attempt

#: A row is a flat list: identity, actor, topology epoch, names of the targets, and attempt ids of each batch.
_WIDTH: Final = 5


class Batch:
    """The writes of one key that `actor` offered to `targets` under a topology `epoch`; `row` is its note."""

    __slots__ = ("actor", "attempt_ids", "epoch", "key", "row", "targets")

    def __init__(self, key: PlacedKey, actor: Actor, epoch: int, targets: tuple[str, ...], row: int) -> None:
        self.key = key
        self.actor = actor
        self.epoch = epoch
        self.targets = targets
        self.row = row
        self.attempt_ids: list[bytes] = []


class OpenOffers(Scheduled):
    """The open batches of one node, by storage key."""

    def __init__(
        self, kernel: Kernel, store: Store, keys: KeyCheck, write_actor: WriteActor, fences: AttemptFences
    ) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._store = store
        self._write_actor = write_actor
        self._fences = fences
        self.batches: dict[bytes, Batch] = {}
        #: The number of open batches in each row.
        self._open_in: dict[int, int] = {}
        #: The number of this step's row, and its batches.
        self.row = 0
        self._new: list[Batch] = []
        self._load(keys)

    def open(self, key: PlacedKey, actor: Actor, targets: tuple[str, ...]) -> Batch:
        """Begin the batch of a key that has none. Attempts may be added until the step ends."""
        batch = Batch(key, actor, self._cluster.epoch, targets, self.row)
        self._add(batch)
        self._new.append(batch)
        return batch

    def close(self, batch: Batch) -> None:
        """Drop a batch whose writes are each stored here, or will never be stored anywhere."""
        del self.batches[batch.key.storage_key]
        self._write_actor.reserved.pop(batch.key.storage_key, None)
        self._open_in[batch.row] -= 1
        if not self._open_in[batch.row]:
            del self._open_in[batch.row]
            self._store.delete(rows.offers_row(batch.row))

    def give_up(self, batch: Batch, is_outcome_known: bool) -> None:
        """Drop a batch whose dots may exist elsewhere: the key gets a new actor."""
        has_entry = self._store.get(rows.data_row(batch.key.storage_key)) is not None
        self._write_actor.abandon(batch.key.storage_key, self._step.now.wall_ms, has_entry)
        self._step.stats.count("offers_abandoned")
        if not is_outcome_known:
            for attempt in batch.attempt_ids:
                self._fences.doubt(Attempt(attempt).operation_id)
        self.close(batch)

    def is_in_doubt(self, storage_key: bytes, operation_id: bytes) -> bool:
        """Return whether another replica may have accepted an operation from this node, unknown to this node."""
        batch = self.batches.get(storage_key)
        if batch is not None and operation_id in [Attempt(attempt).operation_id for attempt in batch.attempt_ids]:
            return True
        return self._fences.is_in_doubt(operation_id)

    def next_timer(self) -> float | None:
        """Return None: the row is written in the step that opens its batches."""
        return None

    def run_due(self) -> None:
        """Note the batches of this step."""
        if not self._new:
            return
        flat: list[object] = []
        for batch in self._new:
            flat += (batch.key.identity, batch.actor, batch.epoch, " ".join(batch.targets), b"".join(batch.attempt_ids))
        if self.row in self._open_in:
            # A power loss gives every key a new actor, so the note is worth no fsync of its own.
            self._step.effects.defers_sync = not self._store.has_writes
            self._store.put(rows.offers_row(self.row), messagepack.encode(flat))
        self._new = []
        self.row += 1

    def _add(self, batch: Batch) -> None:
        self.batches[batch.key.storage_key] = batch
        self._write_actor.reserved[batch.key.storage_key] = batch.actor
        self._open_in[batch.row] = self._open_in.get(batch.row, 0) + 1

    def _load(self, keys: KeyCheck) -> None:
        """Open the noted batches. One that was closed, but shares a row with an open one, is harmless."""
        for row, value in [*scan_all(self._store, *rows.OFFERS_RANGE)]:
            number = rows.offers_in(row)
            self.row = number + 1
            flat: list[Any] = messagepack.decode(value, len(value))
            for at in range(0, len(flat), _WIDTH):
                identity, actor, epoch, targets, ids = flat[at : at + _WIDTH]
                batch = Batch(keys.from_peer(identity), actor, epoch, tuple(targets.split()), number)
                batch.attempt_ids = [ids[n : n + ATTEMPT_ID_BYTES] for n in range(0, len(ids), ATTEMPT_ID_BYTES)]
                self._open_in[number] = self._open_in.get(number, 0) + 1  # keeps the row while a batch is replaced
                earlier = self.batches.get(batch.key.storage_key)
                if earlier is not None:
                    self.close(earlier)
                self._open_in[number] -= 1
                self._add(batch)
