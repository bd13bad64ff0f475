"""The messages that use stored entries, and the keys that each of them names. A new one needs a line in `KEYED`.

`disk_gate` reads this table before a message has been validated. Whatever is malformed names no key here, and is
refused by its handler.
"""

from collections.abc import Callable, Iterable
from typing import Any, Final, NamedTuple

from crdtkv.errors import CrdtkvError, StorageError
from crdtkv.node.kernel.keys import MAX_PREFIX_BYTES, prefixes_in
from crdtkv.node.replica.key_index import identities_between, is_indexed, matching
from crdtkv.ring.token import MAX_PARTITIONS, identity_in, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.bulk_messages import FillPage, RestoreEntries
from crdtkv.wire.client_messages import GetRequest, InspectRequest, MutateRequest, QueryRequest, WaitRequest
from crdtkv.wire.conditional_messages import Accept, Commit, ConditionalRequest, Inherit, Prepare
from crdtkv.wire.datacenter_messages import GeoBatch, GeoRead, GeoWrite, RightsWanted
from crdtkv.wire.flat_rows import write_identities
from crdtkv.wire.key_range import prefix_end
from crdtkv.wire.node_messages import (
    APPLY_WIDTH,
    ApplyEntries,
    DigestRead,
    DropTombstones,
    FindOperation,
    GiveEntries,
    HandOff,
    KeepHint,
    LeafReply,
    LeafRequest,
    ReadPartition,
    ReadRange,
    ReadReplica,
    RightsRequest,
    SettleOffers,
    TombstonesRequest,
    WriteReplica,
    WriteReplicas,
)

#: The most index rows that are read to find the entries of a page.
INDEX_ROWS_MAX: Final = 2_048


class Keyed(NamedTuple):
    """How a kind of message uses entries: `identities` lists its keys, and it may change them if it `writes`."""

    identities: Callable[[Any], Iterable[object]]
    writes: bool = False


def _one(message: Any) -> list[object]:
    return [message.identity]


def _column(table: list[object], position: int) -> list[object]:
    return [row[position] for row in table if type(row) is list and len(row) > position]


def _by_storage_key(table: list[object]) -> list[object]:
    return [identity_in(key) for key in _column(table, 0) if type(key) is bytes]


KEYED: Final[dict[type, Keyed]] = {
    GetRequest: Keyed(lambda message: message.identities),
    MutateRequest: Keyed(_one, writes=True),
    QueryRequest: Keyed(_one),
    WaitRequest: Keyed(_one),
    InspectRequest: Keyed(_one),
    ReadReplica: Keyed(_one),
    DigestRead: Keyed(lambda message: message.rows[::2]),
    FindOperation: Keyed(_one),
    SettleOffers: Keyed(_one),
    WriteReplica: Keyed(_one, writes=True),
    WriteReplicas: Keyed(write_identities, writes=True),
    ApplyEntries: Keyed(lambda message: message.rows[::APPLY_WIDTH], writes=True),
    ConditionalRequest: Keyed(_one, writes=True),
    Prepare: Keyed(lambda message: message.rows[::3]),
    Accept: Keyed(lambda message: message.proposals[::2], writes=True),
    Commit: Keyed(lambda message: message.rows[::4], writes=True),
    Inherit: Keyed(lambda message: message.proposals[::2], writes=True),
    KeepHint: Keyed(_one, writes=True),
    HandOff: Keyed(_one, writes=True),
    RightsRequest: Keyed(_one, writes=True),
    GiveEntries: Keyed(lambda message: _by_storage_key(message.entries), writes=True),
    FillPage: Keyed(lambda message: _by_storage_key(message.entries), writes=True),
    # Its handler scans these entries, which is fast once the page cache has them.
    LeafRequest: Keyed(lambda message: _by_storage_key(message.digests)),
    LeafReply: Keyed(lambda message: _by_storage_key(message.entries), writes=True),
    TombstonesRequest: Keyed(lambda message: _by_storage_key(message.tombstones)),
    DropTombstones: Keyed(lambda message: _by_storage_key(message.tombstones), writes=True),
    GeoBatch: Keyed(lambda message: _column(message.rows, 1), writes=True),
    GeoWrite: Keyed(_one, writes=True),
    RestoreEntries: Keyed(lambda message: message.rows[::2], writes=True),
    GeoRead: Keyed(_one),
    RightsWanted: Keyed(_one, writes=True),
}
#: The requests for a replica's page, whose keys the key index knows.
PAGED: Final = frozenset((ReadRange, ReadPartition))


def storage_keys_of(identities: Iterable[object]) -> list[bytes]:
    """Return the storage keys of those identities that may be valid."""
    return [storage_key_of(one) for one in identities if type(one) is bytes and len(one) <= MAX_PREFIX_BYTES]


def keys_of_page(store: Store, request: Any, at_most: int) -> list[bytes]:
    """Return the first storage keys of the page that one of `PAGED` asks for; none if the index cannot tell.

    Raises:
        StorageError: the index could not be read.
    """
    limit = min(max(request.limit, 1), at_most, INDEX_ROWS_MAX)
    try:
        prefixes = prefixes_in(request.prefixes)
        if isinstance(request, ReadRange):
            return _of_range(store, request, prefixes, limit)
    except StorageError:
        raise
    except CrdtkvError:
        return []
    if not 0 <= request.partition < MAX_PARTITIONS:
        return []
    return keys_in_partition(store, request.partition, prefixes, request.after)[:limit]


def keys_in_partition(store: Store, partition: int, prefixes: tuple[bytes, ...], after: bytes) -> list[bytes]:
    """Return the storage keys above `after` with one of the prefixes, in order; none if they are too many to sort."""
    found = matching(store, rows.partition_index(partition), prefixes, INDEX_ROWS_MAX) or []
    return sorted([key for key in map(storage_key_of, found) if key > after])


def _of_range(store: Store, request: Any, prefixes: tuple[bytes, ...], limit: int) -> list[bytes]:
    if request.skips_at is not None or not is_indexed(store):
        return []
    found: set[bytes] = set()
    for prefix in prefixes:
        start, stop = max(request.start, prefix), min(request.stop, prefix_end(prefix))
        found.update(identities_between(store, rows.KEY_INDEX, start, stop, limit, request.reverse))
    return [storage_key_of(identity) for identity in sorted(found, reverse=request.reverse)[:limit]]
