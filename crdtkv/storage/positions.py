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
EARLIER_MAX: Final = 32


def position_of(incarnation: int, run: int, commits: int) -> bytes:
    """Encode a position."""
    return (incarnation << 128 | run << 64 | commits).to_bytes(POSITION_BYTES, "big")


def run_in(position: bytes) -> bytes:
    """Return the id of a position's run."""
    return position[8:16]


def each_in(joined: bytes) -> list[bytes]:
    """Split several positions."""
    return [joined[at : at + POSITION_BYTES] for at in range(0, len(joined), POSITION_BYTES)]


def with_latest(joined: bytes, position: bytes) -> bytes:
    """Return a position, followed by those of up to `EARLIER_MAX` other incarnations."""
    return position + b"".join([one for one in each_in(joined) if one[:8] != position[:8]][:EARLIER_MAX])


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


def is_past_grace(store: Store, wall_ms: int, gc_grace_s: float) -> bool:
    """Return whether a store is too old by its age alone. From cluster version 6, only horizons count (`old_copy`)."""
    alive_at = store.get(rows.ALIVE_AT)
    if alive_at is None or store.get(rows.WHOLE_COPIES) is not None:
        return False
    return wall_ms - int.from_bytes(alive_at, "big") >= gc_grace_s * 1000


def _contains(last: bytes | None, position: bytes) -> bool:
    return last is not None and last[8:16] == position[8:16] and last[16:] >= position[16:]
