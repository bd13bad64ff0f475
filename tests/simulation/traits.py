"""The traits of a plan. Drawing one costs little, so the search for a bug begins with small plans that suit it."""

from functools import cache

from crdtkv.sim.plan.incidents import ONE_EMPTY, STOPPED
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.plan.shape import NO_COMPARISONS_S, Shape, Weather
from crdtkv.sim.plan.workload import GEO_LEVELS

#: A search chooses among this many plans.
DRAWS = 2_000
#: A plan that lacks a trait ranks like one that takes this many times as long.
PENALTY = 10
#: The simulated time around the faults of a run, roughly.
OVERHEAD_S = 15


def needs(*traits):
    """Mark a planted bug that plans without all these traits rarely expose."""

    def marked(bug):
        bug.needs = frozenset(traits)
        return bug

    return marked


def seeds_for(bug, fault_class, first_seed):
    """Yield seeds, the most promising first."""
    seeds = range(first_seed, first_seed + DRAWS)

    def rank(seed):
        cost, traits = profile_of(seed, fault_class)
        return cost * PENALTY ** len(bug.needs - traits)

    yield from sorted(seeds, key=rank) if hasattr(bug, "needs") else seeds


@cache
def profile_of(seed, fault_class):
    """Return the relative cost of a run, and its traits."""
    plan = Plan.draw(seed, fault_class)
    return plan.shape.datacenters * plan.shape.nodes * (plan.seconds + OVERHEAD_S), _traits_of(plan)


def _traits_of(plan):
    """Return a plan's switches, its kinds of incidents, the types, kinds and levels of its calls, and its shape."""
    shape, weather, calls = plan.shape, plan.weather, plan.calls
    of_shape = {
        "data centers": shape.datacenters > 1,
        "three data centers": shape.datacenters > 2,
        "spare nodes": shape.nodes > shape.replicas,
        "one partition": shape.partitions == 1,
        "deltas": not shape.whole_entry_bytes,
        "whole entries": shape.whole_entry_bytes > 0,
        "fair weather": weather == Weather(),
        "long pause": any(one.kind == "pause" and 1 < one.for_s < plan.seconds - one.at_s for one in plan.incidents),
        "clean snapshots, cut off": any(STOPPED in one.other and one.strength for one in plan.incidents),
        "empty disk, cut off": any(ONE_EMPTY in one.other and one.strength for one in plan.incidents),
        "large batches": shape.batch_max > 3,
        "restores": shape.restore_share > 0.1,
        "roomy": shape.calls_in_flight_max > 100,
        "calm": plan.is_calm,
        "brief": plan.seconds <= 3,
        "lengthy": plan.seconds >= 8,
        "few keys": len(plan.keys) <= 4,
        "collects": plan.collects,
        "lossy": weather.loss > 0.03,
        "slow links": weather.delay_max_s >= 0.1,
        "slow fsyncs": weather.fsync_max_s >= 0.2,
        "many calls": sum(call.level != "LINEARIZABLE" for call in calls) > 50,
        "geo levels": sum(call.level in GEO_LEVELS for call in calls) > 15,
        "guarded": sum(bool(call.guard) for call in calls) > 8,
        "expiring": sum(call.ttl_ms > 0 for call in calls) > 5,
        "one replica": shape.replicas == 1,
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
        *((call.type, call.kind, call.level) for call in calls),
    )
