"""Anti-entropy: replicas compare Merkle trees, and exchange the entries in which they differ.

- `anti_entropy`: begins exchanges, and the anti-entropy sessions that an operator or a learner requests.
- `comparisons`: how a learner, a ring change or a start after a power loss requires such sessions, and waits for them.
- `exchange`: one exchange in flight. `tree_comparison`, `compared_trees`, `spans`: the roots, digests and ranges in it.
- `copying`, `shard_pages`: copy whole shards in pages, before a session. `listening`: when such calls give up.
- `tree_builder`: builds missing trees in the background, and scrubs the others.

Invariant: a partition counts as compared only when this node holds all that the other replica held when the exchange
began.
"""
