"""Requests to several replicas, in flight: the side of the coordinator, and the side of the replica.

- `digest_reading`, `reading` (with `read_repair`), `writing`, `applying`, `paging` (for `scanning` and `ranging`),
  `finding_operations`, `forwarding`: one class each, a `Call` that receives answers, losses and timers.
- `asking` (with `replica_selector`, `latencies`, `hedging`): which replicas a read asks, and when it asks one more.
- `storing`: what all writes have in common: refusals, losses, hints, the deadline. `shared_writing`: the writes of a
  step to the same replicas (`client_write`) as one call, until one of them fares differently.
- `replica_service`: the answers of a replica.

Invariant: a call ends once, with a result that a quorum has on disk, or with an error that contains the number of
answers. The arithmetic is in `crdtkv.quorum`. Imported by coordination, rights and geo replication.
"""
