"""The decisions of one node, as pure code: events in, effects out.

The packages, from the ground up; each imports only from those before it (import-linter checks that):

- `kernel`: events, effects, the step, calls.
- `replica`: the stored entries. `membership`: which nodes are up, and the ring.
- `repair`: anti-entropy. `handoff`: hinted handoff.
- `quorum_calls`: reads a key from a quorum, or stores entries on one.
- `attempts`: retries.
- `geo_rpc`: requests to other data centers. `rights`: the rights of bounded counters.
- `geo_replication`: their streams. `tombstone_gc`: collection. `ownership`: how shards move when the ring changes.
- `requests`: admits and routes the requests of clients, for `read`, `write`, `conditional` and `watch`.
- `enrollment`: how a node becomes a member that counts in quorums.
- `dispatch` routes messages to them, `admin` reports on them, and `core` composes them.
"""
