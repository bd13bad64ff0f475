"""`WatchMonitor`: watchers receive durable entries only, from full members only, and in the end the newest ones.

- A node that answers a poll is a home replica of every key in the answer, by its own ring, and counts in quorums.
- The entries in an answer are durable on the node that sends it.
- At the end the last entry that a watcher has received of each key is the one that the replica stores which it follows.
  Nothing in it has expired `TOLD_WITHIN_MS` ago. It may never have heard of a dead key, but takes none for alive, even
  if its tombstone was collected.
"""

from collections.abc import Iterable

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.checking.violation import Violation
from crdtkv.ids import identity_of
from crdtkv.node.kernel.effects import Effects
from crdtkv.node.kernel.events import Event, Peer
from crdtkv.ring.token import partition_in, storage_key_of
from crdtkv.sim.monitors.collecting import Collecting
from crdtkv.sim.monitors.home_replicas import HomeReplicas
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.expanded import rows_in
from crdtkv.sim.world.generations import Key
from crdtkv.sim.world.states import as_read
from crdtkv.sim.world.stored import InvariantViolated, descends, parse, violated
from crdtkv.sim.world.view import NodeView, WatcherView, WorldView
from crdtkv.storage import rows
from crdtkv.storage.memory import Batch
from crdtkv.wire.client_messages import WatchReply
from crdtkv.wire.messages import Message

#: A watcher hears so soon that something has expired, by the agreed time of the node that it follows.
TOLD_WITHIN_MS = 5_000


class WatchMonitor(Monitor):
    """Checks all answers to polls, and what watchers have received in the end."""

    def __init__(self, world: WorldView, homes: HomeReplicas, collecting: Collecting) -> None:
        super().__init__(world)
        self._homes = homes
        self._collecting = collecting
        self._has_watchers = world.plan.shape.watchers > 0
        #: By node and row: the last entry of each generation. One fsync may cover an entry and the drop of its bucket.
        self._committed: dict[tuple[str, bytes], dict[Key, bytes]] = {}

    def committing(self, node: NodeView, batch: Batch) -> None:
        """Note the entries of a batch."""
        for row, value in batch.items() if self._has_watchers else ():
            if rows.is_data(row) and value is not None:
                self._committed.setdefault((node.place.node, row), {})[Key.stored(node, row)] = value

    def stepped(self, node: NodeView, events: list[Event], effects: Effects) -> None:
        """Check that a node that answers is a home replica, and counts."""
        if not self._has_watchers:
            return
        if effects.new_incarnation is not None or effects.topology is not None:
            return  # earlier requests in the same step were answered under the former topology
        assert node.core is not None
        cluster = node.core.parts.kernel.cluster
        for messages in (*effects.at_once.values(), *effects.held.values()):
            for message in messages:
                if isinstance(message, WatchReply):
                    for identity, _ in rows_in(message):
                        name, shard = node.place.node, cluster.shards.shard_of(storage_key_of(identity))
                        if not cluster.serves(shard):
                            violated(
                                "watch", f"{name} answers a poll with {identity!r}, and is no replica of it that counts"
                            )

    def sent(self, node: NodeView, peer: Peer, messages: list[Message]) -> None:
        """Check that the entries in an answer are durable."""
        if not self._has_watchers:
            return
        for message in messages:
            if isinstance(message, WatchReply):
                for identity, entry in rows_in(message):
                    if entry is not None:
                        self._is_durable(node, identity, entry)

    def _is_durable(self, node: NodeView, identity: bytes, entry: bytes) -> None:
        key, sent = Key.synced(node, rows.data_row(storage_key_of(identity))), parse(entry)
        for earlier, held in self._committed.get((node.place.node, key.row), {}).items():
            if earlier.generation < key.generation and descends(parse(held), sent):
                return
        if not self._homes.holds(node, key, lambda held: descends(held, sent)) and not self._collecting.is_gone(
            key, sent
        ):
            violated("durability", f"{node.place.node} sends a watcher what is not durable: {identity!r}")

    def check(self, watchers: Iterable[WatcherView]) -> None:
        """Compare the entries that watchers have received with the stored ones, when nothing changes any more."""
        wrong = [
            Violation("watch", f"{watcher.name} {story}") for watcher in watchers for story in self._wrong_in(watcher)
        ]
        if wrong:
            raise InvariantViolated(wrong)

    def _wrong_in(self, watcher: WatcherView) -> list[str]:
        """Return the keys whose stored entry a watcher has not received."""
        partitions = self._world.plan.shape.partitions
        wrong: list[str] = []
        for type_tag, key in () if watcher.finds_no_bucket else self._world.plan.keys_in(watcher.bucket):
            if type_tag not in watcher.types:
                continue
            identity = identity_of(watcher.bucket, type_tag, key)
            at = storage_key_of(identity)
            partition = partition_in(at, partitions)
            node = next((group.node for group in watcher.groups if group.mask >> partition & 1), None)
            if node is None:
                wrong.append(f"follows no replica of {type_tag}/{key}")
                continue
            stored = self._world.nodes[node].disk.visible(rows.data_row(at))
            if not self._is_newest(node, watcher.received.get(identity), stored):
                last = "an older entry" if identity in watcher.received else "nothing"
                wrong.append(f"lacks what {node} stores of {type_tag}/{key}: it has received {last}")
        return wrong

    def _is_newest(self, node: str, received: bytes | None, stored: bytes | None) -> bool:
        core = self._world.nodes[node].core
        assert core is not None
        if stored is None:
            # A disk that has lost data may have lost the key altogether.
            return received is None or self._loses_data or not parse(received).live(0)
        if received is None:
            return not parse(stored).live(from_wall_ms(core.parts.kernel.step.now.wall_ms))
        if parse(stored).expiries:
            last, now = parse(received), from_wall_ms(core.parts.kernel.step.now.wall_ms - TOLD_WITHIN_MS)
            # Expired parts are left out of what is sent, and their end is a change.
            return last.seen == parse(stored).seen and last.live(now) == last.live(0)
        last, held = parse(received), parse(stored)
        return (last.seen, last.state, last.expiries) == (held.seen, as_read(held.type_tag, held.state), ())
