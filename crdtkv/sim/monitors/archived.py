"""`Archived`: checks the data that an archive recovers.

`archive`: the data at a time has every write that was acknowledged a resolution earlier, and none that was made later.
In the end, it shows what the replicas show, whatever they have collected or pruned since the backup.
"""

from collections.abc import Mapping

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.replica.writes import MadeOperation
from crdtkv.sim.monitors.collecting import Collecting
from crdtkv.sim.monitors.monitor import Monitor
from crdtkv.sim.world.generations import Key
from crdtkv.sim.world.host import EPOCH_MS
from crdtkv.sim.world.stored import Dot, has, parse, violated
from crdtkv.sim.world.view import NodeView, WorldView
from crdtkv.storage import rows
from crdtkv.wire.archive_marks import RESOLUTION_MS
from crdtkv.wire.client_messages import MutateReply
from crdtkv.wire.messages import Message


class Archived(Monitor):
    """The writes of home replicas, with their true times."""

    def __init__(self, world: WorldView, collecting: Collecting) -> None:
        super().__init__(world)
        self._collecting = collecting
        #: By the dot and timestamp of a write: its key and when it was made; and when it was acknowledged.
        self._made: dict[tuple[Dot, int], tuple[Key, float]] = {}
        self._acknowledged: dict[tuple[Dot, int], float] = {}

    def made(self, node: NodeView, key: PlacedKey, operation: MadeOperation) -> None:
        """Note a write."""
        assert node.core is not None
        if node.core.parts.kernel.cluster.serves(key.shard):
            self._made[operation.event.dot, operation.event.timestamp] = Key.at(node, key.identity), self._world.now

    def sent(self, node: NodeView, peer: Peer, messages: list[Message]) -> None:
        """Note acknowledgments."""
        for one in messages:
            if isinstance(one, MutateReply) and ((one.actor, one.counter), one.timestamp) in self._made:
                self._acknowledged.setdefault(((one.actor, one.counter), one.timestamp), self._world.now)

    def check(self, from_ms: int, at_ms: int, generations: Mapping[str, int], entries: Mapping[Key, bytes]) -> int:
        """Check the data at a time, from a backup of `from_ms`; return how many writes the archive had to supply."""
        from_s, at_s, supplied = (from_ms - EPOCH_MS) / 1000, (at_ms - EPOCH_MS) / 1000, 0
        error_s = 2 * self._world.clock_error_s(0.0) + 0.002
        for (dot, timestamp), acknowledged_s in self._acknowledged.items():
            key, made_s = self._made[dot, timestamp]
            if generations.get(key.bucket) != key.generation:
                continue
            is_there = key in entries and has(parse(entries[key]), dot)
            if is_there and made_s > at_s + error_s:
                violated("archive", f"{key} at {at_s:.3f} has {dot}, which was made at {made_s:.3f}")
            is_archived = made_s > from_s + error_s
            is_owed = is_archived or not (self._loses_data or self._collecting.are_gone(key, [dot]))
            if is_owed and acknowledged_s < at_s - RESOLUTION_MS / 1000 - error_s:
                supplied += is_archived
                if not is_there:
                    violated("archive", f"{key} at {at_s:.3f} lacks {dot}, acknowledged at {acknowledged_s:.3f}")
        return supplied

    def check_end(self, generations: Mapping[str, int], entries: Mapping[Key, bytes]) -> None:
        """Compare the data of a quiet cluster with that of its archive."""
        nodes = self._world.nodes.values()
        stored = {
            Key.stored(one, row): one.disk.visible(row)
            for one in nodes
            for row, _ in one.disk.committed(*rows.DATA_RANGE)
        }
        now = from_wall_ms(max(node.wall_ms for node in nodes))
        for key in sorted({*stored, *entries}):
            shown = [sorted(parse(entry).live(now)) if entry else [] for entry in (stored.get(key), entries.get(key))]
            if generations.get(key.bucket) == key.generation and shown[0] != shown[1]:
                violated("archive", f"{key} shows {shown[0]}, but {shown[1]} in the archive")
