"""What the users of the shared bucket do in a mixed run, by its switches.

All operations meet on a few keys:

- `GROWING`, of several types, only gains unique members, so every loss shows (`actors.growers`).
- `VALUE`, a register and an lww, takes conditional and plain writes, and changes of its expiry (`actors.contenders`).
- `LOCK` is a register that only locks write.
- Where tombstones are collected, a few more keys are written, deleted or left to expire, and written again.
- The keys of the plan's calls get those calls once more.

User number `n` lives in data center `n` modulo their number.
"""

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import replace
from random import Random

from crdtkv.sim.plan.big_uses import BIG
from crdtkv.sim.plan.bucket_changes import sets_default_ttl
from crdtkv.sim.plan.incidents import BUCKET_CHANGED, DATACENTER_LOST, REWEIGHED, Incident
from crdtkv.sim.plan.shape import Shape
from crdtkv.sim.plan.workload import LEVELS, NO_KEY, Call

GROWING, VALUE, LOCK = "growing", "value", "lock"
#: A time to live that outlasts every run, but not every error of a clock.
LONG_MS = 3_000_000
#: Each member of a counter is one bit.
_BITS = 60
_AROUND_A_CHANGE = 8
#: The keys that leave tombstones begin with this name; by type, the write that they take.
_BRIEF = "brief"
_BRIEF_WRITES = {"register": "put", "lww": "put", "set": "add", "rwset": "add"}
_LIVES_WRITES = {**_BRIEF_WRITES, "counter": "increment"}
_SWITCHES = {
    "grow": "growing",
    "claim": "conditional",
    "modify": "modify",
    "lock": "locks",
    "set_expiry": "expiry",
    "scan": "scans",
    "touch": "touch",
}


def draw_uses(
    on: Collection[str],
    random: Random,
    shape: Shape,
    datacenters: tuple[str, ...],
    calls: Sequence[Call],
    incidents: Sequence[Incident],
) -> tuple[Call, ...]:
    """Draw uses at the times of the calls, and most often around a change."""
    draws = _Draws(on, random, shape, datacenters)
    times = [call.at_s for call in calls]
    changes = [one.at_s for one in incidents if one.kind in (BUCKET_CHANGED, DATACENTER_LOST, REWEIGHED, "ring_change")]
    for at_s in changes:
        times += [at_s + random.choice((0.2, 3.0)) * random.uniform(-0.3, 1) for _ in range(_AROUND_A_CHANGE)]
    last_s = max(call.at_s for call in calls)
    times = random.sample(times, min(len(times), 70))
    # For some milliseconds after a change, nodes have different epochs.
    times += [at_s + random.uniform(0, 0.015) for at_s in changes for _ in range(2)]
    uses = [use for at_s in sorted(times) for use in draws.at(min(max(0.0, at_s), last_s))]
    if "touch" in on and not sets_default_ttl(incidents):
        uses += [draws.touch_after(use) for use in uses if (use.type, use.key) == ("lww", VALUE)]
    if "types" in on:
        uses += [draws.repeated(call) for call in calls if call.kind not in NO_KEY and random.random() < 0.5]
    if "watch" in on:
        uses += [draws.once(at_s) for at_s in random.sample(times, 4)]
    if "collection" in on:
        # A change finds tombstones of every age, and more follow it.
        starts = [0.3, 0.6, *(random.uniform(0, last_s) for _ in range(3))]
        starts += [at_s + random.uniform(-1, 4) for at_s in random.sample(changes, min(len(changes), 3))]
        uses += [use for number, at_s in enumerate(starts) for use in draws.brief(number, at_s, last_s)]
    if "cancels" in on:
        uses = [replace(use, cancel_s=_patience_s(random)) if random.random() < 0.15 else use for use in uses]
    uses += draws.bursts_of_adds(uses)
    if "collection" in on and "expiry" in on:
        uses += [use for number in range(3) for use in draws.two_lives(number, last_s)]
    return tuple(sorted(uses, key=lambda use: use.at_s))


def switches_used_by(use: Call) -> set[str]:
    """Return the switches of the operations that a use is an instance of."""
    is_plain = use.key == VALUE and use.kind in ("put", "delete")
    found = {
        "types": use.key not in (GROWING, VALUE, LOCK, "") and not use.key.startswith((_BRIEF, BIG)),
        "plain": is_plain and use.level != "LINEARIZABLE",
        "linearizable": is_plain and use.level == "LINEARIZABLE",
        "guards": bool(use.guard),
        "ttl": bool(use.ttl_ms) and use.kind not in ("lock", "set_expiry"),
    }
    return {name for name, is_used in found.items() if is_used} | (
        {_SWITCHES[use.kind]} if use.kind in _SWITCHES else set()
    )


