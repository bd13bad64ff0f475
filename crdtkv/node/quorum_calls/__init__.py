"""The two quorum calls that the protocols share: read a key, and store entries. Begin with `quorum_calls`.

- `reading` (with `large_reading` and `read_repair`): reads a key in full, and repairs stale replicas.
- `asking` (with `replica_selector`, `latencies`, `hedging`, `busy`): which replicas a read asks, and when one more.
- `applying`: stores entries on their home replicas. `replicating`: what it shares with the writes of clients:
  refusals, losses, hints, the deadline.

Invariant: a call ends once, with a result that a quorum has on disk, or with an error that contains the number of
answers. The arithmetic is in `crdtkv.quorum`.
"""
