"""`Plan`: all data of one simulated run, drawn from one seed.

A plan contains the shape of the cluster and its limits, the weather (permanent faults of messages, fsyncs and clocks),
the incidents (single faults, with their times and durations) and the calls of the clients. It can be printed, stored,
replayed and cut down (`shrink`). Each seed enables a random subset of the kinds of incidents, so that they occur in all
combinations, and draws small limits, so that rare paths are common.
"""

import json
from dataclasses import asdict, dataclass, fields, replace
from random import Random
from typing import Any

from crdtkv.checking.history import WRITES
from crdtkv.ids import DEFAULT_BUCKET
from crdtkv.sim.plan.big_uses import BIG, BIG_SHARE, draw_big_uses
from crdtkv.sim.plan.bucket_changes import CHANGING_BUCKET, GRACES_S, STEADY_BUCKET, grace_changes
from crdtkv.sim.plan.fault_classes import AT_LARGE, CLASSES, FaultClass
from crdtkv.sim.plan.guards import with_guards
from crdtkv.sim.plan.incidents import (
    AGAIN,
    BUCKET_CHANGED,
    CLOCK_WRONG,
    DATA_LOSSES,
    DATACENTER_ADDED,
    DATACENTER_LOST,
    DATACENTER_REMOVED,
    DATACENTER_ROLLED_BACK,
    HOT_KEYS,
    KINDS,
    NODE_LOST,
    RARE,
    REWEIGHED,
    RING_ABORTED,
    UPGRADED,
    Incident,
    draw_incidents,
)
from crdtkv.sim.plan.more_types import (
    NOT_DELETED,
    with_churn,
    with_expiries,
    with_key_expiries,
    with_sets,
    with_touches,
    with_types,
)
from crdtkv.sim.plan.shape import COMPARES_S, GC_GRACE_S, NO_COMPARISONS_S, Shape, Weather
from crdtkv.sim.plan.switches import draw_switches
from crdtkv.sim.plan.uses import draw_uses
from crdtkv.sim.plan.workload import GEO_LEVELS, NO_KEY, Call, draw_calls, draw_moves, draw_scans

DATACENTERS = ("eu", "us", "ap")
#: Sizes of a shape that saved plans may have; one that is not 0 cannot be replayed.
_RETIRED = ("contenders", "bucket_users")


