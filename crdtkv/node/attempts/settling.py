"""`Settling`: finds out what became of offers whose answers this node missed, after a failure or a restart.

The node asks every replica that was sent the offers to fence them, and merges the entries that it gets back. It then
holds each of its dots that exists anywhere, and may use the others again. This needs all of these replicas, with the
disks that they had. Otherwise the key gets a new actor, which is always safe but enlarges its context.
"""

from collections.abc import Callable, Collection
from itertools import islice
from typing import ClassVar, Final

from crdtkv.crdt.entry import Entry
from crdtkv.errors import CrdtkvError, StorageError
from crdtkv.node.attempts.open_offers import Batch, OpenOffers
from crdtkv.node.attempts.operations import Operations
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import OffersSettled, SettleOffers

CALLS_MAX: Final = 64
CALL_TIMEOUT_S: Final = 1.0
#: Waits for a settlement are longer by this many of this node's fsyncs: all disks may be slow.
SETTLE_SYNCS: Final = 2
#: How long after a start or a failure the links to the replicas may take to return.
RELINK_S: Final = 2.0
#: A batch that is still unsettled after this long is given up.
GIVE_UP_S: Final = 180.0


class Settling:
    """The unsettled batches of one node; `closed` is called with the storage key of each one that ends."""

    def __init__(
        self,
        kernel: Kernel,
        local: LocalCopy,
        operations: Operations,
        open_offers: OpenOffers,
        closed: Callable[[bytes], None],
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._local = local
        self._operations = operations
        self._open = open_offers
        self._closed = closed
        #: By storage key: since when its batch is unsettled, the oldest first.
        self._since_s = dict.fromkeys(open_offers.batches, kernel.step.now.monotonic_s)
        self._asking: dict[bytes, SettleCall] = {}

    @property
    def has_work(self) -> bool:
        """Whether any batch is unsettled."""
        return bool(self._since_s)

    def awaits_links(self, storage_key: bytes) -> bool:
        """Return whether a key is unsettled, and the replicas that it needs may be linked again in a moment."""
        since_s = self._since_s.get(storage_key)
        if since_s is None or self._step.now.monotonic_s - since_s >= RELINK_S:
            return False
        return not self._can_ask(self._open.batches[storage_key])

    def awaits_answers(self, storage_key: bytes, margin_s: float) -> bool:
        """Return whether a key is being settled, for less than a margin beyond what slow fsyncs explain."""
        if storage_key not in self._asking:
            return False
        since_s = self._since_s[storage_key]
        syncs_s = SETTLE_SYNCS * self._step.times.longest_sync_s(since_s - CALL_TIMEOUT_S)
        return self._step.now.monotonic_s < since_s + syncs_s + margin_s

    def add(self, batch: Batch) -> None:
        """Settle a batch, beginning with the next `run`."""
        self._since_s[batch.key.storage_key] = self._step.now.monotonic_s

    def run(self) -> None:
        """Give up old batches, and ask about those whose replicas are alive."""
        too_old_s = self._step.now.monotonic_s - GIVE_UP_S
        for storage_key in [key for key, since_s in self._since_s.items() if since_s < too_old_s]:
            self.give_up(storage_key)
        batches = [self._open.batches[key] for key in self._since_s if key not in self._asking]
        ready = [batch for batch in batches if self._can_ask(batch)]
        for batch in islice(ready, CALLS_MAX - len(self._asking)):
            self._asking[batch.key.storage_key] = SettleCall(self._kernel, batch, self)

    def give_up(self, storage_key: bytes) -> None:
        """Stop settling a key, and give it a new actor."""
        if storage_key in self._since_s:
            self._open.give_up(self._open.batches[storage_key], is_outcome_known=False)
            self._end(storage_key)

    def failed(self, batch: Batch) -> None:
        """Note that a replica did not answer; the next `run` asks again."""
        self._asking.pop(batch.key.storage_key).end()

    def answered(self, batch: Batch, answers: list[OffersSettled]) -> None:
        """Store what the replicas have accepted, and close the batch."""
        offered = batch.key  # its shard is outdated if the bucket has changed since
        shard = self._cluster.shards.shard_of(offered.storage_key)
        key = PlacedKey(offered.identity, offered.storage_key, shard, offered.type_tag)
        try:
            for answer in answers:
                if answer.entry is not None:
                    entry = Entry.from_replica(answer.entry, key.type_tag)
                    self._local.keep_for(key, self._cluster.replicas(key.shard), entry, is_unsent=True)
        except StorageError:
            raise
        except CrdtkvError:
            self.failed(batch)
            return
        for record in dict.fromkeys([one for answer in answers for one in answer.records if type(one) is bytes]):
            self._operations.note(record)
        if batch.epoch == self._cluster.epoch and all(answer.is_complete for answer in answers):
            self._open.close(batch)
            self._step.stats.count("offers_settled")
        else:
            self._open.give_up(batch, is_outcome_known=True)
        self._end(key.storage_key)

    def _can_ask(self, batch: Batch) -> bool:
        return all(name in self._cluster.alive for name in batch.targets)

    def _end(self, storage_key: bytes) -> None:
        del self._since_s[storage_key]
        if storage_key in self._asking:
            self._asking.pop(storage_key).end()
        self._closed(storage_key)


class SettleCall(Call):
    """The requests for one batch; they are sent at once."""

    is_background: ClassVar[bool] = True

    def __init__(self, kernel: Kernel, batch: Batch, settling: Settling) -> None:
        super().__init__(kernel)
        self._batch = batch
        self._settling = settling
        self._waiting = set(batch.targets)
        self._answers: list[OffersSettled] = []
        now_s = kernel.step.now.monotonic_s
        self.enter(now_s + CALL_TIMEOUT_S + SETTLE_SYNCS * kernel.step.times.longest_sync_s(now_s - CALL_TIMEOUT_S))
        for name in batch.targets:
            kernel.step.effects.send(name, SettleOffers(self.number, batch.key.identity, [*batch.attempt_ids]))

    @property
    def storage_keys(self) -> Collection[bytes]:
        """The storage key."""
        return (self._batch.key.storage_key,)

    def answered(self, replica: str, message: Message) -> None:
        """Note an answer; after the last one, pass them on."""
        if isinstance(message, OffersSettled) and replica in self._waiting:
            self._waiting.discard(replica)
            self._answers.append(message)
            if not self._waiting:
                self._settling.answered(self._batch, self._answers)

    def lost(self, replica: str) -> None:
        """Fail if the replica has not answered."""
        if replica in self._waiting:
            self._settling.failed(self._batch)

    def timer(self, purpose: str) -> None:
        """Fail at the deadline."""
        self._settling.failed(self._batch)
