"""`Restore`: merges the entries of a backup into every data center that stores their bucket.

A merge never replaces a newer write or deletion, so each key is read first to report what the merge did.
"""

import asyncio
import time
from collections.abc import Iterable, Mapping

from crdtkv.backup.tally import Tally
from crdtkv.causality.hybrid_clock import from_wall_ms
from crdtkv.client.client import Client
from crdtkv.client.for_each import for_each
from crdtkv.client.handles import BoundedCounterHandle
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.entry import Entry
from crdtkv.errors import CrdtkvError, InvalidKey, InvalidRequest, ProtocolError, UnknownBucket, ValueTooLarge
from crdtkv.ids import parse_identity
from crdtkv.ring.shards import Placement

WORKERS = 256
#: The timeout of one key; long enough for a node to restart.
RESTORE_S = 60.0
#: Errors that concern one key. Any other error would fail the remaining keys too, and ends the restore.
_OF_ONE_KEY = (InvalidKey, InvalidRequest, UnknownBucket, ValueTooLarge, ProtocolError)


class Restore:
    """One restore; `clients` are by data center, `placements` by bucket."""

    def __init__(self, clients: Mapping[str, Client], placements: Mapping[str, Placement], tally: Tally) -> None:
        self._clients = clients
        self._placements = placements
        self._tally = tally

    async def run(self, entries: Iterable[tuple[bytes, Entry]]) -> None:
        """Merge all entries."""

        async def restore(found: tuple[bytes, Entry]) -> None:
            try:
                self._tally.count(await self._restore(*found))
            except _OF_ONE_KEY as error:
                self._tally.fail(repr(parse_identity(found[0])), error)

        await for_each(entries, restore, WORKERS)

    async def _restore(self, identity: bytes, entry: Entry) -> str:
        visible = entry.at(from_wall_ms(int(time.time() * 1000)))
        if visible.is_tombstone:
            return "expired"
        key = parse_identity(identity)
        placement = self._placements.get(key.bucket)
        if placement is None:
            raise UnknownBucket(f"bucket {key.bucket!r} is in the backup, but not in this cluster's configuration")
        clients = [client for datacenter, client in self._clients.items() if placement.includes(datacenter)]
        if isinstance(entry.state, BoundedCounter):
            return await _restore_bounded(clients[0].bucket(key.bucket).bcounter(key.key), entry.state.value)
        outcomes = await asyncio.gather(*(_outcome_in(client, identity, visible) for client in clients))
        await asyncio.gather(*(client.restore(identity, entry.to_bytes(), timeout=RESTORE_S) for client in clients))
        return next(one for one in ("superseded", "written", "unchanged") if one in outcomes)


def merge_outcome(present: Entry, restored: Entry) -> str:
    """Return whether merging `restored` changes the value, finds it there, or loses against a newer one."""
    before = present.state.to_wire()
    if present.merge(restored).state.to_wire() != before:
        return "written"
    return "unchanged" if restored.state.to_wire() == before else "superseded"


async def _outcome_in(client: Client, identity: bytes, entry: Entry) -> str:
    key = parse_identity(identity)
    try:
        found = await client.bucket(key.bucket).of_type(key.type_tag, key.key).entry(consistency="LOCAL_QUORUM")
    except CrdtkvError:
        return "written"  # a range that lost its replicas cannot be read, and is what a restore is for
    return "written" if found.state is None else merge_outcome(Entry(found.state, found.context.seen), entry)


async def _restore_bounded(counter: BoundedCounterHandle, value: int) -> str:
    """Restore only the value: the rights in the backup may belong to nodes that no longer exist."""
    present = await counter.entry(consistency="LOCAL_QUORUM", timeout=RESTORE_S)
    if (present.value or 0) == value:
        return "unchanged"
    if present.context.seen:
        return "superseded"
    await counter.increment(value, consistency="LOCAL_QUORUM", timeout=RESTORE_S)
    return "written"
