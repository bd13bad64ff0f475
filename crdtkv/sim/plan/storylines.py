"""Storylines: incidents that a fault class adds in a certain order, because chance would rarely combine them so."""

from collections.abc import Iterable
from random import Random

from crdtkv.sim.plan.incidents import (
    AGAIN,
    DATACENTER_ADDED,
    DATACENTER_ROLLED_BACK,
    DISK_LOW,
    HOT_KEYS,
    ONE_EMPTY,
    REWEIGHED,
    RING_ABORTED,
    STOPPED,
    Incident,
)
from crdtkv.sim.plan.shape import Shape


def _node(random: Random, shape: Shape, datacenters: tuple[str, ...]) -> tuple[str, str]:
    """Draw a data center, and two of its nodes."""
    datacenter = random.choice(datacenters)
    one, other = random.sample(range(1, shape.nodes + 1), 2)
    return f"{datacenter}-{one}", f"{datacenter}-{other}"


def forgetful_streams(random: Random, _: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Let streams deliver everything again after a collection."""
    for datacenter in datacenters:
        if random.random() < 0.7:
            kind = random.choice(("consumer_lost", "consumer_lost", "stream_redeliver"))
            yield Incident(round(random.uniform(seconds / 2, seconds), 4), kind, datacenter, "", 0.0)


def one_is_added(random: Random, _: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Let the last data center be added to the others, at any time; in half of the runs they have removed it before."""
    yield Incident(round(random.uniform(0, seconds), 4), DATACENTER_ADDED, datacenters[-1], random.choice(("", AGAIN)))


def one_is_rolled_back(
    random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float, collects: bool
) -> Iterable[Incident]:
    """Let a data center lose a part of the run; if that `collects`, half of it, which grows to span a collection."""
    traits = [STOPPED] * (random.random() < 0.6) + [ONE_EMPTY] * (shape.nodes > 1 and random.random() < 0.4)
    at_s, cut_s = round(random.uniform(0.1, 0.4) * seconds, 4), random.choice((0.0, 3.0, 6.0))
    for_s = seconds / (2 if collects else 5)
    yield Incident(at_s, DATACENTER_ROLLED_BACK, random.choice(datacenters), ", ".join(traits), for_s, cut_s)


def addition_is_set_back(
    random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float
) -> Iterable[Incident]:
    """Add a data center; in some runs a topology bucket then loses its last change, and takes another in its place."""
    [added] = one_is_added(random, shape, datacenters, seconds)
    yield added
    if random.random() < 0.4:
        at_s = round(random.uniform((added.at_s + seconds) / 2, seconds), 4)
        yield Incident(at_s, "bucket_rewind", datacenters[0])
        yield Incident(at_s, "ring_change", datacenters[0])


def _split(random: Random, shape: Shape, datacenter: str, at_s: float) -> Iterable[Incident]:
    """Cut the links between two halves of a data center, so that they do not learn of a change at the same time."""
    nodes = random.sample(range(1, shape.nodes + 1), shape.nodes)
    for_s = round(random.uniform(0.5, 3), 4)
    for one in nodes[: shape.nodes // 2]:
        for other in nodes[shape.nodes // 2 :]:
            yield Incident(round(at_s, 4), "cut", f"{datacenter}-{one}", f"{datacenter}-{other}", for_s)


def weights(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Let nodes get other weights, one after the other, so that they join the ring, leave it, or hold more or less."""
    for number in range(random.randint(2, 5)):
        target, _ = _node(random, shape, datacenters)
        at_s = round(seconds * (number + random.random()) / 5, 4)
        yield Incident(at_s, REWEIGHED, target, "", 0.0, round(random.random(), 4))
        yield from _split(random, shape, target.partition("-")[0], at_s + random.uniform(0.02, 0.5))
        if random.random() < 0.2:
            yield Incident(round(at_s + random.uniform(0, 3), 4), RING_ABORTED, target.partition("-")[0], "", 0.0)
    if shape.remove_after_s:
        yield from _absences(random, shape, datacenters, seconds)
    yield from hot_keys(random, shape, datacenters, seconds)


def hot_keys(random: Random, _: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Let nodes tell clients in most runs that all keys are hot."""
    if random.random() < 0.6:
        for datacenter in datacenters:
            yield Incident(round(random.uniform(0, seconds / 2), 4), HOT_KEYS, datacenter, "", seconds)


def _absences(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Let some nodes be down for so long that others take over their share, sometimes two at a time.

    A third one was cut off from the two before, so it may lack what they have acknowledged.
    """
    for _ in range(random.randint(1, 2)):
        datacenter = random.choice(datacenters)
        nodes = [f"{datacenter}-{number}" for number in random.sample(range(1, shape.nodes + 1), min(3, shape.nodes))]
        at_s, for_s = round(random.uniform(0, seconds / 2), 4), round(random.uniform(3, 12), 4)
        if len(nodes) == 3 and random.random() < 0.5:
            cut_s = round(random.uniform(0.5, 2), 4)
            for node in nodes[:2]:
                yield Incident(at_s, "cut", node, nodes[2], cut_s)
            at_s = round(at_s + cut_s - 0.01, 4)
            yield Incident(at_s, "kill", nodes[1], "", for_s)
        yield Incident(at_s, "kill", nodes[0], "", for_s)


def replicas_that_differ(
    random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float
) -> Iterable[Incident]:
    """Let nodes miss writes: links are cut one after the other."""
    for number in range(4):
        one, other = _node(random, shape, datacenters)
        at_s = seconds * number / 4
        yield Incident(round(at_s, 4), random.choice(("cut", "one_way")), one, other, round(seconds / 3, 4))


def absent_replicas(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Let several nodes be down at the same time, twice."""
    for number in range(2):
        datacenter = random.choice(datacenters)
        away = random.sample(range(1, shape.nodes + 1), min(shape.nodes - 1, shape.replication_factor))
        for node in away:
            at_s = seconds * (number + random.random()) / 2
            kind = random.choice(("kill", "kill", "power_loss"))
            yield Incident(round(at_s, 4), kind, f"{datacenter}-{node}", "", round(random.uniform(1, seconds), 4))


def datacenters_that_fail(
    random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float
) -> Iterable[Incident]:
    """Let most nodes of a data center, or all, be down at the same time, twice; watchers and clients go elsewhere."""
    for number in range(2):
        datacenter = random.choice(datacenters)
        left = random.choice((0, 0, 1)) if shape.nodes > 1 else 0
        at_s, for_s = seconds * (number + random.random()) / 2, random.uniform(1, seconds)
        kind = random.choice(("kill", "kill", "pause"))
        for node in random.sample(range(1, shape.nodes + 1), shape.nodes - left):
            yield Incident(round(at_s + random.uniform(0, 0.1), 4), kind, f"{datacenter}-{node}", "", round(for_s, 4))


def hints_that_stay(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Cut the link of two nodes that all others reach, so that their hints for each other stay."""
    if random.random() < 0.7:
        for _ in range(random.randint(1, 2)):
            one, other = _node(random, shape, datacenters)
            yield Incident(round(random.uniform(0, seconds / 4), 4), "cut", one, other, round(seconds, 4))


def stranded_hints(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Let a node be down, and then stay cut off from one that may have been its fallback replica."""
    target, fallback = _node(random, shape, datacenters)
    yield Incident(0.0, "kill", target, "", round(seconds / 3, 4))
    yield Incident(0.0, "cut", target, fallback, seconds)


def stalls(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Delay what one node after another sends to its peers, for so long that retries overtake it."""
    nodes = [f"{datacenters[0]}-{number + 1}" for number in range(shape.nodes)]
    at_s = random.uniform(0, 0.5)
    while at_s < seconds:
        node, *peers = random.sample(nodes, len(nodes))
        for_s = round(random.uniform(0.1, 1.2), 4)
        for peer in peers[: random.choice((1, 2, 2))]:
            yield Incident(round(at_s, 4), "slow_link", node, peer, for_s, round(random.uniform(1, 8), 4))
        if random.random() < 0.6:  # its clients hear nothing either
            yield Incident(round(at_s + for_s / 2, 4), random.choice(("pause", "pause", "kill")), node, "", for_s)
        at_s += for_s + random.uniform(0, 0.5)
    yield from hot_keys(random, shape, datacenters, seconds)
    if random.random() < 0.3:  # two coordinators miss each other's writes
        yield Incident(0.0, "cut", *_node(random, shape, datacenters), seconds)


def weights_among_slow_links(
    random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float
) -> Iterable[Incident]:
    """Let ring changes end while writes are on their way to some replicas."""
    yield from (one for one in weights(random, shape, datacenters, seconds / 2) if one.kind != "cut")
    for _ in range(2):
        yield Incident(0.0, "slow_link", *_node(random, shape, datacenters[:1]), seconds, 2.0)


def islands(random: Random, _: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Cut two data centers off from each other, from early in the run to its end."""
    yield Incident(round(random.uniform(0.1, 0.3) * seconds, 4), "bus_cut", datacenters[0], datacenters[1], seconds)


def lasting_fault(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Keep writes from one node until everything heals. With most of these faults, it still answers clients."""
    node, *peers = random.sample([f"{datacenters[0]}-{number + 1}" for number in range(shape.nodes)], shape.nodes)
    at_s, for_s = round(random.uniform(0.2, 0.7) * seconds, 4), 3600.0
    kind = random.choice(("disk_full", DISK_LOW, "cut", "cut", "one_way", "pause", "kill"))
    if kind in ("cut", "one_way"):
        yield from (Incident(at_s, kind, peer, node, for_s) for peer in peers[: random.choice((1, None, None))])
    else:
        yield Incident(at_s, kind, node, "", for_s)
