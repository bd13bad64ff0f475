"""Placement of keys: tokens, the consistent-hash ring, the topology document.

- `token`: identity → token → partition, and storage keys. `hash_ring`: preference lists. `partition_set`: sets of
  partitions. `shards`: partitions of buckets that are in some data centers only.
- `topology`: the document that all nodes agree on. `agreement`: which of two documents a node follows.
- `lives`, `joining`: the identity of a data center, and how it finds its place in a cluster.

Invariant: the same document gives the same ring on every machine. Pure. Imported by the node, the client, the CLI.
"""
