"""The life of one bucket in a run: an operator creates, alters and drops it, at any node of any data center.

Each change is an incident whose `other` is the action and its options, as in `alter {"ttl_s": 3600}`. A change that the
node refuses, or never hears of, has no effect.
"""

import json
from collections.abc import Iterable
from dataclasses import replace
from random import Random

from crdtkv.sim.plan.incidents import BUCKET_CHANGED, Incident
from crdtkv.sim.plan.shape import COMPARES_S, Shape, Weather

#: The bucket that changes. All other keys of a run stay in buckets that do not.
CHANGING_BUCKET = "orders"
#: The choices of what the changes of a run are about.
_THEMES = (("factor",), ("move",), ("drop",), ("drop", "move"), ("drop", "move", "factor", "ttl"), ("move", "factor"))


def is_changing(identity: bytes) -> bool:
    """Return whether a key is in the bucket that changes."""
    return identity.startswith(f"{CHANGING_BUCKET}\0".encode())


def drops_in(incidents: Iterable[Incident]) -> int:
    """Return the number of requests to drop the bucket."""
    return sum(incident.kind == BUCKET_CHANGED and incident.other.startswith("drop") for incident in incidents)


def with_users(random: Random, shape: Shape) -> Shape:
    """Add clients of the bucket, which half of the runs have in their configuration."""
    datacenters, nodes = random.choice(((1, 3), (1, 4), (2, 1), (2, 2), (2, 2), (2, 3), (2, 3), (3, 1), (3, 2)))
    shape = replace(shape, datacenters=datacenters, nodes=nodes, clients=1, segment_entries=16.0)
    shape = replace(shape, replication_factor=random.choice((2, 3, 3)), partitions=random.choice((1, 2, 8)))
    # A forwarded request is in flight for long.
    shape = replace(shape, calls_in_flight_max=max(100, shape.calls_in_flight_max), compare_interval_s=COMPARES_S)
    return replace(shape, bucket_users=3, is_bucket_configured=random.random() < 0.5)


def good_clocks(random: Random, weather: Weather) -> Weather:
    """Keep clocks within seconds of each other, so that no value expires, and let NATS lose few messages."""
    return replace(weather, clock_offset_s=min(weather.clock_offset_s, 5), bus_loss=random.choice((0.0, 0.0, 0.01)))


def life(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Draw the changes; around many of them, a node or a data center is out of reach."""
    theme = random.choice(_THEMES)

    def change(at_s: float, action: str, *subjects: str) -> Incident:
        options: dict[str, object] = {}
        for subject in subjects:
            options |= _option(random, subject, datacenters)
        node = f"{random.choice(datacenters)}-{random.randint(1, shape.nodes)}"
        return Incident(round(at_s, 4), BUCKET_CHANGED, node, f"{action} {json.dumps(options)}")

    def creation(at_s: float) -> Incident:
        return change(at_s, "create", *(subject for subject in theme if random.random() < 0.5))

    if not shape.is_bucket_configured:
        yield from (creation(random.uniform(0, 0.3)) for _ in range(random.choice((1, 1, 2))))
    for _ in range(random.randint(2, 5)):
        at_s, subject = random.uniform(0.5, 0.85 * seconds), random.choice(theme)
        if subject == "drop":
            yield change(at_s, "drop")
            yield from (creation(at_s + random.uniform(0.05, late_s)) for late_s in (0.5, 3.0) if random.random() < 0.8)
        else:
            yield change(at_s, "alter", subject, *(["ttl"] if random.random() < 0.2 else []))
        if random.random() < 0.6:
            yield from _absence(random, shape, datacenters, max(0.0, at_s + random.uniform(-0.5, 0.5)))


def _option(random: Random, subject: str, datacenters: tuple[str, ...]) -> dict[str, object]:
    if subject == "factor":
        return {"replication_factor": random.choice((None, 1, 2, 3, 4))}
    if subject == "move":
        return {"datacenters": random.sample(datacenters, random.choice((0, 1, 1, len(datacenters)))) or None}
    # No value expires within a run.
    return {"ttl_s": random.choice((0, 86_400))} if subject == "ttl" else {}


def _absence(random: Random, shape: Shape, datacenters: tuple[str, ...], at_s: float) -> Iterable[Incident]:
    """Let a node or a data center miss what happens for a few seconds."""
    at_s, for_s = round(at_s, 4), round(random.uniform(0.5, 5), 4)
    datacenter, how = random.choice(datacenters), random.choice(("kill", "power_loss", "pause", "cut", "bus_cut"))
    node, *neighbors = (f"{datacenter}-{number}" for number in random.sample(range(1, shape.nodes + 1), shape.nodes))
    if how == "cut":
        yield from (Incident(at_s, how, node, other, for_s) for other in neighbors)
    elif how == "bus_cut":
        for other in (name for name in datacenters if name != datacenter):
            yield from (Incident(at_s, how, *ends, for_s) for ends in ((datacenter, other), (other, datacenter)))
    else:
        yield Incident(at_s, how, node, "", for_s)
