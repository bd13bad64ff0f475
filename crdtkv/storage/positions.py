"""Commit positions: how far a store has come, in a form that can be recorded outside it.

A restored snapshot is consistent in itself, so only an outside *witness* can show that it is outdated. A position is
the node's incarnation, a random id of the process run, and the number of commits in that run, 8 bytes each. The store
keeps its last position of every run. It has lost data if a witness names a position that it does not contain, no matter
how many commits and restarts have followed.
"""

from typing import Final

from crdtkv.storage import rows
from crdtkv.storage.store import Store

POSITION_BYTES: Final = 24


def position_of(incarnation: int, run: int, commits: int) -> bytes:
    """Encode a position."""
    return (incarnation << 128 | run << 64 | commits).to_bytes(POSITION_BYTES, "big")


def archive_last_run(store: Store) -> None:
    """Keep the final position of the previous run, in the store's current batch."""
    last = store.get(rows.POSITION)
    if last is not None:
        store.put(rows.run_row(last[8:16]), last)


def continues(store: Store, position: bytes) -> bool:
    """Return whether a position belongs to the store's latest run, and the store contains it."""
    return _contains(store.get(rows.POSITION), position)


def has_lost(store: Store, incarnation: int, position: bytes) -> bool:
    """Return whether this incarnation once reached a position that the store does not contain."""
    if len(position) != POSITION_BYTES or int.from_bytes(position[:8], "big") != incarnation:
        return False
    return not continues(store, position) and not _contains(store.get(rows.run_row(position[8:16])), position)


def _contains(last: bytes | None, position: bytes) -> bool:
    return last is not None and last[8:16] == position[8:16] and last[16:] >= position[16:]
