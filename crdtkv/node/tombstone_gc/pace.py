"""The pace of collection and upkeep beside clients.

Their work comes in bursts: a barrier passes, or a comparison ends. At full speed, a burst would make requests time out
on all replicas. A fixed share would be a cap. So a backlog is spread over a fixed time, and the rate grows with it.
"""

from typing import Final

KEYS_PER_S_MIN: Final = 50.0


def pause_after(keys: int, backlog: int, spread_s: float) -> float:
    """Return how long to pause after some keys of a backlog."""
    return keys / max(KEYS_PER_S_MIN, backlog / spread_s)
