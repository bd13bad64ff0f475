"""Concurrent uses of two gateways. Each checks what the manual promises under the `Promises` of its run."""

import asyncio
import itertools
import time
from collections import Counter, defaultdict
from typing import NamedTuple

from crdtkv.sim.world.stored import violated

from .stage import FORMS, Refused

DEFAULT_TTL_S = 4
#: Commands that write the part {1} of a key, and one that answers with the number of parts.
PARTS = {
    "HSET {0} {1} 7": "HLEN",
    "HINCRBY {0} {1} 1": "HLEN",
    "SADD {0} {1}": "SCARD",
    "ZADD {0} 1 {1}": "ZCARD",
    "ZINCRBY {0} 1 {1}": "ZCARD",
    "PFADD {0} {1}": "PFCOUNT",
    "INCR {0}": "GET",
    "APPEND {0} {1}": "STRLEN",
}


class Promises(NamedTuple):
    is_calm: bool
    reads_own_writes: bool
    #: Whether the first replica of every key responds.
    is_ordered: bool
    #: Whether one data center serves both gateways, and whether one decides for both.
    is_local: bool
    is_decided: bool


class Applications:
    USES = ("transfer", "claim", "lock", "ticket", "drain", "session")

    def __init__(self, random, name, promises, counts):
        self._random, self._name, self._promises, self._counts = random, name, promises, counts
        self._numbers, self._won = itertools.count(), defaultdict(set)
        self._transfers, self._added, self._sessions = Counter(), set(), []
        self._may_have_drained = False

    async def prepare(self, redis):
        for line in ("HSET {}:accounts x y", "HSET {}:claims x y", "ZADD {}:tickets -1 x"):
            line = line.format(self._name)  # noqa: PLW2901
            await redis(line, f"EXPIRE {line.split()[1]} 9000", form="multi")

    async def work(self, redis, uses, seconds):
        until_s = time.time() + seconds
        while time.time() < until_s:
            use = self._random.choice(uses)
            try:
                await getattr(self, use)(redis, self._random.choice(FORMS[1:]))
                self._counts[use] += 1
            except Refused as refused:
                self._counts[refused.args[0].split()[0].decode()] += 1
                if self._promises.is_calm:
                    violated("served", f"{use}: {refused}")
            await asyncio.sleep(-time.time() % (0.1 if self._promises.is_calm else 0.4))  # all begin together

    async def transfer(self, redis, form):
        key = f"{self._name}:accounts"
        try:
            replies = await redis(f"HINCRBY {key} a 1", f"HINCRBY {key} b -1", form=form)
        except Refused as refused:
            self._transfers["unknown"] += refused.maybe_applied
            raise
        self._transfers["made"] += 1
        self._once("transfer", replies[0], self._promises.is_ordered and self._promises.is_local)
        replies += await redis(f"HGET {key} a", f"HGET {key} b", form="multi")
        if sum(int(one or 0) for one in replies):
            violated("atomic", f"{key} shows half a transfer: {replies}")

    async def claim(self, redis, _):
        key, field, own = f"{self._name}:claims", len(self._won["claim"]), str(next(self._numbers))
        has_won, _ = await redis(f"HSETNX {key} {field} {own}", f"HGET {key} {field}", form=self._random.choice(FORMS))
        is_promised = self._promises.is_ordered and self._promises.is_decided
        if has_won:
            self._once("claim", field, is_promised)
            if is_promised and await redis(f"HGET {key} {field}") != [own]:
                violated("own write", f"{key} lacks the claim {field}")

    async def lock(self, redis, _):
        number = len(self._won["lock"])
        if await redis(f"SET {self._name}:lock{number} x NX EX 9000", form=self._random.choice(FORMS)) == ["OK"]:
            self._once("lock", number, self._promises.is_decided)

    async def ticket(self, redis, form):
        key = f"{self._name}:tickets"
        count = self._random.choice((f"ZCARD {key}", f"ZCOUNT {key} -inf inf"))
        _, number = await redis(f"ZADD {key} 1 m{next(self._numbers)}", count, form=form)
        self._once("ticket", number, self._promises.is_ordered and self._promises.is_local)

    async def drain(self, redis, form):
        key, member = f"{self._name}:queue", f"m{next(self._numbers)}"
        await redis(f"SADD {key} {member}", f"EXPIRE {key} 9000", form=form)
        self._added.add(member)
        try:
            members, _ = await redis(f"SMEMBERS {key}", f"DEL {key}", form=form)
        except Refused as refused:
            self._may_have_drained |= refused.maybe_applied
            raise
        for member in members:
            self._once("drain", member, self._promises.is_ordered and self._promises.is_local)

    async def session(self, redis, _):
        """Write a part before a change of the expiry, and one after it."""
        random, key, began_s = self._random, f"{self._name}:session{next(self._numbers)}", time.time()
        write, change = random.choice([*PARTS]), random.choice(("EXPIRE {} 9000", "PERSIST {}", "EXPIRE {} 3"))
        lines, cut = [write.format(key, "a"), change.format(key), write.format(key, "b")], random.randint(1, 2)
        for some in (lines[:cut], lines[cut:]):
            await redis(*some, form=random.choice(FORMS))
        if self._promises.reads_own_writes and time.time() < began_s + 2:
            self._sessions.append((f"{PARTS[write]} {key}", 0 if change.endswith(" 3") else 2))

    async def check(self, redis):
        """Check the data, once it has replicated and the default time to live has passed."""
        count, left = await redis(f"HGET {self._name}:accounts a", f"SMEMBERS {self._name}:queue")
        if not 0 <= int(count or 0) - self._transfers["made"] <= self._transfers["unknown"]:
            violated("exactly once", f"{self._name}:accounts has {count} after {self._transfers}")
        if (lost := self._added - self._won["drain"] - {*left}) and not self._may_have_drained:
            violated("atomic", f"{self._name}:queue has lost {sorted(lost)}")
        for line, parts in self._sessions:
            if int((found := await redis(line))[0] or 0) != parts:
                violated("expiry", f"{line} is {found}, not {parts}")

    def _once(self, use, prize, is_promised):
        if is_promised and prize in self._won[use]:
            violated("one winner", f"{self._name}: {use} {prize} has two")
        self._won[use].add(prize)
        self._counts["single winners checked"] += is_promised