@dataclass(frozen=True, slots=True)
class Plan:
    """One run: the faults last `seconds`, then everything heals."""

    seed: int
    seconds: float
    shape: Shape
    weather: Weather
    incidents: tuple[Incident, ...]
    calls: tuple[Call, ...]
    #: The class of `fault_classes` that it was drawn from, "" for none (at large).
    fault_class: str = ""
    #: In a mixed run: the switches that are on, and the calls on the shared bucket.
    switches: tuple[str, ...] = ()
    uses: tuple[Call, ...] = ()

    @property
    def bucket(self) -> str:
        """The name of the bucket that the users share."""
        return CHANGING_BUCKET if any(one.kind == BUCKET_CHANGED for one in self.incidents) else STEADY_BUCKET

    @property
    def is_calm(self) -> bool:
        """Whether nothing fails; operators may change rings and buckets."""
        planned = (BUCKET_CHANGED, HOT_KEYS, REWEIGHED, RING_ABORTED, "ring_change")
        is_roomy = not self.shape.buffer_bytes
        return is_roomy and self.weather == Weather() and all(one.kind in planned for one in self.incidents)

    @property
    def loses_data(self) -> bool:
        """Whether a disk loses synced data."""
        return self.lost_disks > 0

    @property
    def lost_disks(self) -> int:
        """How often a disk loses synced data; a data center counts as two, because it takes a majority."""
        single, whole = DATA_LOSSES | {NODE_LOST}, (DATACENTER_LOST, DATACENTER_ROLLED_BACK)
        return sum((one.kind in single) + 2 * (one.kind in whole) for one in self.incidents)

    @property
    def is_rolled_back(self) -> bool:
        """Whether a whole data center goes back to snapshots."""
        return any(one.kind == DATACENTER_ROLLED_BACK for one in self.incidents)

    @property
    def awaits_restore(self) -> bool:
        """Whether the configuration has `await_restore` once the cluster runs."""
        return "archive" in self.switches and len(self.datacenters) > 1

    @property
    def holders(self) -> tuple[str, ...]:
        """The data centers that hold the keys."""
        return self.datacenters[: self.shape.holders or None]

    @property
    def newcomer(self) -> str:
        """The data center that does not belong to the cluster before it is added; "" if there is none."""
        return next((incident.target for incident in self.incidents if incident.kind == DATACENTER_ADDED), "")

    @property
    def newcomer_was_removed(self) -> bool:
        """Whether the others have removed that data center before the run; it returns with empty disks."""
        return any((one.kind, one.other) == (DATACENTER_ADDED, AGAIN) for one in self.incidents)

    @property
    def is_upgraded(self) -> bool:
        """Whether the cluster begins at the previous cluster version."""
        return any(one.kind == UPGRADED for one in self.incidents)

    @property
    def ends_equal(self) -> bool:
        """Whether all data centers are equal in the end: exchanges find also what no mark tells of."""
        return not self.loses_data or self.shape.compare_interval_s == COMPARES_S

    @property
    def collects(self) -> bool:
        """Whether tombstones are collected within this run."""
        return self.shape.gc_grace_s < GC_GRACE_S

    @property
    def has_good_clocks(self) -> bool:
        """Whether all clocks stay within the drift that timestamps may have."""
        return self.weather.clock_offset_s <= 5 and not self.has_jumping_clocks

    @property
    def has_jumping_clocks(self) -> bool:
        """Whether a clock is set."""
        return any(incident.kind in ("clock_jump", CLOCK_WRONG) for incident in self.incidents)

    @property
    def keys(self) -> list[tuple[str, str]]:
        """The types and names of all keys of the calls, sorted."""
        return self.keys_in(DEFAULT_BUCKET)

    def keys_in(self, bucket: str) -> list[tuple[str, str]]:
        """Return the types and names of the keys of the calls, or of the uses, sorted."""
        calls = self.calls if bucket == DEFAULT_BUCKET else self.uses
        return sorted({(call.type, call.key) for call in calls if call.kind not in NO_KEY})

    @property
    def datacenters(self) -> tuple[str, ...]:
        """The data centers' names."""
        return DATACENTERS[: self.shape.datacenters]

    def __str__(self) -> str:
        """Return the plan in one line, without what has its default."""
        kinds = dict.fromkeys((*KINDS, *RARE), 0)
        for incident in self.incidents:
            kinds[incident.kind] += 1
        parts = [f"{_changed(self.shape, Shape())} {_changed(self.weather, Weather())}".strip()]
        parts += [f"{count} {kind}" for kind, count in kinds.items() if count]
        parts += [f"{len(self.uses)} uses; on: {' + '.join(self.switches)}"] if self.uses else []
        return f"{len(self.calls)} calls in {self.seconds:g} s: " + ", ".join(part for part in parts if part)

    @classmethod
    def draw(cls, seed: int, fault_class: str = "") -> "Plan":
        """Draw a plan, at large or of a class."""
        random = Random(f"plan {seed}")
        # It has its own generator, so that all other draws of a seed stay the same.
        read_share = Random(f"read share {seed}").choice((0.0, 0.1, 1.0))
        compare_interval_s = Random(f"compare {seed}").choice((COMPARES_S, NO_COMPARISONS_S))
        shape = replace(_draw_shape(random), read_share=read_share, compare_interval_s=compare_interval_s)
        # A run has few keys, so its Merkle trees grow only if a segment holds a small fraction of one.
        shape = replace(shape, segment_entries=Random(f"segments {seed}").choice((16.0, 16.0, 2**-10, 2**-15)))
        shape = replace(shape, query_share=0.4, restore_share=Random(f"restores {seed}").choice((0.0, 0.1, 0.4)))
        seconds = random.choice((2.0, 4.0, 8.0))
        focus, of_class = CLASSES.get(fault_class), Random(f"{fault_class} {seed}")
        on = draw_switches(of_class, focus.odds) if focus is not None and focus.odds else ()
        if focus is not None:
            focus = focus.with_switches(on) if focus.odds else focus
            shape, seconds = focus.shaped(of_class, shape), seconds * focus.stretch
        names = DATACENTERS[: shape.datacenters]
        weather = _draw_weather(random)
        incidents = draw_incidents(random, names, shape.nodes, seconds)
        calls = _draw_calls(random, names, shape, seconds)
        if focus is not None:
            weather = focus.weathered(of_class, weather)
            incidents = focus.incidents(of_class, shape, names, seconds)
            calls = [replace(call, level=focus.level(of_class, call.level)) for call in calls]
        plan = cls(seed, seconds, shape, weather, tuple(incidents), tuple(calls), fault_class, on)
        plan = _with_bursts(_with_own_workload(_with_geo_levels(_with_watchers(_with_more_types(plan)))))
        plan = replace(plan, calls=with_guards(Random(f"guards {seed}"), plan.calls))
        has_usual_calls = not shape.users and _focus(plan).workload is None
        may_collect = (shape.datacenters == 1 and has_usual_calls) or _focus(plan).collects
        plan = _with_procedures_in_order(_with_grace(_collecting(plan)) if may_collect else plan)
        return _with_stock(_with_scans_and_moves(_with_big_collection(_with_uses(plan))))

    def to_json(self) -> str:
        """Return the whole plan, to be stored and replayed."""
        return json.dumps(asdict(self), indent=1)

    @classmethod
    def from_json(cls, text: str) -> "Plan":
        """Parse the result of `to_json`.

        Raises:
            ValueError: the text is no plan.
        """
        document: dict[str, Any] = json.loads(text)
        try:
            return cls(
                document["seed"],
                document["seconds"],
                Shape(**{name: size for name, size in dict(document["shape"]).items() if size or name not in _RETIRED}),
                Weather(**document["weather"]),
                tuple(Incident(**incident) for incident in document["incidents"]),
                tuple(Call.from_document(call) for call in document["calls"]),
                document.get("fault_class", ""),
                tuple(document.get("switches", ())),
                tuple(Call.from_document(use) for use in document.get("uses", ())),
            )
        except (KeyError, TypeError) as error:
            raise ValueError(f"not a plan: {error!r}") from None

    def without_faults(self) -> "Plan":
        """Return the same calls without any fault."""
        return replace(self, weather=Weather(), incidents=())


