"""The data that this node stores. Begin with `replica`.

It mints the dots of this node's own writes, merges entries from elsewhere, and puts a write, its outbox row, its
tombstone note and its place in the Merkle trees into one commit.

- `replica`: what becomes of an operation (`writes`, `write_actor`), and of an entry from elsewhere (`conflicts`).
  `entry_pages`: the same for whole pages of simple entries.
- `stored_entries`: the entries, with `commits`, `entry_cache`, `recent_deltas`, `entry_limits` and `change_log`.
- Derived from them: `key_index`, `summaries`, `tombstones`.
- For upkeep: `expiry_queue`, `expiry_windows`, `expiring_members` and `traced_keys`, on `due_rows` and `running_time`.
- What is stored here: `bucket_layout`, `generations`, `held_shards`.
- For other data centers: `outbox`, `comparison_marks`, `fence`.
- For slow disks: `disk_gate`.
- `own_answers`: this node's share in its own quorums.

Invariant: a dot is used once; a result is either durable, or marked as not durable yet. It depends on no other node.
"""
