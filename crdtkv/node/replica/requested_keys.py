"""The storage keys that a request will read, for `disk_gate`; the request has not been validated yet."""

from collections.abc import Iterable
from typing import Any, Final

from crdtkv.errors import CrdtkvError, StorageError
from crdtkv.node.kernel.keys import MAX_PREFIX_BYTES, prefixes_in
from crdtkv.node.replica.key_index import identities_between, is_indexed, matching
from crdtkv.ring.token import MAX_PARTITIONS, storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.key_range import prefix_end
from crdtkv.wire.node_messages import (
    ReadPartition,
    ReadRange,
)

#: The most index rows that are read to find the entries of a page.
INDEX_ROWS_MAX: Final = 2_048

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
