"""`FaultClass`: runs in which most faults are of one kind.

A plan that is drawn at large has a few faults of every kind, so it rarely combines several rare events: a learner among
replicas that differ, a hint that is older than a tombstone's grace. A class draws the shape, the weather and the
incidents that show its kind of mistakes; the calls of the clients are drawn as in any run. The weight of a class is its
number of runs in a round of all classes (`EACH`), by what it finds: docs/simulation.md has the figures.

A run of a class is named by its class and its seed.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass, replace
from random import Random

from crdtkv.sim.plan.incidents import (
    DATA_LOSSES,
    DATACENTER_ADDED,
    HOT_KEYS,
    KINDS,
    REWEIGHED,
    RING_ABORTED,
    Incident,
    draw_focused,
)
from crdtkv.sim.plan.shape import COMPARES_S, Shape, Weather

_Shaping = Callable[[Random, Shape], Shape]
_Weathering = Callable[[Random, Weather], Weather]
_Adding = Callable[[Random, Shape, tuple[str, ...], float], Iterable[Incident]]

_SLOPPY_LEVELS = ("ANY", "SLOPPY_QUORUM")


def _kinds(*names: str) -> frozenset[str]:
    assert set(names) <= set(KINDS)
    return frozenset(names)


@dataclass(frozen=True, slots=True)
class FaultClass:
    """The draws of one class. `disk_losses` are the choices of how many disks lose data: `never`, `once`, `often`."""

    about: str
    weight: int
    kinds: frozenset[str]
    disk_losses: tuple[str, ...] = ("never",)
    shaped: _Shaping = lambda _, shape: shape
    weathered: _Weathering = lambda _, weather: weather
    more: _Adding = lambda *_: ()
    #: The share of calls at levels that fallback replicas may serve.
    sloppy: float = 0.0
    #: The numbers of scans to choose from.
    scans: tuple[int, ...] = (0, 1, 2, 4, 8)
    is_watched: bool = False
    collects: bool = False
    #: The share of calls that a client begins together with others.
    bursts: float = 0.0

    def incidents(self, random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> list[Incident]:
        """Draw the incidents."""
        disk_losses = random.choice(self.disk_losses)
        drawn = draw_focused(random, datacenters, shape.nodes, seconds, self.kinds, disk_losses)
        drawn += self.more(random, shape, datacenters, seconds)
        return sorted(drawn, key=lambda incident: incident.at_s)

    def level(self, random: Random, level: str) -> str:
        """Return the level of a call, which was drawn at `level` before."""
        if level == "LINEARIZABLE" or random.random() >= self.sloppy:
            return level
        return random.choice(_SLOPPY_LEVELS)


def _node(random: Random, shape: Shape, datacenters: tuple[str, ...]) -> tuple[str, str]:
    """Draw a data center, and two of its nodes."""
    datacenter = random.choice(datacenters)
    one, other = random.sample(range(1, shape.nodes + 1), 2)
    return f"{datacenter}-{one}", f"{datacenter}-{other}"


def _three_replicas(random: Random, shape: Shape) -> Shape:
    return replace(shape, nodes=random.choice((3, 3, 4)), replication_factor=3, partitions=random.choice((1, 2, 2, 8)))


def _few_replicas_of_many(random: Random, shape: Shape) -> Shape:
    factor = random.choice((1, 2, 2, 3))
    hints_max = random.choice((100_000, 100_000, 100_000, 2))
    return replace(shape, nodes=random.choice((factor + 1, factor + 2)), replication_factor=factor, hints_max=hints_max)


def _one_datacenter(random: Random, shape: Shape) -> Shape:
    return replace(_three_replicas(random, shape), datacenters=1, nodes=random.choice((3, 4, 4, 5)))


def _several_datacenters(random: Random, shape: Shape) -> Shape:
    return replace(shape, datacenters=random.choice((2, 3)), nodes=random.choice((1, 2, 3, 3)))


def _forgetful_streams(random: Random, _: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Let streams deliver everything again after a collection."""
    for datacenter in datacenters:
        if random.random() < 0.7:
            kind = random.choice(("consumer_lost", "consumer_lost", "stream_redeliver"))
            yield Incident(round(random.uniform(seconds / 2, seconds), 4), kind, datacenter, "", 0.0)


