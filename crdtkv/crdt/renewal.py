"""What a touch does if neither its caller nor its bucket names a time to live.

The value is renewed by the lifetime that its last put or touch gave it. Entries do not store that lifetime, but it is
the distance from the timestamp of that operation to the expiry. A cutoff does not say when it was set, so a value
under one keeps its expiry. In no case does a value expire sooner than before, or stop expiring.
"""

from crdtkv.causality.hybrid_clock import FOLLOW_MS, HybridTimestamp, wall_ms_of
from crdtkv.crdt.cutoffs import COVER
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.lww import LastWriterWins


def renewal_of(stored: Entry, now: HybridTimestamp, latest: HybridTimestamp) -> tuple[str, int]:
    """Return the operation that carries out such a touch, and its time to live in milliseconds (0: none).

    `now` is the time that decides expiry. The timestamp of the touch will follow `latest`.
    """
    state = stored.state_at(now)
    if not isinstance(state, LastWriterWins) or state.winner is None or state.is_empty:
        return "touch", 0
    expires_at = stored.own_expiries.get(state.winner.dot)
    if expires_at is None or expires_at != stored.expiries.get(state.winner.dot):
        return COVER, 0  # a touch would replace the cutoff, also one that has not arrived yet
    now_ms, expires_ms = wall_ms_of(now), wall_ms_of(expires_at)
    lifetime_ms = expires_ms - wall_ms_of(state.newest())
    # Timestamps run ahead of `now` if another clock does. Counted from `now`, the lifetime would shrink at each touch.
    ahead_ms = min(wall_ms_of(max(now, latest, state.newest())) - now_ms, FOLLOW_MS)
    return "touch", max(1, lifetime_ms + ahead_ms, expires_ms - now_ms)
