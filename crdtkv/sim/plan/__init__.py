"""The data of a run, drawn from a seed before the run begins.

- `plan`: everything together, as JSON, and how it is drawn. `shape`: sizes, limits and permanent faults.
- `workload`, `more_types`: the calls of the clients. `incidents`: the kinds of faults, and when they occur.
- `fault_classes`: runs in which most faults are of one kind; `settings`, `storylines`, `narrow_workloads` and
  `bucket_changes` are their draws.
- `switches`: what a mixed run may turn on; `swarm` draws its faults, and `uses` its calls on a shared bucket.
  `big_uses` adds calls on a collection that spans keys.

Invariant: a plan is immutable, and alone decides the run; new draws use a random generator of their own, so that seeds
keep their plans. All rooms of the simulator may import it; it imports no other room.

No plan has these:

- A `transfer` of a bounded counter, the delete of a whole map with a context, or a query of a nested field.
- A scan of unknown keys or of several types, or a guard with another query than the size of a collection.
- A directory from before the node's last start that is restored while the topology bucket is unavailable.

Mixed runs also leave out:

- `restore` beside `drop` or a loss, because a backup brings back what they removed, by design.
- `touch` in a bucket with a time to live, which may be shorter than that of the value.
- `truncate` and `delete_prefix`, which only combine a scan with deletes.
- A second clock that is off by more than seconds, because nodes cannot outvote it.
- Takeovers, and a placement of `default`. Each weakens most checks; the classes `ring` and `placed` cover them.
"""
