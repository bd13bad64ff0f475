"""The switches of a mixed run: each seed turns on a random subset of all operations and all faults.

A run with everything on would rarely get far with anything, and features that are always tested apart never meet.

Source: Groce et al., "Swarm Testing" (2012).
"""

from collections.abc import Iterable, Mapping
from copy import copy
from itertools import combinations
from random import Random

#: By switch: the probability that it is on.
Odds = Mapping[str, float]

#: What the users of the shared bucket do (`uses`).
OPERATIONS: Odds = {
    "types": 0.3,
    "growing": 0.6,
    "plain": 0.3,
    "linearizable": 0.5,
    "guards": 0.2,
    "conditional": 0.6,
    "modify": 0.5,
    "locks": 0.3,
    "ttl": 0.5,
    "expiry": 0.4,
    "touch": 0.25,
    "sessions": 0.5,
    "scans": 0.4,
    "watch": 0.4,
    "restore": 0.2,
    "cancels": 0.25,
    "races": 0.25,
}
#: What an operator does to that bucket (`bucket_changes`).
CHANGES: Odds = {"drop": 0.3, "move": 0.25, "factor": 0.2, "decider": 0.3}
#: What goes wrong (`swarm`).
FAULTS: Odds = {
    "weather": 0.35,
    "processes": 0.35,
    "disk errors": 0.15,
    "disk loss": 0.12,
    "links": 0.3,
    "nats": 0.15,
    "streams": 0.12,
    "ring": 0.3,
    "datacenter loss": 0.1,
    "collection": 0.35,
    "wrong clock": 0.35,
    "skew": 0.15,
    "memory": 0.08,
    "datacenter added": 0.12,
    "datacenter removed": 0.12,
    "node removed": 0.25,
    "upgrade": 0.12,
}
MIXED: Odds = {**OPERATIONS, **CHANGES, **FAULTS, "archive": 0.4, "backlogs": 0.2}
#: The option of the bucket that each change alters.
OPTIONS = {"move": "datacenters", "factor": "replication_factor", "decider": "conditional_datacenter"}
#: These count as tested whenever they are on; the others only if they have succeeded.
ALWAYS_IN_EFFECT = frozenset(("sessions", "watch", "restore", "archive", "backlogs", "cancels", "races", *FAULTS))
#: Rolls a data center back to snapshots; on in this share of the `MIXED` runs in which no machine comes or goes.
ROLLBACK, ROLLBACK_SHARE = "datacenter rollback", 0.2
_OF_MACHINES = frozenset(("datacenter loss", "datacenter added", "datacenter removed", "node removed", "upgrade"))
#: These need several data centers.
GEO = frozenset(("move", "decider", "streams", "datacenter loss", "datacenter added", "datacenter removed", ROLLBACK))
#: Makes the cluster one node, which sleeps and restarts; on in this share of the `MIXED` runs without a `GEO` switch.
SOLE, SOLE_SHARE = "sole node", 0.15

_COMMON: Odds = {"weather": 0.8, "processes": 0.9, "links": 0.8, "disk loss": 0.3}
CONDITIONS: Odds = {**_COMMON, "conditional": 1, "modify": 1, "plain": 0.2, "guards": 0.2, "races": 1, "ring": 0.7}
DUELS: Odds = {"conditional": 1, "modify": 0.5, "races": 1, "cancels": 0.5, "weather": 0.3}
DEPARTURES: Odds = {"node removed": 1, "growing": 1, "conditional": 0.5, "processes": 0.5, "disk loss": 0.2}
ROLLBACKS: Odds = {ROLLBACK: 1, "collection": 1, "growing": 0.6, "types": 0.5, "conditional": 0.5, "ttl": 0.4}
BUCKETS: Odds = {**_COMMON, "growing": 1, "drop": 0.6, "move": 0.6, "factor": 0.4, "nats": 0.6, "disk errors": 0.3}


def pairs_of(names: Iterable[str]) -> list[str]:
    """Return the names of all pairs of some switches."""
    return [f"{one} + {other}" for one, other in combinations(sorted(names), 2)]


def draw_switches(random: Random, odds: Odds) -> tuple[str, ...]:
    """Return the switches that are on."""
    on = tuple(name for name, chance in odds.items() if random.random() < chance)
    if odds is MIXED and _OF_MACHINES.isdisjoint(on) and Random(copy(random).random()).random() < ROLLBACK_SHARE:
        return (*on, ROLLBACK)
    is_sole = odds is MIXED and GEO.isdisjoint(on) and copy(random).random() > 1 - SOLE_SHARE  # later draws stay
    return (*on, SOLE) if is_sole else on
