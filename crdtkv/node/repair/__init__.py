"""Anti-entropy: replicas compare Merkle trees, and exchange the entries in which they differ.

- `anti_entropy`: begins exchanges, and the anti-entropy sessions that an operator or a learner requests.
- `exchange`: one exchange in flight. `tree_comparison`, `spans`: the roots, digests and ranges in it.
- `copying`, `shard_pages`: copy whole shards in pages, before a session.
- `tree_builder`: builds missing trees in the background, and scrubs the others.

Invariant: a partition counts as compared only when this node holds all that the other replica held when the exchange
began.
"""
