"""`BucketLayout`: gives the cluster view its buckets, from the configuration, the catalog and this disk.

A disk notes up to which drop, or move away from its data center, it has been emptied of each bucket. If the catalog is
further, the bucket is *closed* here: nothing of it is stored until the old entries are gone (`Purge`). If
this node may be asked for its keys, it is also *void*: they belong to no shard, so that nothing finds those entries.
"""

import json
from collections.abc import Collection, Mapping

from crdtkv.config.buckets import in_force
from crdtkv.config.model import ClusterConfig
from crdtkv.encoding import cbor
from crdtkv.errors import ConfigError
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.ring.catalog import NONE, Definition
from crdtkv.ring.moves import layout_of
from crdtkv.ring.purges import purge_mark
from crdtkv.ring.shards import EVERYWHERE, Layout, Placement
from crdtkv.ring.token import identity_in
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all

# `keep_placements`: the configuration cannot change the placement of a bucket that has entries.
#
# The entries of a bucket do not move when the configuration gives it another placement: other data centers would not
# get them, and those that remain in the old ones would come back from there after they are deleted. So a node notes the
# placement of every bucket, and does not start with another one if it stores entries of the bucket. A data center that
# has left the cluster makes no difference. Only a change of the catalog moves a bucket (`ring.moves`).


def keep_placements(store: Store, placements: Mapping[str, Placement], datacenters: Collection[str]) -> None:
    """Note the placements of all buckets, in the store's current batch; `datacenters` are those of the cluster.

    Raises:
        ConfigError: a bucket with entries here had another placement before.
    """
    noted, known = store.get(rows.PLACEMENTS), placements_in(store)
    for bucket, placement in placements.items():
        # Before placements were noted, every bucket was everywhere.
        before = known.get(bucket, EVERYWHERE if noted is None else placement)
        if not _is_same(before, placement, datacenters) and _has_entries(store, bucket):
            raise ConfigError(
                f"buckets.{bucket}: stored in {before}, but configured for {placement}; a bucket's placement cannot "
                f"change by a restart: revert the setting, then run `crdtkv bucket alter {bucket}`"
            )
    note_placements(store, placements)


def note_placements(store: Store, changed: Mapping[str, Placement | None]) -> None:
    """Note the placements of some buckets, None for a dropped one, in the store's current batch."""
    placements = placements_in(store)
    for bucket, placement in changed.items():
        if placement is None:
            placements.pop(bucket, None)
        else:
            placements[bucket] = placement
    document = json.dumps({bucket: [*placements[bucket]] for bucket in sorted(placements)})
    if document.encode() != store.get(rows.PLACEMENTS):
        store.put(rows.PLACEMENTS, document.encode())


def placements_in(store: Store) -> dict[str, Placement]:
    """Return the placements that were noted in a store, by bucket."""
    noted = json.loads(store.get(rows.PLACEMENTS) or b"{}")
    return {bucket: Placement(tuple(names), replicas) for bucket, (names, replicas) in noted.items()}


def _is_same(before: Placement, now: Placement, datacenters: Collection[str]) -> bool:
    if before.replication_factor != now.replication_factor:
        return False
    one, other = ({name for name in datacenters if placement.includes(name)} for placement in (before, now))
    return one == other


def _has_entries(store: Store, bucket: str) -> bool:
    prefix = bucket.encode() + b"\0"
    return any(identity_in(rows.storage_key_in(row)).startswith(prefix) for row, _ in scan_all(store, *rows.DATA_RANGE))


def emptied_in(store: Store) -> dict[str, list[int]]:
    """Return how far a disk has been emptied, by bucket: the generation, and the moves away within that."""
    return {row[1:].decode(): [*cbor.decode(value)] for row, value in scan_all(store, *rows.EMPTIED_RANGE)}


class BucketLayout:
    """The buckets of one node. `unpurged` are those with old entries on this disk, sorted."""

    def __init__(self, cluster: ClusterView, store: Store, config: ClusterConfig) -> None:
        """Set up the buckets of a start.

        Raises:
            ConfigError: the configuration gives a bucket with entries another placement.
        """
        self._cluster = cluster
        self._store = store
        self._config = config
        self._emptied = emptied_in(store)
        self.unpurged: list[str] = []
        catalog = cluster.ring.topology.buckets
        if catalog and not any(store.scan(start, stop, 1) for start, stop in (rows.DATA_RANGE, rows.HINT_RANGE)):
            for definition in catalog:
                self.purged(definition)
        managed = {definition.name for definition in catalog}
        configured = {name: placement for name, placement in config.placements.items() if name not in managed}
        keep_placements(store, configured, cluster.datacenters)
        self.follow()

    def follow(self) -> None:
        """Use the catalog of the present topology document, in the store's current batch."""
        cluster, topology = self._cluster, self._cluster.ring.topology
        for kept in topology.life.kept:
            self._note_emptied(kept.bucket, [kept.generation, kept.emptied])
        buckets = in_force(self._config, topology.buckets)
        layouts = {name: Layout(bucket.placement) for name, bucket in buckets.items()}
        closed: list[str] = []
        void: list[str] = []
        for definition in topology.buckets:
            name, own = definition.name, definition.holding(cluster.datacenter)
            if definition.is_dropped:
                closed.append(name)
                void.append(name)
                continue
            layouts[name] = layout_of(definition, topology, cluster.datacenters)
            if own.role == NONE or cluster.node in own.stale or self._is_behind(definition):
                closed.append(name)
                if layouts[name].placement.includes(cluster.datacenter):
                    void.append(name)
        self.unpurged = [definition.name for definition in topology.buckets if self._is_behind(definition)]
        cluster.use_buckets(buckets, layouts, closed, void)
        managed = [one.name for one in topology.buckets]
        note_placements(self._store, {name: layouts[name].placement if name in buckets else None for name in managed})

    def purged(self, definition: Definition) -> None:
        """Note that this disk has no old entry of a bucket, in the store's current batch."""
        self._note_emptied(definition.name, self._mark_of(definition))

    def _note_emptied(self, name: str, mark: list[int]) -> None:
        if self._emptied.get(name, [0, 0]) < mark:
            self._emptied[name] = mark
            self._store.put(rows.EMPTIED_RANGE[0] + name.encode(), cbor.encode(mark))

    def _is_behind(self, definition: Definition) -> bool:
        return self._emptied.get(definition.name, [0, 0]) < self._mark_of(definition)

    def _mark_of(self, definition: Definition) -> list[int]:
        return purge_mark(definition, self._cluster.datacenter)