def _one_is_added(random: Random, _: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Let the last data center be added to the others, at any time."""
    yield Incident(round(random.uniform(0, seconds), 4), DATACENTER_ADDED, datacenters[-1], "", 0.0)


def _spare_nodes(random: Random, shape: Shape) -> Shape:
    factor = random.choice((1, 2, 3, 3, 3))
    shape = replace(shape, datacenters=random.choice((1, 1, 2)), nodes=factor + random.choice((1, 1, 2)))
    shape = replace(shape, replication_factor=factor, partitions=random.choice((1, 2, 8, 8)))
    if random.random() < 0.6:
        return shape
    return replace(
        shape, remove_after_s=round(random.uniform(0.05, 0.5), 4), gossip_interval_s=random.choice((0.1, 0.2))
    )


def _split(random: Random, shape: Shape, datacenter: str, at_s: float) -> Iterable[Incident]:
    """Cut the links between two halves of a data center, so that they do not learn of a change at the same time."""
    nodes = random.sample(range(1, shape.nodes + 1), shape.nodes)
    for_s = round(random.uniform(0.5, 3), 4)
    for one in nodes[: shape.nodes // 2]:
        for other in nodes[shape.nodes // 2 :]:
            yield Incident(round(at_s, 4), "cut", f"{datacenter}-{one}", f"{datacenter}-{other}", for_s)


def _weights(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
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
    yield from _hot_keys(random, shape, datacenters, seconds)


def _hot_keys(random: Random, _: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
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


def _reliable_bus(random: Random, weather: Weather) -> Weather:
    return replace(weather, bus_loss=random.choice((0.0, 0.0, 0.01)))


def _compared_datacenters(random: Random, shape: Shape) -> Shape:
    # A data center that has dropped a tombstone, and one that has not, become equal by comparing.
    return replace(_several_datacenters(random, shape), compare_interval_s=COMPARES_S)


def _some_hold_the_bucket(random: Random, shape: Shape) -> Shape:
    datacenters, nodes = random.choice((2, 3, 3)), random.choice((1, 3, 3, 4))
    shape = replace(shape, datacenters=datacenters, nodes=nodes, replication_factor=3, compare_interval_s=COMPARES_S)
    # A forwarded request is in flight for long.
    shape = replace(shape, calls_in_flight_max=max(100, shape.calls_in_flight_max))
    return replace(shape, holders=random.randint(1, datacenters - 1), bucket_replicas=random.choice((0, 0, 1, 2, 4)))


def _few_partitions(random: Random, shape: Shape) -> Shape:
    return replace(shape, nodes=max(3, shape.nodes), partitions=random.choice((1, 1, 8)))


def _at_least_three_nodes(_: Random, shape: Shape) -> Shape:
    return replace(shape, nodes=max(3, shape.nodes))


def _wrong_clocks(random: Random, weather: Weather) -> Weather:
    offset_s = random.choice((1, 5, 5, 60, 3600, 1.7e9, 2.4e9))
    return replace(weather, clock_offset_s=offset_s, clock_drift=random.choice((0.0, 0.01, 0.05)))


def _lossy(random: Random, weather: Weather) -> Weather:
    return replace(weather, loss=round(random.uniform(0.02, 0.25), 4), reordering=round(random.uniform(0, 0.3), 4))


def _slow(random: Random, weather: Weather) -> Weather:
    """Let messages take long, and overtake each other, so that many requests are in flight at a time."""
    return replace(weather, delay_max_s=0.1, reordering=round(random.uniform(0.1, 0.4), 4))


def _replicas_that_differ(
    random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float
) -> Iterable[Incident]:
    """Let nodes miss writes: links are cut one after the other."""
    for number in range(4):
        one, other = _node(random, shape, datacenters)
        at_s = seconds * number / 4
        yield Incident(round(at_s, 4), random.choice(("cut", "one_way")), one, other, round(seconds / 3, 4))


def _absent_replicas(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Let several nodes be down at the same time, twice."""
    for number in range(2):
        datacenter = random.choice(datacenters)
        away = random.sample(range(1, shape.nodes + 1), min(shape.nodes - 1, shape.replication_factor))
        for node in away:
            at_s = seconds * (number + random.random()) / 2
            kind = random.choice(("kill", "kill", "power_loss"))
            yield Incident(round(at_s, 4), kind, f"{datacenter}-{node}", "", round(random.uniform(1, seconds), 4))


def _datacenters_that_fail(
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


def _hints_that_stay(random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> Iterable[Incident]:
    """Cut the link of two nodes that all others reach, so that their hints for each other stay."""
    if random.random() < 0.7:
        for _ in range(random.randint(1, 2)):
            one, other = _node(random, shape, datacenters)
            yield Incident(round(random.uniform(0, seconds / 4), 4), "cut", one, other, round(seconds, 4))


def _contended(random: Random, shape: Shape) -> Shape:
    factor = random.choice((3, 3, 3, 3, 5, 2))
    nodes, datacenters = factor + random.choice((0, 0, 1, 2)), random.choice((1, 1, 1, 2))
    shape = replace(shape, datacenters=datacenters, nodes=nodes, replication_factor=factor, clients=1)
    shape = replace(shape, partitions=random.choice((1, 1, 2)), calls_in_flight_max=20_000)
    return replace(shape, contenders=random.randint(3, 6), gossip_interval_s=random.choice((0.2, 0.5, 2.0)))


def _interrupted_proposers(
    random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float
) -> Iterable[Incident]:
    """Let replicas miss rounds, and be replaced while proposals are open."""
    yield from _replicas_that_differ(random, shape, datacenters[:1], seconds)
    if shape.nodes > shape.replication_factor and random.random() < 0.7:
        yield from _weights(random, shape, datacenters[:1], seconds)


#: The class of a plan without a class.
AT_LARGE = FaultClass("a little of everything", weight=3, kinds=frozenset())
CLASSES: dict[str, FaultClass] = {
    "crashes": FaultClass(
        "processes and disks that fail, and lose no synced data",
        weight=1,
        kinds=_kinds(
            "kill",
            "power_loss",
            "restart",
            "pause",
            "rolling_restart",
            "disk_full",
            "slow_disk",
            "commit_error",
            "sync_error",
            "read_error",
            "scan_error",
        ),
    ),
    "bursts": FaultClass(
        "clients that begin many calls at once: nodes handle their writes together, while nodes and links fail",
        weight=1,
        kinds=_kinds(
            "kill", "power_loss", "restart", "pause", "disk_full", "cut", "one_way", "slow_link", "ring_change"
        ),
        shaped=_three_replicas,
        weathered=_slow,
        more=_hot_keys,
        bursts=0.7,
    ),
    "disks": FaultClass(
        "disks that lose data, among replicas that differ",
        weight=3,
        kinds=DATA_LOSSES | _kinds("restart", "ring_change"),
        disk_losses=("once", "once", "once", "often"),
        shaped=_three_replicas,
        weathered=_lossy,
        more=_replicas_that_differ,
    ),
    "partitions": FaultClass(
        "links inside a data center that are cut, slow or black holes, among many scans",
        weight=1,
        kinds=_kinds("cut", "one_way", "slow_link", "pause"),
        shaped=_few_partitions,
        weathered=_lossy,
        scans=(4, 8, 16),
    ),
    "fallbacks": FaultClass(
        "replicas that are down, and fallback replicas in their place",
        weight=2,
        kinds=_kinds("kill", "pause", "cut", "disk_full"),
        shaped=_few_replicas_of_many,
        more=_absent_replicas,
        sloppy=0.7,
    ),
    "collection": FaultClass(
        "tombstones that are collected, while hints stay and nodes are down",
        weight=2,
        kinds=_kinds("pause", "restart", "slow_link"),
        shaped=_one_datacenter,
        more=_hints_that_stay,
        collects=True,
    ),
    "failover": FaultClass(
        "data centers of which most nodes, or all, are down, so that clients and watches go to another one",
        weight=1,
        kinds=_kinds("kill", "pause", "cut", "bus_cut", "restart"),
        shaped=_several_datacenters,
        more=_datacenters_that_fail,
        is_watched=True,
    ),
    "collection elsewhere": FaultClass(
        "tombstones that are collected in several data centers, while streams deliver old messages again",
        weight=2,
        kinds=_kinds("stream_redeliver", "stream_ack_loss", "consumer_lost", "bus_cut", "restart", "pause"),
        disk_losses=("never", "never", "once"),
        shaped=_compared_datacenters,
        weathered=_reliable_bus,
        more=_forgetful_streams,
        collects=True,
    ),
    "placed": FaultClass(
        "a bucket that some data centers do not hold: they forward requests, among nodes and links that fail",
        weight=1,
        kinds=_kinds("kill", "restart", "pause", "bus_cut", "bus_down", "consumer_lost", "stream_wipe", "ring_change"),
        shaped=_some_hold_the_bucket,
        weathered=_reliable_bus,
        collects=True,
    ),
    "added": FaultClass(
        "a data center that is added to a running cluster, among nodes, streams and links that fail",
        weight=1,
        kinds=_kinds("kill", "power_loss", "restart", "pause", "bus_down", "bus_cut", "stream_wipe", "bucket_rewind"),
        shaped=_several_datacenters,
        more=_one_is_added,
    ),
    "ring": FaultClass(
        "nodes that join the ring, leave it, or get another weight, among nodes, links and NATS that fail",
        weight=2,
        kinds=_kinds("kill", "power_loss", "restart", "pause", "cut", "slow_link", "bus_down", "ring_change"),
        shaped=_spare_nodes,
        weathered=_reliable_bus,
        more=_weights,
    ),
    "streams": FaultClass(
        "streams that lose, repeat and refuse messages",
        weight=1,
        kinds=_kinds(
            "stream_wipe",
            "stream_lose_suffix",
            "stream_lose_middle",
            "stream_rewind",
            "stream_redeliver",
            "stream_refuse",
            "stream_ack_loss",
            "stream_junk",
            "consumer_lost",
        ),
        shaped=_several_datacenters,
    ),
    "nats": FaultClass(
        "NATS that is down, and a topology bucket that loses changes",
        weight=1,
        kinds=_kinds("bus_down", "bus_cut", "bucket_wipe", "bucket_rewind", "ring_change", "restart"),
        disk_losses=("never", "never", "once"),
    ),
    "clocks": FaultClass(
        "clocks that are wrong, drift and jump",
        weight=1,
        kinds=_kinds("clock_jump", "restart"),
        weathered=_wrong_clocks,
    ),
    "watchers": FaultClass(
        "watchers of nodes that restart, lose data and leave",
        weight=1,
        kinds=_kinds("kill", "restart", "rolling_restart", "cut", "ring_change"),
        disk_losses=("never", "once"),
        shaped=_at_least_three_nodes,
        is_watched=True,
    ),
    "conditions": FaultClass(
        "clients that compete with conditional writes, while proposers fail and replicas are lost or replaced",
        weight=2,
        kinds=_kinds("kill", "power_loss", "pause", "cut", "one_way", "slow_link", "ring_change"),
        disk_losses=("never", "never", "never", "once", "once", "often"),
        shaped=_contended,
        weathered=_reliable_bus,
        more=_interrupted_proposers,
        scans=(0,),
    ),
}
#: The name for all classes in turn, with runs at large among them.
EACH = "each"
_ROUND = (*[""] * AT_LARGE.weight, *(name for name, one in CLASSES.items() for _ in range(one.weight)))


def class_in_turn(seed: int) -> str:
    """Return the class of a seed when all classes take turns."""
    return _ROUND[seed % len(_ROUND)]