def _draw_calls(random: Random, datacenters: tuple[str, ...], shape: Shape, seconds: float) -> list[Call]:
    return draw_calls(random, datacenters, shape.clients, shape.replicas, seconds, random.randint(30, 110))


def _draw_shape(random: Random) -> Shape:
    nodes = random.choice((3, 3, 3, 3, 4, 5, 7, 1, 2))
    return Shape(
        datacenters=random.choice((1, 2, 2, 2, 3)),
        nodes=nodes,
        replication_factor=random.choice((3, 3, 3, 1, 2, 5)),
        partitions=random.choice((1, 8, 64)),
        clients=random.randint(1, 4),
        calls_in_flight_max=random.choice((20_000, 20_000, 8, 3)),
        batch_max=random.choice((512, 3, 1)),
        outbox_max=random.choice((1_000_000, 1_000_000, 4, 2)),
        entry_cache_mib=random.choice((32, 32, 0)),
        gossip_interval_s=random.choice((0.5, 2.0, 2.0)),
        hints_max=random.choice((100_000, 100_000, 2)),
    )


def _draw_weather(random: Random) -> Weather:
    def maybe(high: float) -> float:
        return round(random.uniform(0, high), 4) if random.random() < 0.5 else 0.0

    return Weather(
        delay_max_s=random.choice((0.001, 0.01, 0.1)),
        loss=maybe(0.1),
        duplication=maybe(0.1),
        reordering=maybe(0.3),
        fsync_max_s=random.choice((0.001, 0.02, 0.2)),
        bus_loss=maybe(0.2),
        # An hour and a few seconds off, 1970, 2100; the sign is drawn per node.
        clock_offset_s=random.choice((0, 0, 0, 5, 3600, 1.7e9, 2.4e9)),
        clock_drift=maybe(0.05),
    )


