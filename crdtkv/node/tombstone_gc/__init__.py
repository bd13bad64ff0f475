"""Garbage collection of tombstones. Begin with `barriers`, which has the proof.

- `collection`: the collectors of one node, one for each placement, and the routing of their messages.
- `collector`: calls the roll of all nodes (`canvass`), which advances its `barriers`.
- `sweep`: finds the tombstones that are due, and collects them behind a barrier, one `batch` after another.
- `stability`: this node's answers to roll calls, and its votes on batches.
- `requeueing`: queues the tombstones of earlier releases, and those that a fast clock has dated.
- `lost_fence`, `old_copy`: what a new or restored disk must learn of earlier collections.
- `whole_copies`, `discarding`: which shards a restored disk can give up, and their deletion.
- `upkeep`: replaces expired values by tombstones, and removes expired members and traces (with `hint_search`).

Invariant: no version older than a collected tombstone can come back.
"""
