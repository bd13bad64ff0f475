"""The traits of a plan. A bug is searched only in plans that have what it needs, since drawing one costs little."""

from functools import cache

from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.plan.shape import NO_COMPARISONS_S, Shape

#: No search draws more plans than this.
DRAWS_MAX = 50_000


def needs(*traits):
    """Mark a planted bug that plans without all these traits rarely expose."""

    def marked(bug):
        bug.needs = frozenset(traits)
        return bug

    return marked


def seeds_for(bug, fault_class, first_seed):
    """Yield the seeds of the plans that have what a bug needs."""
    for seed in range(first_seed, first_seed + DRAWS_MAX):
        if not hasattr(bug, "needs") or bug.needs <= traits_of(seed, fault_class):
            yield seed


@cache
def traits_of(seed, fault_class):
    """Return a plan's switches, its kinds of incidents, the types, kinds and levels of its calls, and its shape."""
    plan = Plan.draw(seed, fault_class)
    shape = plan.shape
    of_shape = {
        "data centers": shape.datacenters > 1,
        "three replicas": shape.replicas >= 3,
        "no data loss": not plan.loses_data,
        "one lost disk": plan.lost_disks == 1,
        "good clocks": plan.has_good_clocks,
        "no comparisons": shape.compare_interval_s == NO_COMPARISONS_S,
        "small outbox": shape.outbox_max < Shape().outbox_max,
        "segments": shape.segment_entries < 1,
        "watchers": shape.watchers > 0,
        "short log": shape.watch_log_max < Shape().watch_log_max,
        "bucket grace": shape.bucket_grace_s > 0,
    }
    return frozenset(plan.switches).union(
        (name for name, holds in of_shape.items() if holds),
        (incident.kind for incident in plan.incidents),
        *((call.type, call.kind, call.level) for call in plan.calls),
    )
