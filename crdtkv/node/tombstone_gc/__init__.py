"""Garbage collection of tombstones.

- `stability`: whether this node agrees to the collection of a tombstone.
- `collector`: the candidates of one node. `round`: all nodes agree, and drop tombstones. `collection`: all collectors
  of one node, and its answers to those of others.
- `expired_values`: replaces expired values by tombstones, long before those are collected.
- `pruning`: removes the traces of removed members from live entries.
- `expired_traces`: turns expired members into such traces. `upkeep` runs these three, and makes their operations.
- `lost_fence`: asks for the fence that this node has lost with its disk.

Invariant: no version older than a collected tombstone can come back. Imported by the core only.
"""
