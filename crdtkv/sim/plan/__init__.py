"""The data of a run, drawn from a seed before the run begins.

- `plan`: everything together, as JSON, and how it is drawn. `shape`: sizes, limits and permanent faults.
- `workload`, `more_types`: the calls of the clients. `incidents`: the kinds of faults, and when they occur.
- `fault_classes`: runs in which most faults are of one kind; `settings`, `storylines` and `bucket_changes` are
  their draws.
- `switches`: what a mixed run may turn on; `swarm` draws its faults, and `uses` its calls on a shared bucket.

Invariant: a plan is immutable, and alone decides the run; new draws use a random generator of their own, so that seeds
keep their plans. All rooms of the simulator may import it; it imports no other room.
"""
