"""The shape, the weather and the incidents of a mixed run, by its switches (`switches`)."""

from collections.abc import Collection, Iterable
from copy import copy
from dataclasses import replace
from random import Random

from crdtkv.sim.plan import bucket_changes, settings, storylines
from crdtkv.sim.plan.incidents import (
    ABORTED,
    ASLEEP,
    CLOCK_WRONG,
    DATA_LOSSES,
    DATACENTER_LOST,
    DATACENTER_REMOVED,
    DISK_LOW,
    FOR_GOOD,
    KINDS,
    NODE_LOST,
    NODE_REMOVED,
    REBOOT,
    REPLACED,
    RESTORING,
    STREAM_AGED,
    UPGRADED,
    WITH_IDENTITIES,
    Incident,
    draw_focused,
)
from crdtkv.sim.plan.shape import COMPARES_S, Shape, Weather
from crdtkv.sim.plan.switches import CHANGES, GEO, ROLLBACK, SOLE

_KINDS = {
    "processes": ("kill", "power_loss", "restart", "pause", "rolling_restart"),
    "disk errors": ("disk_full", "slow_disk", "commit_error", "sync_error", "read_error", "scan_error"),
    "links": ("cut", "one_way", "slow_link"),
    "nats": ("bus_down", "bus_cut", "bucket_wipe", "bucket_rewind"),
    "streams": (*(kind for kind in KINDS if kind.startswith("stream_")), "consumer_lost"),
    "ring": ("ring_change",),
}
#: These strike all nodes of a host together.
_OF_A_HOST = ("kill", "power_loss", "pause", "slow_disk")
#: Data centers, and nodes in each.
_ONE, _SEVERAL = ((1, 2), (1, 3), (1, 3), (1, 3), (1, 4)), ((2, 1), (2, 1), (2, 2), (2, 3), (2, 3), (3, 1))
#: By how much a wrong clock is off, in seconds.
_ERRORS_S = (2.0, 4.0, 10.0, 7200.0, 7200.0, 1e9)


def shaped(on: Collection[str], random: Random, shape: Shape) -> Shape:
    """Return a small cluster with users of the shared bucket."""
    datacenters, nodes = random.choice(_SEVERAL if GEO.intersection(on) or random.random() < 0.3 else _ONE)
    if SOLE in on:
        datacenters = nodes = 1
    shares_host = not {"wrong clock", "processes"}.isdisjoint(on) and (datacenters, nodes) == (1, 4)
    is_tight = "memory" in on
    return replace(
        shape,
        datacenters=datacenters,
        nodes=5 if shares_host else nodes,
        nodes_on_one_host=3 if shares_host else 1,
        replication_factor=random.choice((2, 3, 3, 3)),
        partitions=random.choice((1, 2, 8)),
        clients=1,
        calls_in_flight_max=100 if is_tight else 20_000,
        buffer_bytes=random.choice((1024, 8192)) if is_tight else 0,
        compare_interval_s=COMPARES_S,
        segment_entries=16.0,
        restore_share=0.4 if "restore" in on else 0.0,
        users=max(3, 2 * datacenters),
        is_bucket_configured=CHANGES.keys().isdisjoint(on) or random.random() < 0.7,
        is_bucket_decided=random.random() < 0.5,
        stream_delay_s=random.choice((0.02, 0.15)),  # the answer to a request may overtake its replication
        erase_within_s=copy(random).choice((0.0, 3.0)),  # a copy, so that later draws stay
    )


def weathered(on: Collection[str], random: Random, weather: Weather) -> Weather:
    """Return the weather; clocks differ by seconds at most, so that the times of expiries can be checked."""
    weather = settings.reliable_bus(random, weather) if "weather" in on else Weather()
    offset_s, drift = random.choice(((0.2, 0.0), (0.0, 0.01), (5, 0.0), (1, 0.05))) if "skew" in on else (0, 0.0)
    return replace(weather, clock_offset_s=offset_s, clock_drift=drift)