def _collecting(plan: Plan) -> Plan:
    """Let nodes collect tombstones, in most runs of one data center, and in a class of several.

    The grace is barely longer than requests and messages last. Clients pause in the middle, long enough for a
    collection, and continue with the same keys. Several data centers need longer: three fences and a wait.
    """
    random = Random(f"collection {plan.seed}")
    # Short runs show more of what disks do that lose data.
    if random.random() < (0.8 if plan.loses_data else 0.3) and not _focus(plan).collects:
        return plan
    is_alone = plan.shape.datacenters == 1
    middle_s, pause_s = plan.seconds / 2, random.uniform(18, 30) if is_alone else random.uniform(38, 48)
    if plan.is_rolled_back:
        pause_s += 20  # so that the collection is over by the rollback

    def later(at_s: float) -> float:
        return at_s if at_s < middle_s else round(at_s + pause_s, 4)

    last = {(call.type, call.key): call for call in plan.calls if call.kind in WRITES and call.at_s < middle_s}
    deletes = [
        call
        for call in last.values()
        if call.level != "LINEARIZABLE" and call.type not in NOT_DELETED and random.random() < 0.8
    ]
    incidents = [
        replace(i, at_s=round(random.uniform(0, pause_s), 4) if random.random() < 0.2 else later(i.at_s))
        for i in plan.incidents
    ]
    if _focus(plan).collects:
        incidents = [replace(i, for_s=pause_s) if i.for_s >= middle_s else i for i in incidents]
    if random.random() < 0.3:
        # One node is down all the time, and returns with entries that were deleted meanwhile.
        datacenter = plan.datacenters[0] if is_alone else random.choice(plan.datacenters)
        absent = f"{datacenter}-{random.randint(1, plan.shape.nodes)}"
        incidents.append(Incident(round(random.uniform(0, middle_s), 4), "kill", absent, "", round(pause_s, 4)))
    return replace(
        plan,
        seconds=round(plan.seconds + pause_s, 4),
        # Entries of another data center wait five seconds for a majority.
        shape=replace(plan.shape, gc_grace_s=round(random.uniform(6.0, 8.0) + (0 if is_alone else 2.5), 2)),
        # A slow link multiplies this by up to 31, reordering by up to 10: at most 3 seconds.
        weather=replace(plan.weather, delay_max_s=min(plan.weather.delay_max_s, 0.01)),
        incidents=tuple(sorted(incidents, key=lambda incident: incident.at_s)),
        calls=tuple(
            replace(call, at_s=later(call.at_s), kind="delete", argument=None, ttl_ms=0, guard="")
            if call in deletes
            else replace(call, at_s=later(call.at_s))
            for call in plan.calls
        ),
    )


def _with_grace(plan: Plan) -> Plan:
    """Give the shared bucket a grace period of its own, and alter it."""
    if not plan.shape.users:
        return plan
    random, members = Random(f"grace {plan.seed}"), tuple(one for one in plan.datacenters if one != plan.newcomer)
    incidents = [*plan.incidents, *grace_changes(random, plan.shape, members, plan.seconds)]
    shape = replace(plan.shape, bucket_grace_s=random.choice(GRACES_S))
    return replace(plan, shape=shape, incidents=tuple(sorted(incidents, key=lambda incident: incident.at_s)))


def _with_procedures_in_order(plan: Plan) -> Plan:
    """Let an upgrade precede the addition of a data center, and that a removal, as the commands require."""
    ordered = [
        one for kind in (UPGRADED, DATACENTER_ADDED, DATACENTER_REMOVED) for one in plan.incidents if one.kind == kind
    ]
    times = sorted(one.at_s for one in ordered)
    moved = [replace(one, at_s=at_s) for one, at_s in zip(ordered, times, strict=True)]
    incidents = [*(one for one in plan.incidents if one not in ordered), *moved]
    return replace(plan, incidents=tuple(sorted(incidents, key=lambda incident: incident.at_s)))


def _with_more_types(plan: Plan) -> Plan:
    """Replace some calls by calls on sets and on all other types, and give some writes a time to live."""
    random = Random(f"sets {plan.seed}")
    calls, shape = with_sets(random, plan.calls), plan.shape
    if calls is not plan.calls:
        shape = replace(shape, whole_entry_bytes=random.choice((0, 0, 1024)))
    random = Random(f"types {plan.seed}")
    calls = with_types(random, calls)
    if shape is plan.shape:
        shape = replace(shape, whole_entry_bytes=random.choice((0, 1024)))
    calls = with_touches(Random(f"touches {plan.seed}"), with_expiries(random, calls))
    churning = with_churn(Random(f"churn {plan.seed}"), calls)
    if churning is not calls:  # only large entries are pruned, and removals wait for comparisons
        shape = replace(shape, whole_entry_bytes=0, compare_interval_s=COMPARES_S)
    calls = with_key_expiries(Random(f"key expiries {plan.seed}"), churning)
    return replace(plan, shape=shape, calls=calls)


def _with_geo_levels(plan: Plan) -> Plan:
    """Give some calls of several data centers a level at which these count, too."""
    random = Random(f"geo levels {plan.seed}")
    share = random.choice((0.0, 0.1, 0.5))
    if plan.shape.datacenters == 1 or not share:
        return plan
    calls = [
        replace(call, level=random.choice(GEO_LEVELS))
        if call.kind not in NO_KEY and call.level != "LINEARIZABLE" and random.random() < share
        else call
        for call in plan.calls
    ]
    return replace(plan, calls=tuple(calls))


