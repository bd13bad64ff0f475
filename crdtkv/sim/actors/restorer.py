"""`Restorer`: backs up a partition of one node, and later restores it into some data center, while clients write.

The backup holds nothing new, so all invariants hold as without it: no newer write or deletion may be undone. It does
reach replicas that lack its entries. What a node reports as restored must be durable at a majority (`restore`).

Where tombstones are collected, some backups are kept for several grace periods. Like `crdtkv backup restore`, the
restorer asks the nodes for their horizons, and leaves out a backup that one has passed.
"""

from collections.abc import Callable, Mapping
from functools import partial
from random import Random
from typing import Any

from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.client.core.calls import Call as CoreCall
from crdtkv.client.core.waiting import RestorePage
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.errors import CrdtkvError
from crdtkv.ids import DEFAULT_BUCKET, identity_of
from crdtkv.node.kernel.agreed_time import TOLERANCE_MS
from crdtkv.node.kernel.step import Step
from crdtkv.ring.token import bucket_in, identity_in, partition_at
from crdtkv.sim.actors.client_host import ClientHost
from crdtkv.sim.plan.bucket_changes import drops_in
from crdtkv.sim.plan.workload import Call
from crdtkv.sim.world.generations import Key
from crdtkv.sim.world.host import EPOCH_MS, SimNode
from crdtkv.sim.world.sim_world import SimWorld
from crdtkv.sim.world.stored import Stored, parse, violated
from crdtkv.storage import rows
from crdtkv.storage.store import Row

TIMEOUT_S = 2.0
#: The time from a call to a backup, and from that to its restore.
BACKED_UP_AFTER_S = (0.003, 0.02, 0.1)
RESTORED_AFTER_S = (0.0, 0.0, 0.1, 1.0)
KEPT_GRACES = 8


class Restorer:
    """The restores of one run; they use the links of a client."""

    def __init__(
        self, hosts: Mapping[str, ClientHost], world: SimWorld, majority_has: Callable[[str, Key, Stored], bool]
    ) -> None:
        self._hosts = hosts
        self._world = world
        self._majority_has = majority_has
        self._random = Random(f"restores {world.plan.seed}")
        self._running: dict[CoreCall, list[Row]] = {}

    def after(self, call: Call, bucket: str = DEFAULT_BUCKET) -> None:
        """Back up the partition of a call that has begun, soon, in a share of the cases."""
        plan = self._world.plan
        # By design, a backup brings back what was lost or dropped.
        forgets = plan.loses_data or (bucket != DEFAULT_BUCKET and drops_in(plan.incidents))
        if call.key and not forgets and self._random.random() < plan.shape.restore_share:
            self._world.scheduler.after(self._random.choice(BACKED_UP_AFTER_S), partial(self._back_up, call, bucket))

    # What the host reports (`CallUser`):

    def ended(self, call: CoreCall, result: Any, error: CrdtkvError | None) -> None:
        """Check the disks of the data center that has answered."""
        page = self._running.pop(call)
        assert isinstance(call, RestorePage)
        if error is not None:
            return
        assert call.view is not None
        for (row, entry), outcome in zip(page, result.outcomes, strict=True):
            if outcome and not self._majority_has(call.view.name, Key(row, 0), parse(entry)):
                violated("restore", f"{row!r} is {outcome} in {call.view.name}, but no majority there has it")
            self._world.count("restored_entries_written", outcome == "written")

    def page(self, call: CoreCall, page: Any) -> None:
        """Ignore pages of scans; a restore has none."""

    def _back_up(self, call: Call, bucket: str) -> None:
        world, random, partitions = self._world, self._random, self._world.plan.shape.partitions
        node = random.choice([one for one in world.nodes.values() if one.place.datacenter == call.datacenter])
        partition = partition_at(identity_of(bucket, call.type, call.key), partitions)
        page = [
            (row, entry)
            for row, entry in node.disk.durable_rows(*rows.partition_range(partition, partitions))
            if bucket_in(rows.storage_key_in(row)) == bucket.encode()
            and parse(entry).type_tag != BoundedCounter.type_tag
        ]
        target = random.choice([name for name in world.plan.holders if name != world.hidden])
        if world.plan.collects:
            self._keep(node, bucket, target, page)
        elif page:
            world.scheduler.after(random.choice(RESTORED_AFTER_S), partial(self._restore, target, page))

    def _keep(self, node: SimNode, bucket: str, datacenter: str, page: list[Row]) -> None:
        """Keep what a real backup would restore: the keys that a replica shows at the time of the copy."""
        if node.core is None or not self._can_date(node.core.parts.kernel.step):
            return
        cluster, made_ms = node.core.parts.kernel.cluster, node.core.parts.kernel.step.now.wall_ms
        shown = [
            (row, entry)
            for row, entry in page
            if cluster.serves(cluster.shards.shard_of(rows.storage_key_in(row)))
            and entry == node.disk.visible(row)
            and parse(entry).live(from_wall_ms(made_ms))
        ]
        if shown:
            kept_s = self._random.choice((1, KEPT_GRACES)) * self._random.random() * self._world.plan.shape.gc_grace_s
            self._world.scheduler.after(
                kept_s, partial(self._restore_unless_outdated, bucket, made_ms, datacenter, shown)
            )

    def _can_date(self, step: Step) -> bool:
        """Tell whether a node can date a backup: it awaits no witness, and its time is confirmed or is not fast."""
        is_fast = step.now.wall_ms > EPOCH_MS + 1000 * self._world.now + TOLERANCE_MS
        return not step.time.is_pending and (step.time.is_confirmed or not is_fast)

    def _restore_unless_outdated(self, bucket: str, made_ms: int, datacenter: str, page: list[Row]) -> None:
        running = {node.place.datacenter for node in self._world.nodes.values() if node.core is not None}
        if len(running) < len(self._world.plan.datacenters):
            return
        cores = [node.core for node in self._world.nodes.values() if node.core is not None]
        if any(core.parts.horizons.of(bucket) > made_ms for core in cores):
            self._world.count("restores_outdated")
        else:
            self._world.count("restores_beside_collection")
            self._restore(datacenter, page)

    def _restore(self, datacenter: str, page: list[Row]) -> None:
        flat: list[Any] = [item for row, entry in page for item in (identity_in(rows.storage_key_in(row)), entry)]
        call = RestorePage(flat[0], flat, TIMEOUT_S)
        self._running[call] = page
        self._hosts[datacenter].begin(self, call)
