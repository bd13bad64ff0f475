"""The life of one bucket in a run: an operator creates, alters and drops it, at any node of any data center.

Each change is an incident whose `other` is the action and its options, as in `alter {"ttl_s": 3600}`. A change that the
node refuses, or never hears of, has no effect.
"""

import json
from collections.abc import Collection, Iterable
from random import Random

from crdtkv.safety_windows import SETTLE_MAX_S
from crdtkv.sim.plan.incidents import BUCKET_CHANGED, Incident
from crdtkv.sim.plan.shape import Shape
from crdtkv.sim.plan.switches import CHANGES

#: The name of the bucket that users share: in a run that changes it, and in one that does not. No other one changes.
CHANGING_BUCKET, STEADY_BUCKET = "orders", "ledger"
#: The time to live that the bucket may give to writes without one.
DEFAULT_TTL_S = 86_400
#: The grace periods that the bucket may have (`Shape.bucket_grace_s`).
GRACES_S = (0.0, SETTLE_MAX_S, 1.5 * SETTLE_MAX_S, 3 * SETTLE_MAX_S)
_ABSENCES = {"processes": ("kill", "power_loss", "pause"), "links": ("cut",), "nats": ("bus_cut",)}


def drops_in(incidents: Iterable[Incident]) -> int:
    """Return the number of requests to drop the bucket."""
    return sum(incident.kind == BUCKET_CHANGED and incident.other.startswith("drop") for incident in incidents)


def sets_default_ttl(incidents: Iterable[Incident]) -> bool:
    """Return whether a request gives the bucket a time to live."""
    return any(one.kind == BUCKET_CHANGED and f'"ttl_s": {DEFAULT_TTL_S}' in one.other for one in incidents)


def life(
    on: Collection[str], random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float
) -> Iterable[Incident]:
    """Draw the changes that are switched on; around many of them, a node or a data center is out of reach."""
    subjects = [subject for subject in CHANGES if subject in on]
    absences = [kind for switch, kinds in _ABSENCES.items() if switch in on for kind in kinds]

    def change(at_s: float, action: str, options: dict[str, object]) -> Incident:
        node = f"{random.choice(datacenters)}-{random.randint(1, shape.nodes)}"
        return Incident(round(at_s, 4), BUCKET_CHANGED, node, f"{action} {json.dumps(options)}")

    def creation(at_s: float) -> Incident:
        options: dict[str, object] = {"conditional_datacenter": datacenters[0]} if shape.is_bucket_decided else {}
        for subject in subjects:
            options |= _option(random, subject, datacenters) if random.random() < 0.3 else {}
        return change(at_s, "create", options)

    if not shape.is_bucket_configured:
        yield from (creation(random.uniform(0, 0.3)) for _ in range(random.choice((1, 1, 2))))
    for subject in [*subjects, *random.choices(subjects, k=random.randint(0, 2))] if subjects else ():
        at_s = random.uniform(0.5, 0.7 * seconds)
        if subject == "drop":
            yield change(at_s, "drop", {})
            yield from (creation(at_s + random.uniform(0.05, late_s)) for late_s in (0.5, 3.0) if random.random() < 0.8)
        elif subject == "decider":
            yield change(at_s, "alter", {"conditional_datacenter": "paused"})
            options = _option(random, subject, datacenters)
            # Nodes refuse the second step until the pause is complete.
            yield from (change(at_s + late_s, "alter", options) for late_s in (1.0, 2.0, 4.0))
        else:
            ttl = {"ttl_s": random.choice((0, DEFAULT_TTL_S))} if random.random() < 0.2 else {}
            yield change(at_s, "alter", {**_option(random, subject, datacenters), **ttl})
        if absences and random.random() < 0.6:
            at_s = max(0.0, at_s + random.uniform(-0.5, 0.5))
            yield from _absence(random, shape, datacenters, at_s, random.choice(absences))


def grace_changes(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Draw changes of the grace period, at any stage of a collection."""
    for _ in range(random.choice((0, 1, 1, 3))):
        node = f"{random.choice(datacenters)}-{random.randint(1, shape.nodes)}"
        options = json.dumps({"gc_grace_s": random.choice(GRACES_S) or None})
        yield Incident(round(random.uniform(0.5, 0.9 * seconds), 4), BUCKET_CHANGED, node, f"alter {options}")


def _option(random: Random, subject: str, datacenters: tuple[str, ...]) -> dict[str, object]:
    if subject == "factor":
        return {"replication_factor": random.choice((None, 1, 2, 3, 4))}
    if subject == "move":
        return {"datacenters": random.sample(datacenters, random.choice((0, 1, 1, len(datacenters)))) or None}
    return {"conditional_datacenter": random.choice((*datacenters, datacenters[-1]))} if subject == "decider" else {}


def _absence(random: Random, shape: Shape, datacenters: tuple[str, ...], at_s: float, how: str) -> Iterable[Incident]:
    """Let a node or a data center miss what happens for a few seconds."""
    at_s, for_s = round(at_s, 4), round(random.uniform(0.5, 5), 4)
    datacenter = random.choice(datacenters)
    node, *neighbors = (f"{datacenter}-{number}" for number in random.sample(range(1, shape.nodes + 1), shape.nodes))
    if how == "cut":
        yield from (Incident(at_s, how, node, other, for_s) for other in neighbors)
    elif how == "bus_cut":
        for other in (name for name in datacenters if name != datacenter):
            yield from (Incident(at_s, how, *ends, for_s) for ends in ((datacenter, other), (other, datacenter)))
    else:
        yield Incident(at_s, how, node, "", for_s)
