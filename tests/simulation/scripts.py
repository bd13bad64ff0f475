"""Scripted plans: calls and faults at fixed times on a healthy network. The seed decides only timing details."""

from dataclasses import replace

from crdtkv.sim.plan.incidents import Incident
from crdtkv.sim.plan.plan import Plan
from crdtkv.sim.plan.shape import Shape, Weather
from crdtkv.sim.plan.workload import Call

SEED = 0


def call(at_s, kind, argument=None, **more):
    """Return a client call, by default on the register `k` in eu at `LOCAL_QUORUM`."""
    defaults = {"client": 0, "datacenter": "eu", "type": "register", "key": "k", "level": "LOCAL_QUORUM"}
    return Call(at_s=at_s, kind=kind, argument=argument, **{**defaults, "with_context": False, **more})


def script(*steps, **shape):
    """Return a plan of calls and incidents, by default for three nodes in eu. It heals after the last step ends."""
    steps = sorted(steps, key=lambda step: step.at_s)
    return Plan(
        SEED,
        max((step.at_s + getattr(step, "for_s", 0) for step in steps), default=0) + 0.5,
        Shape(**{"datacenters": 1, "partitions": 1, "clients": 1, "read_share": 0.0, **shape}),
        Weather(),
        tuple(step for step in steps if isinstance(step, Incident)),
        tuple(step for step in steps if isinstance(step, Call)),
    )


def mixed(switches, *uses, incidents=(), **shape):
    """Return a scripted plan whose users share a bucket."""
    plan = script(call(uses[-1].at_s, "get"), *incidents, users=4, is_bucket_configured=True, **shape)
    return replace(plan, switches=switches, uses=uses)
