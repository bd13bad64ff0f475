"""Conditional writes: CASPaxos on the home replicas of a key.

- `requests`: checks a client's request, and forwards it to the preferred proposer or the deciding data center.
- `guarded_writes`: takes guarded writes to the same node.
- `proposer`, `key_queue`, `round`, `deciding`: queue requests by key, run the phases, and compute what to propose.
- `service`, `acceptor`, `tenure`: the promises and votes of a replica.
- `inheritance`: passes them to a node that replaces a disk or gains shards.
- `deciders`: keeps two data centers from deciding while a bucket changes from one to the other.

Invariant: only decided states enter an entry, and each one descends from all that were decided before it.

Source: Rystsov, "CASPaxos: Replicated State Machines without logs" (2018).
"""
