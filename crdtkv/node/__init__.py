"""The decisions of one node, as pure code: events in, effects out.

The packages, from the ground up; each imports only from those before it (import-linter checks that):

- `kernel`: events, effects, the step, calls.
- `replica`: the stored entries. `membership`: which nodes are up, and the ring.
- `repair`: anti-entropy. `handoff`: hinted handoff.
- `quorum_calls`: requests to several replicas. `rights`: the rights of bounded counters.
- `coordinate`: clients' requests. `geo_replication`, `geo_rpc`: other data centers.
- `tombstone_gc`: tombstones. `watch`: watches.
- `ownership`: how shards move when the ring changes.
- `enrollment`: how a node becomes a member that counts in quorums.
- `conditional`: conditional writes.
- `dispatch` routes messages to them, `admin` reports on them, and `core` composes them.
"""
