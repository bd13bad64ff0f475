"""Finds the keys that a restore over older data may leave in place although they were deleted.

A backup has no trace of a key whose tombstone was collected before it. If a disk snapshot still has that key, it looks
like one that was created after the backup. Only a value with a timestamp beyond the backup's horizon is known to be.
"""

from collections.abc import AsyncIterator, Iterable, Mapping

from crdtkv.backup.later_writes import has_ended
from crdtkv.backup.refusing import level_for
from crdtkv.backup.restoring import RESTORE_S
from crdtkv.backup.undo_index import temporary_index
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.client.client import Client
from crdtkv.client.internal import executor_of
from crdtkv.client.scanning import PAGE_ROWS, Position, page_at
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.intents import SINGLE_VALUES
from crdtkv.crdt.registry import TYPES
from crdtkv.ids import Key, identity_prefix
from crdtkv.ring.shards import Placement


async def leftovers_in(
    clients: Mapping[str, Client],
    placements: Mapping[str, Placement],
    horizons_ms: Mapping[str, int],
    prefix: bytes,
    saved: Iterable[tuple[bytes, Entry]],
) -> AsyncIterator[Key]:
    """Yield such keys in the buckets of `horizons_ms`, whose entries in the backup are `saved`."""
    with temporary_index() as index:
        for bucket in sorted(horizons_ms.keys() & placements.keys()):
            async for identity, entry in stored_in(clients, bucket, placements[bucket], prefix):
                if _may_be_from_before(entry, horizons_ms[bucket]):
                    index.note(identity, is_saved=False)
        for identity, entry in saved:
            if not has_ended(entry):
                index.note(identity, is_saved=True)
        for key in index.unsaved():
            yield key


async def stored_in(
    clients: Mapping[str, Client], bucket: str, placement: Placement, prefix: bytes
) -> AsyncIterator[tuple[bytes, Entry]]:
    """Yield the identities and entries of a bucket with a key prefix, in one data center after another."""
    for datacenter in filter(placement.includes, clients):
        async for found in _entries_in(clients[datacenter], bucket, prefix):
            yield found


def _may_be_from_before(entry: Entry, horizon_ms: int) -> bool:
    is_newer = entry.type_tag in SINGLE_VALUES and wall_ms_of(entry.state.newest()) > horizon_ms
    return not (entry.is_tombstone or is_newer)


async def _entries_in(client: Client, bucket: str, prefix: bytes) -> AsyncIterator[tuple[bytes, Entry]]:
    executor, level = executor_of(client), level_for(client)
    prefixes = tuple(identity_prefix(bucket, kind) + prefix for kind in TYPES)
    for partition in range(client.topology.partitions):
        after: bytes | None = b""
        while after is not None:
            page = await page_at(executor, Position(partition, after, PAGE_ROWS), prefixes, level, RESTORE_S)
            for identity, encoded in page.rows:
                yield identity, Entry.from_bytes(encoded)
            after = page.end
