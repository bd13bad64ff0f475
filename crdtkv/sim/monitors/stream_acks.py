"""`StreamAcks`: a node acknowledges a stream message only when a majority has its entries durably (`stream-ack`).

It may refuse a message that was sent under an old fence, and need not store a collected tombstone again. It may also
leave out the entries of a bucket that, by then, has another generation, has moved since they were sent, or is
not stored at both ends. It must not confirm those, which `outbox` checks at the sender.
"""

from functools import lru_cache
from typing import NamedTuple

import cbor2

from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import Event, StreamMessage
from crdtkv.ring.catalog import NONE, definition_in
from crdtkv.ring.token import storage_key_of
from crdtkv.sim.monitors.collecting import Collecting
from crdtkv.sim.monitors.home_replicas import HomeReplicas
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.generations import Key, is_purging
from crdtkv.sim.world.stored import parse, violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows


class _Sent(NamedTuple):
    """An entry in a stream message, with the last move of its bucket that the sender knew."""

    key: Key
    moved_in: int
    entry: bytes


class StreamAcks(Monitor):
    """Checks every acknowledgment of a stream message."""

    def __init__(self, world: WorldView, homes: HomeReplicas, collecting: Collecting) -> None:
        super().__init__(world)
        self._homes = homes
        self._collecting = collecting
        #: By node: the messages that it has not acknowledged, each with the data center that it came from.
        self._pending: dict[str, dict[bytes, str]] = {name: {} for name in world.nodes}
        #: The node, the message and the key of each entry that may be left out.
        self._misplaced: set[tuple[str, bytes, Key]] = set()

    def stepping(self, node: NodeView, events: list[Event]) -> None:
        """Note the entries that have no place at a node when they arrive."""
        for event in events:
            if type(event) is StreamMessage:
                self._pending[node.place.node][event.payload] = event.datacenter
                self._note_misplaced(node, event.payload, event.datacenter)

    def stepped(self, node: NodeView, events: list[Event], effects: Effects) -> None:
        """Do the same under a new topology, because a message may wait for the disk before it is read."""
        if effects.topology is not None:
            for payload, source in self._pending[node.place.node].items():
                self._note_misplaced(node, payload, source)

    def acknowledged(self, node: NodeView, payload: bytes) -> None:
        """Check that the entries of a stream message are durable."""
        self._pending[node.place.node].pop(payload, None)
        sent_under, entries = _entries_in(payload)
        row = node.disk.visible(rows.FENCE) or b""
        is_known, fence = len(row) == 8, int.from_bytes(row[-8:], "big")
        if entries and (sent_under + 1 < fence if is_known else sent_under > 0):
            self._world.count("old_batches_refused")
            return
        for key, _, entry in () if self._loses_data else entries:
            if (node.place.node, payload, key) not in self._misplaced:
                self._world.count("applied_entries_checked")
                if self._collecting.lacks(node.place.datacenter, key, parse(entry)):
                    violated("stream-ack", f"{node.place.node} acknowledged {key}, which no majority has")

    def _note_misplaced(self, node: NodeView, payload: bytes, source: str) -> None:
        for sent in _entries_in(payload)[1]:
            if not self._has_place(node, source, sent):
                self._misplaced.add((node.place.node, payload, sent.key))

    def _has_place(self, node: NodeView, source: str, sent: _Sent) -> bool:
        assert node.core is not None
        topology, bucket = node.core.topology, sent.key.bucket
        definition, holding = definition_in(topology.buckets, bucket), self._homes.holding(topology, bucket)
        generation, moved_in = (0, 0) if definition is None else (definition.generation, definition.moved_in)
        is_current = sent.key.generation == generation and sent.moved_in >= moved_in
        is_open = holding.role != NONE and node.place.node not in holding.stale and not is_purging(node, bucket)
        return is_current and is_open and source in self._homes.holders(topology, bucket)


@lru_cache(maxsize=256)
def _entries_in(payload: bytes) -> tuple[int, list[_Sent]]:
    """Return the fence of a batch, and its entries. Junk has none; nodes acknowledge it, too."""
    try:
        _, _, [*stamps, [_, _, _, batch, fence]] = cbor2.loads(payload)
        named = {bucket: (generation, sum(move)) for _, buckets in stamps for bucket, generation, *move in buckets}
        entries: list[_Sent] = []
        for _, identity, entry, *_ in batch:
            generation, moved_in = named.get(identity.partition(b"\0")[0], (0, 0))
            entries.append(_Sent(Key(rows.data_row(storage_key_of(identity)), generation), moved_in, entry))
    except (ValueError, TypeError, cbor2.CBORError):
        return 0, []
    return fence, entries
