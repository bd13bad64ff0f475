"""Garbage collection of tombstones.

- `stability`: whether this node agrees to the collection of a tombstone.
- `collector`: the candidates of one node, and the round in which all nodes agree and drop them.
- `collection`: all collectors of one node, and its answers to those of others.
- `upkeep`: replaces expired values by tombstones, and removes the traces of expired and removed members.
- `lost_fence`: asks for the fence that this node has lost with its disk.

Invariant: no version older than a collected tombstone can come back. Imported by the core only.
"""
