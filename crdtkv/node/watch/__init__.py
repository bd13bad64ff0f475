"""Watches: clients poll for changes.

- `watching`: answers polls, with the initial state and then with changes.
- `expiry_schedule`: when keys change because something of them expires.

Invariant: a client that follows its cursor misses no change of the replica it asks, or receives the initial state
again. Imported by the core only.
"""
