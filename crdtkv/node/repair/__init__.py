"""Anti-entropy: replicas compare Merkle trees, and exchange the entries in which they differ.

- `anti_entropy`: begins exchanges, and the anti-entropy sessions that an operator or a learner requests.
- `comparisons`: how a learner, a ring change or a restart requires such sessions, and waits for them.
- `exchange`: one exchange in flight. `tree_comparison`: a node's roots, digests and entries in it.
- `tree_builder`: builds missing trees in the background, and scrubs the others.

Invariant: a partition counts as compared only when this node holds all that the other replica held when the exchange
began. Imported by hinted handoff (for targets whose hints were dropped), enrollment (learners compare all partitions),
`geo_replication` (for other data centers) and the core.
"""