def incidents(
    on: Collection[str], random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float
) -> list[Incident]:
    """Draw the faults and the changes of the bucket."""
    kinds = frozenset(kind for switch, some in _KINDS.items() if switch in on for kind in some)
    disk_losses = "once" if "disk loss" in on else "never"
    drawn = draw_focused(random, datacenters, shape.nodes, seconds, kinds, disk_losses, chances=(0.5, 0.0))
    where = random, shape, datacenters, seconds
    drawn += bucket_changes.life(on, *where)
    if "links" in on and shape.nodes > 1 and random.random() < 0.5:
        drawn += storylines.replicas_that_differ(*where)
    if "ring" in on and shape.nodes > shape.replication_factor:
        drawn += (one for one in storylines.weights(*where) if one.kind != "cut" or "links" in on)
    datacenter = random.choice(datacenters)
    sick, *neighbors = (f"{datacenter}-{number}" for number in random.sample(range(1, shape.nodes + 1), shape.nodes))
    host = [f"{datacenter}-{number}" for number in range(1, shape.nodes_on_one_host + 1)]
    of_host = [one for one in drawn if one.kind in _OF_A_HOST and one.target in host]
    drawn += [replace(one, target=node) for one in of_host for node in host if node != one.target]
    if "wrong clock" in on:
        drawn += _wrong_clock(random, host if sick in host else [sick], seconds)
    if SOLE in on:
        drawn += _interruptions(random, sick, seconds)
    if "links" in on and neighbors and {"weather", "collection"}.isdisjoint(on):
        # On a network that is otherwise fast, a message may take two seconds, in which many later calls end.
        drawn.append(Incident(0.0, "slow_link", sick, neighbors[0], seconds, 30.0))
    drawn = [replace(one, kind=REBOOT) if one.kind == "restart" and one.strength > 0.5 else one for one in drawn]
    if ROLLBACK in on:
        drawn = [one for one in drawn if one.kind not in DATA_LOSSES]
        drawn += storylines.one_is_rolled_back(*where, collects="collection" in on)
    if "datacenter loss" in on:
        # Only the topology bucket shows that a directory is a copy.
        drawn = [replace(one, kind="rollback") if one.kind == "restored_copy" else one for one in drawn]
        at_s, for_s = round(random.uniform(0.3, 0.8) * seconds, 4), round(random.uniform(0.1, 1), 4)
        # One that reaches no member would serve provisionally, and its reads would fail the checks.
        reaches_member = {"nats", "datacenter added"}.isdisjoint(on)
        extent = copy(random).choice(("", WITH_IDENTITIES, WITH_IDENTITIES)) if reaches_member else ""
        drawn.append(Incident(at_s, DATACENTER_LOST, random.choice(datacenters), extent, for_s))
    if "datacenter added" in on:
        drawn += storylines.one_is_added(random, shape, datacenters, seconds / 2)
    drawn += _shortages(on, copy(random), shape, datacenters, seconds)  # a copy, so that later draws stay
    return _with_procedures(on, drawn, *where)


def _with_procedures(
    on: Collection[str],
    drawn: list[Incident],
    random: Random,
    shape: Shape,
    datacenters: tuple[str, ...],
    seconds: float,
) -> list[Incident]:
    """Add the operator's procedures. Nothing else is removed beside a lost data center, and no old disk returns."""
    targets = {UPGRADED: datacenters[0]} if "upgrade" in on else {}
    if "datacenter removed" in on and "datacenter loss" not in on:
        targets[DATACENTER_REMOVED] = random.choice(datacenters)
        drawn = [replace(one, kind="wipe") if one.kind in DATA_LOSSES else one for one in drawn]
    if "node removed" in on and "datacenter loss" not in on and shape.nodes > shape.replication_factor:
        is_lost = "disk loss" in on or random.random() < 0.3
        targets[NODE_LOST if is_lost else NODE_REMOVED] = f"{datacenters[0]}-{random.randint(1, shape.nodes)}"
        drawn = [one for one in drawn if one.kind not in DATA_LOSSES]
    drawn = drawn + [Incident(round(random.uniform(0, seconds / 2), 4), *named) for named in targets.items()]
    if "restore" in on and ROLLBACK not in on:  # a snapshot would bring back the wait, which nobody ends again
        drawn.append(Incident(round(copy(random).uniform(0, seconds), 4), RESTORING, datacenters[0], "", 1.0))
    variants = {DATACENTER_REMOVED: (ABORTED, 0.15), NODE_LOST: (REPLACED, 0.5)}
    if {"datacenter added", "upgrade", "disk loss"}.isdisjoint(on):
        variants[DATACENTER_LOST] = FOR_GOOD, 0.4
    chosen = {kind: variant for kind, (variant, odds) in variants.items() if copy(random).random() < odds}
    return [replace(one, other=chosen.get(one.kind, one.other)) for one in drawn]


def _shortages(
    on: Collection[str], random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float
) -> Iterable[Incident]:
    """Let some or all disks of a data center fill up, and let messages age out of streams."""
    if "disk errors" in on:
        datacenter, at_s = random.choice(datacenters), random.uniform(0.2, 0.6) * seconds
        for number in random.sample(range(1, shape.nodes + 1), random.randint(1, shape.nodes)):
            from_s, for_s = round(at_s + random.uniform(0, 0.3), 4), round(random.uniform(0.1, 0.4) * seconds, 4)
            yield Incident(from_s, DISK_LOW, f"{datacenter}-{number}", "", for_s, round(random.random(), 4))
    if "streams" in on:
        for _ in range(random.randint(1, 3)):
            yield Incident(round(random.uniform(0, seconds), 4), STREAM_AGED, random.choice(datacenters))


def _interruptions(random: Random, node: str, seconds: float) -> Iterable[Incident]:
    """Let a sole node sleep and restart; in some runs so often that its keys get a shared actor."""
    for _ in range(random.randint(1, 2)):
        yield Incident(round(random.uniform(0, seconds), 4), "pause", node, ASLEEP, round(random.uniform(0.3, 3), 4))
    for _ in range(random.choice((1, 3, 40))):
        kind = random.choice(("restart", "power_loss", "power_loss", "power_loss"))
        yield Incident(round(random.uniform(0, seconds), 4), kind, node, "", 0.01, round(random.random(), 4))


def _wrong_clock(random: Random, nodes: list[str], seconds: float) -> Iterable[Incident]:
    """Let the clock of one host jump, and be corrected, once or twice."""
    for _ in range(random.randint(1, 2)):
        at_s, for_s = round(random.uniform(0, 0.8 * seconds), 4), round(random.uniform(0.05, seconds / 2), 4)
        error_s = random.choice((1, 1, -1)) * random.choice(_ERRORS_S)
        for node in nodes:
            yield Incident(at_s, CLOCK_WRONG, node, "", for_s, error_s)
