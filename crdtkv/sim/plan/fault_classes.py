"""`FaultClass`: runs in which most faults are of one kind.

A plan that is drawn at large has a few faults of every kind, so it rarely combines several rare events: a learner among
replicas that differ, a hint that is older than a tombstone's grace. A class draws the shape, the weather and the
incidents that show its kind of mistakes; most draw the calls of the clients as any run does. The weight of a class is
its number of runs in a round of all classes (`EACH`), by what it finds.

A class with `odds` is mixed: each seed draws switches, and those decide the rest (`swarm`, `uses`).

A run of a class is named by its class and its seed.
"""

from collections.abc import Callable, Collection, Iterable
from dataclasses import dataclass, replace
from functools import partial
from random import Random

from crdtkv.sim.plan import narrow_workloads, settings, storylines, swarm, switches
from crdtkv.sim.plan.incidents import (
    DATA_LOSSES,
    KINDS,
    Incident,
    draw_focused,
)
from crdtkv.sim.plan.shape import Shape, Weather
from crdtkv.sim.plan.workload import Call

_Shaping = Callable[[Random, Shape], Shape]
_Weathering = Callable[[Random, Weather], Weather]
_Adding = Callable[[Random, Shape, tuple[str, ...], float], Iterable[Incident]]
_Calling = Callable[[Random, Shape, tuple[str, ...], float], Iterable[Call]]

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
    #: How many times as long as others its runs are.
    stretch: float = 1.0
    odds: switches.Odds | None = None
    #: Draws calls in place of the usual ones.
    workload: _Calling | None = None

    def with_switches(self, on: Collection[str]) -> "FaultClass":
        """Return the draws of one run of a mixed class."""
        return replace(
            self,
            shaped=lambda random, shape: self.shaped(random, swarm.shaped(on, random, shape)),
            weathered=partial(swarm.weathered, on),
            more=lambda *where: [*swarm.incidents(on, *where), *self.more(*where)],
            collects="collection" in on,
        )

    def incidents(self, random: Random, shape: Shape, datacenters: tuple[str, ...], seconds: float) -> list[Incident]:
        """Draw the incidents."""
        disk_losses = random.choice(self.disk_losses)
        drawn = [] if self.odds else draw_focused(random, datacenters, shape.nodes, seconds, self.kinds, disk_losses)
        drawn += self.more(random, shape, datacenters, seconds)
        return sorted(drawn, key=lambda incident: incident.at_s)

    def level(self, random: Random, level: str) -> str:
        """Return the level of a call, which was drawn at `level` before."""
        if level == "LINEARIZABLE" or random.random() >= self.sloppy:
            return level
        return random.choice(_SLOPPY_LEVELS)


def _mixed(about: str, weight: int, odds: switches.Odds, shaped: _Shaping = lambda _, shape: shape) -> FaultClass:
    return FaultClass(about, weight, frozenset(), ("never", "once"), shaped, scans=(0, 1), stretch=1.5, odds=odds)


