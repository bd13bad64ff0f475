"""The operations by which a node frees space of its own accord.

Equal contexts must mean equal bytes, so no replica may drop anything silently. It makes an operation with a dot, which
replicates like any other.

- `expired_values`, `expired_traces`, `pruning`: the three rules that decide on an operation, each with its proofs.
- `batches`: makes the operations.
- `rules`: runs the rules in turn, and reports their backlogs.
"""
