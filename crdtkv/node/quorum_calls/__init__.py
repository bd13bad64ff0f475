"""The two quorum calls that the protocols share: read a key, and store entries. Begin with `quorum_calls`.

- `reading`: reads a key in full, and repairs stale replicas.
- `asking`, `replica_selector`: which replicas a read asks, and when one more.
- `replicating`: stores entries on their replicas, with refusals, losses, hints and a deadline.

Invariant: a call ends once, with a result that a quorum has on disk, or with an error that contains the number of
answers. The arithmetic is in `crdtkv.quorum`.
"""
