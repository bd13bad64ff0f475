"""Retries: whether an operation was applied, was never applied, or is unknown. Begin with `earlier_tries`.

- `earlier_tries`: answers that for the coordinator of a retry, by asking the other nodes.
- `attempt_service`: the side of those nodes. It answers from `operations`, the records of what a node took part in,
  from `attempt_fences`, the attempts that it has promised to refuse, and from `open_offers`, those in doubt.
- `settling`: a coordinator finds out what became of its own offers.
- `forwarding`: passes a request to a replica, and notes which node may then carry it out. Reads and conditional
  writes are forwarded by the same call.

Invariant: an operation is applied at most once. `specs/` has a model.
"""
