"""Watches: clients poll for changes.

- `watching`: answers polls, with the initial state and then with changes.
- `waiting_polls`: the polls that wait for a change.
- `giving_way`: sends older clients away while the node is stale.
- `expiry_schedule`: when keys change because something of them expires.
- `log_times`: how old the position of a watch is.

Invariant: a client that follows its cursor misses no change of the replica it asks, or receives the initial state
again, or is told that deletes since its cursor may be forgotten. Imported by the core only.
"""