def _with_own_workload(plan: Plan) -> Plan:
    """Replace the calls, if the class has its own."""
    workload = _focus(plan).workload
    if workload is None:
        return plan
    calls = workload(Random(f"workload {plan.seed}"), plan.shape, plan.datacenters, plan.seconds - 0.2)
    return replace(plan, calls=tuple(sorted(calls, key=lambda call: call.at_s)))


def _with_bursts(plan: Plan) -> Plan:
    """Let clients begin several calls at once, as a busy program does."""
    random, share = Random(f"bursts {plan.seed}"), _focus(plan).bursts
    calls = [*plan.calls]
    first = 0
    while share and first < len(calls):
        size = random.randint(2, 12) if random.random() < share else 1
        one = calls[first]
        for number in range(first + 1, min(first + size, len(calls))):
            if "LINEARIZABLE" not in (one.level, calls[number].level):
                calls[number] = replace(
                    calls[number], at_s=one.at_s, client=one.client, datacenter=one.datacenter, level=one.level
                )
        first += size
    return replace(plan, calls=tuple(sorted(calls, key=lambda call: call.at_s)))


def _with_watchers(plan: Plan) -> Plan:
    """Add a watcher, more often in runs with learners, which are nodes whose disk has lost data."""
    random = Random(f"watchers {plan.seed}")
    if plan.shape.users:
        watchers = ("watch" in plan.switches) * (1 + ("collection" in plan.switches))
        return replace(plan, shape=replace(plan.shape, watchers=watchers, watch_log_max=random.choice((50_000, 8))))
    if random.random() >= (0.6 if plan.loses_data else 0.3) and not _focus(plan).is_watched:
        return plan
    return replace(plan, shape=replace(plan.shape, watchers=1, watch_log_max=random.choice((50_000, 50_000, 8, 2))))


def _focus(plan: Plan) -> FaultClass:
    focus = CLASSES.get(plan.fault_class, AT_LARGE)
    return focus.with_switches(plan.switches) if focus.odds else focus


def _with_uses(plan: Plan) -> Plan:
    """In a mixed run, replace most calls by uses of the shared bucket."""
    if not plan.shape.users:
        return plan
    random = Random(f"uses {plan.seed}")
    uses = draw_uses(plan.switches, random, plan.shape, plan.datacenters, plan.calls, plan.incidents)
    return replace(plan, calls=plan.calls[::6], uses=uses)


def _with_big_collection(plan: Plan) -> Plan:
    """Add uses of a collection that spans keys to some mixed runs."""
    random = Random(f"big {plan.seed}")
    if plan.fault_class != "mixed" or random.random() >= BIG_SHARE:
        return plan
    uses = sorted((*plan.uses, *draw_big_uses(random, plan.uses)), key=lambda use: use.at_s)
    return replace(plan, switches=(*plan.switches, BIG), uses=tuple(uses))


def _with_scans_and_moves(plan: Plan) -> Plan:
    """Add scans, and moves of sessions between clients; they have generators of their own."""
    types = sorted({type_tag for type_tag, _ in plan.keys})
    if not types:
        return plan
    random = Random(f"scans {plan.seed}")
    scans = random.choice(_focus(plan).scans)
    more = [
        *draw_scans(random, plan.datacenters, plan.shape.clients, types, plan.seconds, scans),
        *draw_moves(Random(f"moves {plan.seed}"), plan.datacenters, plan.shape.clients, plan.seconds),
    ]
    return replace(plan, calls=tuple(sorted((*plan.calls, *more), key=lambda call: call.at_s)))


def _with_stock(plan: Plan) -> Plan:
    """Let a data center that is rolled back write a bounded counter before its snapshots, after them, and once back."""
    if not plan.is_rolled_back:
        return plan
    random, calls = Random(f"stock {plan.seed}"), [*plan.calls]
    for one in plan.incidents:
        if one.kind == DATACENTER_ROLLED_BACK:
            back_s = one.at_s + one.for_s
            for first_s, last_s in 3 * [(0, one.at_s), (one.at_s, back_s), (back_s, min(back_s + 6, plan.seconds))]:
                at_s, kind = round(random.uniform(first_s, last_s), 4), random.choice(("increment", "decrement"))
                amount = random.randint(1, 6 if kind == "increment" else 3)
                calls.append(Call(at_s, 0, one.target, kind, "bcounter", "stock", amount, "LOCAL_QUORUM", False))
    return replace(plan, calls=tuple(sorted(calls, key=lambda call: call.at_s)))


def _changed(mine: Any, default: Any) -> str:
    return " ".join(
        f"{field.name}={getattr(mine, field.name)}"
        for field in fields(mine)
        if getattr(mine, field.name) != getattr(default, field.name)
    )
