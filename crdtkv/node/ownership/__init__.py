"""Changes of the ring: which nodes hold a shard, and how its entries move (`ring.changes` has the phases).

- `bootstrap`: a node that gains shards compares them with the others, in each phase.
- `cleanup`: a node that no longer holds shards gives away what only it has, and drops their entries.
- `ring_requests`: the requests of operators.
- `absent_nodes`: the share of a node that stays down is taken over, until it is up again.
- `room_check`, `space`: a change that nodes begin by themselves waits until it fits on the disks.
- `bucket_changes`, `catalog_exchange`, `bucket_follower`: propose, spread and follow changes of buckets.

Invariant: an entry is dropped only when all present home replicas hold it. Imported by the core only.
"""