def _patience_s(random: Random) -> float:
    return round(0.0001 + random.choice((0.005, 0.05, 1.0)) * random.random(), 4)


class _Draws:
    """The choices of one run."""

    def __init__(self, on: Collection[str], random: Random, shape: Shape, datacenters: tuple[str, ...]) -> None:
        self._on = on
        self._random = random
        self._datacenters = datacenters
        self._users = range(shape.users)
        self._at_home = self._users[:: len(datacenters)]
        # Writes in several data centers have no common order unless one of them decides.
        is_global = shape.is_bucket_decided or random.random() < (0.8 if {"decider", "move"} & {*on} else 0.2)
        self._contenders = self._users if is_global else self._at_home
        self._growing = random.sample(("set", "set", "board", "map", "counter"), 2)
        self._values = ("register", "register", "lww") if "touch" in on or random.random() < 0.4 else ("register",)
        self._counter_ttl_ms = self._ttl_ms(LONG_MS, LONG_MS)
        self._number = 0
        self._at_s = 0.0
        stories: dict[str, Callable[[], Iterator[Call]]] = {
            "growing": self._grow,
            "plain": self._write,
            "linearizable": self._write_in_order,
            "guards": self._write_guarded,
            "conditional": self._contend,
            "modify": self._modify,
            "locks": self._lock,
            "expiry": self._expire,
            "scans": self._scan,
        }
        weights = {"growing": 3, "conditional": 2}
        self._stories = [one for name, one in stories.items() if name in on for _ in range(weights.get(name, 1))]

    def at(self, at_s: float) -> list[Call]:
        """Draw a few uses that begin at about the same time."""
        self._at_s = at_s
        return [*self._random.choice(self._stories or [self._grow])()]

    def repeated(self, call: Call) -> Call:
        """Return a call of the plan as one of some user."""
        user = self._random.choice(self._users)
        return replace(call, client=user, datacenter=self._home_of(user), others=(), with_context=False)

    def once(self, at_s: float) -> Call:
        """Return the only write of a key, which no later one can set right at a watcher."""
        self._at_s = max(0.0, at_s / 2)
        return replace(self._use(self._random.choice(self._users), "put", "register", f"once {at_s:.2f}"), argument="v")

    def brief(self, number: int, at_s: float, last_s: float) -> Iterator[Call]:
        """Yield a write whose key is soon deleted or expires, and perhaps one that meets its collection."""
        random = self._random
        (type_tag, kind), key = random.choice([*_BRIEF_WRITES.items()]), f"{_BRIEF} {number}"
        user, ttl_ms = random.choice(self._users), self._ttl_ms(400)
        self._at_s = max(0.0, min(at_s, last_s - 1))
        yield replace(self._use(user, kind, type_tag, key, random.choice(LEVELS)), argument="first", ttl_ms=ttl_ms)
        if not ttl_ms:
            self._at_s += random.uniform(0.05, 0.9)
            yield self._use(user, "delete", type_tag, key, random.choice(LEVELS))
        if random.random() < 0.3:
            self._at_s = random.uniform(self._at_s, last_s)
            yield replace(self._use(random.choice(self._users), kind, type_tag, key), argument="second")

    def two_lives(self, number: int, last_s: float) -> Iterator[Call]:
        """Yield the writes of a key that expires as a whole, and is used again around its collection."""
        random = self._random
        (type_tag, kind), key = random.choice([*_LIVES_WRITES.items()]), f"{_BRIEF} life {number}"
        for life, (at_s, ttl_ms) in enumerate([(0.3, 400), (random.uniform(0.5, 1) * last_s - 0.2, LONG_MS)], 1):
            self._at_s, user = at_s, random.choice(self._users)
            yield replace(self._use(user, kind, type_tag, key), argument=life if kind == "increment" else str(life))
            self._at_s += 0.15
            yield replace(self._use(user, "set_expiry", type_tag, key), ttl_ms=ttl_ms)

    def touch_after(self, use: Call) -> Call:
        """Return a touch without a time to live, by any user, that races with a use or follows it."""
        self._at_s = use.at_s + self._random.choice((0.0, 0.05, 0.4)) * self._random.random()
        return self._use(self._random.choice(self._users), "touch", use.type, use.key, self._random.choice(LEVELS))

    def bursts_of_adds(self, uses: Sequence[Call]) -> list[Call]:
        """Return more adds at the very time of some adds to the set, so that a coordinator combines them."""
        more: list[Call] = []
        for use in uses:
            if (use.kind, use.type) == ("grow", "set"):
                for _ in range(self._random.choice((0, 3, 6))):
                    self._number += 1
                    more.append(replace(use, argument=self._number, level="LOCAL_QUORUM"))
        return more

    def _grow(self) -> Iterator[Call]:
        random = self._random
        user, type_tag = random.choice(self._users), random.choice(self._growing)
        if random.random() < 0.35 or (type_tag == "counter" and self._number >= _BITS):
            yield self._use(user, "get", type_tag, GROWING)
            return
        self._number += 1
        ttl_ms = self._counter_ttl_ms if type_tag == "counter" else self._ttl_ms(1500, 4000, 8000, LONG_MS)
        level = random.choice((*LEVELS, "EACH_QUORUM", "EACH_QUORUM"))
        yield replace(self._use(user, "grow", type_tag, GROWING, level), argument=self._number, ttl_ms=ttl_ms)

    def _write(self) -> Iterator[Call]:
        user, level = self._random.choice(self._users), self._random.choice(LEVELS)
        yield self._on_value(user, self._random.choice(("put", "put", "delete", "get")), level)

    def _write_in_order(self) -> Iterator[Call]:
        for kind in self._random.choices(("put", "put", "delete", "get", "get"), k=self._random.randint(1, 4)):
            yield replace(self._on_value(self._random.choice(self._at_home), kind, "LINEARIZABLE"), type="register")

    def _write_guarded(self) -> Iterator[Call]:
        use = self._on_value(self._random.choice(self._at_home), self._random.choice(("put", "delete")))
        yield replace(use, guard="plain" if (use.type, use.kind) == ("register", "put") else "exists")

    def _contend(self) -> Iterator[Call]:
        random, type_tag = self._random, self._random.choice(self._values)
        for user in self._some_contenders():
            use = self._on_value(user, random.choice(("claim", "claim", "swap", "take", "take", "get")))
            yield replace(use, type=type_tag)
            if use.kind == "claim" and "plain" in self._on and random.random() < 0.5:
                yield replace(use, type=type_tag, kind="delete", ttl_ms=0)

    def _modify(self) -> Iterator[Call]:
        type_tag = self._random.choice(self._values)
        for user in self._some_contenders():
            yield replace(self._on_value(user, self._random.choice(("modify", "keep"))), type=type_tag)

    def _lock(self) -> Iterator[Call]:
        use = self._use(self._random.choice(self._contenders), "lock", "register", LOCK)
        hold_s = round(self._random.choice((0.02, 0.1, 1.0)) * self._random.random(), 4)
        yield replace(use, argument=hold_s, ttl_ms=self._random.choice((400, 1500, 3000)))

    def _expire(self) -> Iterator[Call]:
        random, user = self._random, self._random.choice(self._at_home)
        if "growing" in self._on and random.random() < 0.3:
            use = self._use(user, "set_expiry", random.choice(self._growing), GROWING)
            yield replace(use, ttl_ms=random.choice((0, LONG_MS, LONG_MS)))
            return
        use = self._use(user, "set_expiry", "register", VALUE, "LINEARIZABLE")
        if "modify" in self._on:
            yield replace(use, kind="keep", level="LOCAL_QUORUM")
        at_s = round(use.at_s + random.uniform(0, 0.015), 4)
        yield replace(use, at_s=at_s, ttl_ms=random.choice((0, 0, 1500, LONG_MS)))

    def _scan(self) -> Iterator[Call]:
        type_tag = self._random.choice((*self._growing, *self._values))
        yield self._use(self._random.choice(self._users), "scan", type_tag, "")

    def _some_contenders(self) -> list[int]:
        return self._random.sample(self._contenders, self._random.randint(1, min(3, len(self._contenders))))

    def _on_value(self, user: int, kind: str, level: str = "LOCAL_QUORUM") -> Call:
        use = self._use(user, kind, self._random.choice(self._values), VALUE, level)
        return use if kind in ("get", "delete", "take", "keep") else replace(use, ttl_ms=self._ttl_ms(400, LONG_MS))

    def _use(self, user: int, kind: str, type_tag: str, key: str, level: str = "LOCAL_QUORUM") -> Call:
        self._at_s += self._random.uniform(0, 0.005)
        return Call(round(self._at_s, 4), user, self._home_of(user), kind, type_tag, key, None, level, False)

    def _home_of(self, user: int) -> str:
        return self._datacenters[user % len(self._datacenters)]

    def _ttl_ms(self, *choices: int) -> int:
        return self._random.choice((0, *choices)) if "ttl" in self._on else 0