#: The class of a plan without a class.
AT_LARGE = FaultClass("a little of everything", weight=3, kinds=frozenset())
#: The class whose watches are also checked before its faults heal.
MINORITY = "minority"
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
        shaped=settings.three_replicas,
        weathered=settings.slow,
        more=storylines.hot_keys,
        bursts=0.7,
    ),
    "disks": FaultClass(
        "disks that lose data, among replicas that differ",
        weight=3,
        kinds=DATA_LOSSES | _kinds("restart", "ring_change"),
        disk_losses=("once", "once", "once", "often"),
        shaped=settings.three_replicas,
        weathered=settings.lossy,
        more=storylines.replicas_that_differ,
    ),
    "partitions": FaultClass(
        "links inside a data center that are cut, slow or black holes, among many scans",
        weight=1,
        kinds=_kinds("cut", "one_way", "slow_link", "pause"),
        shaped=settings.few_partitions,
        weathered=settings.lossy,
        scans=(4, 8, 16),
    ),
    "fallbacks": FaultClass(
        "replicas that are down, and fallback replicas in their place",
        weight=2,
        kinds=_kinds("kill", "pause", "cut", "disk_full"),
        shaped=settings.few_replicas_of_many,
        more=storylines.absent_replicas,
        sloppy=0.7,
    ),
    "collection": FaultClass(
        "tombstones that are collected, while hints stay and nodes are down",
        weight=2,
        kinds=_kinds("pause", "restart", "slow_link"),
        shaped=settings.one_datacenter,
        more=storylines.hints_that_stay,
        collects=True,
    ),
    "failover": FaultClass(
        "data centers of which most nodes, or all, are down, so that clients and watches go to another one",
        weight=1,
        kinds=_kinds("kill", "pause", "cut", "bus_cut", "restart"),
        shaped=settings.several_datacenters,
        more=storylines.datacenters_that_fail,
        is_watched=True,
    ),
    "collection elsewhere": FaultClass(
        "tombstones that are collected in several data centers, while streams deliver old messages again",
        weight=2,
        kinds=_kinds("stream_redeliver", "stream_ack_loss", "consumer_lost", "bus_cut", "restart", "pause"),
        disk_losses=("never", "never", "once"),
        shaped=settings.compared_datacenters,
        weathered=settings.reliable_bus,
        more=storylines.forgetful_streams,
        collects=True,
    ),
    "placed": FaultClass(
        "a bucket that some data centers do not hold: they forward requests, among nodes and links that fail",
        weight=1,
        kinds=_kinds("kill", "restart", "pause", "bus_cut", "bus_down", "consumer_lost", "stream_wipe", "ring_change"),
        shaped=settings.some_hold_the_bucket,
        weathered=settings.reliable_bus,
        collects=True,
    ),
    "added": FaultClass(
        "a data center that is added to a running cluster, among nodes, streams and links that fail",
        weight=1,
        kinds=_kinds("kill", "power_loss", "restart", "pause", "bus_down", "bus_cut", "stream_wipe", "bucket_rewind"),
        shaped=settings.several_datacenters,
        more=storylines.addition_is_set_back,
    ),
    "ring": FaultClass(
        "nodes that join the ring, leave it, or get another weight, among nodes, links and NATS that fail",
        weight=2,
        kinds=_kinds("kill", "power_loss", "restart", "pause", "cut", "slow_link", "bus_down", "ring_change"),
        shaped=settings.spare_nodes,
        weathered=settings.reliable_bus,
        more=storylines.weights,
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
        shaped=settings.several_datacenters,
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
        weathered=settings.wrong_clocks,
    ),
    "watchers": FaultClass(
        "watchers of nodes that restart, lose data and leave",
        weight=1,
        kinds=_kinds("kill", "restart", "rolling_restart", "cut", "ring_change"),
        disk_losses=("never", "once"),
        shaped=settings.at_least_three_nodes,
        is_watched=True,
    ),
    "conditions": _mixed("mixed: competing conditional writes", 1, switches.CONDITIONS, settings.contended),
    "buckets": _mixed("mixed: a bucket that is moved, dropped and created again", 1, switches.BUCKETS),
    "memory": FaultClass(
        "buffers and queues that are full, among bursts of calls, slow disks and replicas that lag",
        weight=1,
        kinds=_kinds("kill", "pause", "slow_disk", "slow_link", "cut", "bus_cut", "ring_change"),
        shaped=settings.tiny_buffers,
        is_watched=True,
        bursts=0.5,
    ),
    "mixed": _mixed("a random subset of all operations and all faults, on the same few keys", 14, switches.MIXED),
    "stalls": FaultClass(
        "busy keys, whose coordinators stall in turn",
        weight=1,
        kinds=frozenset(),
        shaped=settings.three_nodes,
        weathered=settings.brisk,
        more=storylines.stalls,
        bursts=0.2,
        workload=narrow_workloads.busy_keys,
    ),
    "duels": replace(
        _mixed("mixed: conditional writes, whose proposers stall in turn", 1, switches.DUELS, settings.three_nodes),
        more=storylines.stalls,
        stretch=1.0,
    ),
    "islands": FaultClass(
        "two data centers that are cut off from each other, among renewals, restores and sessions that move",
        weight=1,
        kinds=frozenset(),
        shaped=settings.two_datacenters,
        weathered=settings.brisk,
        more=storylines.islands,
        stretch=1.5,
        workload=narrow_workloads.visited_keys,
    ),
    "handovers": FaultClass(
        "keys that are written once, and that some replicas lack when the ring changes",
        weight=1,
        kinds=frozenset(),
        shaped=settings.spare_nodes,
        weathered=settings.brisk,
        more=storylines.weights_among_slow_links,
        workload=narrow_workloads.keys_written_once,
    ),
    "hints": FaultClass(
        "tombstones that are due, while a fallback replica cannot deliver its hints",
        weight=1,
        kinds=frozenset(),
        shaped=settings.four_nodes,
        weathered=settings.brisk,
        more=storylines.stranded_hints,
        sloppy=0.7,
        collects=True,
    ),
    MINORITY: FaultClass(
        "one node that misses writes for good, while watches must go on",
        weight=1,
        kinds=frozenset(),
        shaped=settings.small_ring,
        weathered=settings.brisk,
        more=storylines.lasting_fault,
        is_watched=True,
        workload=narrow_workloads.keys_written_once,
    ),
    "departures": _mixed("mixed: a node that leaves, is lost or replaced", 2, switches.DEPARTURES, settings.four_nodes),
    "rollbacks": _mixed("mixed: a data center that goes back to before a collection", 1, switches.ROLLBACKS),
}
#: The name for all classes in turn, with runs at large among them.
EACH = "each"
_ROUND = (*[""] * AT_LARGE.weight, *(name for name, one in CLASSES.items() for _ in range(one.weight)))


def class_in_turn(seed: int) -> str:
    """Return the class of a seed when all classes take turns."""
    return _ROUND[seed % len(_ROUND)]
