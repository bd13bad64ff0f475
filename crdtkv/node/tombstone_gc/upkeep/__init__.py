"""The operations by which a node frees space of its own accord.

Equal contexts must mean equal bytes, so no replica may drop anything silently. It makes an operation with a dot, which
replicates like any other.

- `expired_values`, `expired_members`, `expired_traces`, `pruning`: the rules, each with its proofs and its operation.
- `leftovers`, `leftover_search`: the rule for what those leave and erasure must reach, and how that is found.
- `rule`: how a rule works through its queue on disk.
- `batches`: checks the proofs, and makes the operations.
- `rules`: runs the rules in turn, and reports their backlogs.
"""
