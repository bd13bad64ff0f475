"""`keep_placements`: the configuration cannot change the placement of a bucket that has entries.

The entries of a bucket do not move when the configuration gives it another placement: other data centers would not get
them, and those that remain in the old ones would come back from there after they are deleted. So a node notes the
placement of every bucket, and does not start with another one if it stores entries of the bucket. A data center that
has left the cluster makes no difference. Only a change of the catalog moves a bucket (`ring.moves`).
"""

import json
from collections.abc import Collection, Mapping

from crdtkv.errors import ConfigError
from crdtkv.ring.shards import EVERYWHERE, Placement
from crdtkv.ring.token import identity_in
from crdtkv.storage import rows
from crdtkv.storage.store import Store, scan_all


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
