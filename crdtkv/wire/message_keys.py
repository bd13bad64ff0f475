"""Where messages name their keys (`table`).

These functions see a message before it has been validated. Whatever is malformed names no key here, or something that
is no identity, and is refused by its handler.
"""

from collections.abc import Callable
from typing import Any

from crdtkv.ring.token import identity_in


def of_one(message: Any) -> list[object]:
    """Return the `identity`."""
    return [message.identity]


def of_get(message: Any) -> list[object]:
    """Return the `identities`."""
    identities: list[object] = message.identities
    return identities


def in_rows(width: int) -> Callable[[Any], list[object]]:
    """Return the function for flat `rows` of this width that begin with their identities."""
    return lambda message: message.rows[::width]


def of_proposals(message: Any) -> list[object]:
    """Return the identities in `proposals`."""
    proposals: list[object] = message.proposals
    return proposals[::2]


def of_batch(message: Any) -> list[object]:
    """Return the identities in the `rows` of an outbox."""
    return _column(message.rows, 1)


def of_entries(message: Any) -> list[object]:
    """Return the identities in `entries`."""
    return _by_storage_key(message.entries)


def of_digests(message: Any) -> list[object]:
    """Return the identities in `digests`. The handler scans these entries, which is fast once they are cached."""
    return _by_storage_key(message.digests)


def of_tombstones(message: Any) -> list[object]:
    """Return the identities in `tombstones`."""
    return _by_storage_key(message.tombstones)


def _column(table: list[object], position: int) -> list[object]:
    return [row[position] for row in table if type(row) is list and len(row) > position]


def _by_storage_key(table: list[object]) -> list[object]:
    return [identity_in(key) for key in _column(table, 0) if type(key) is bytes]
