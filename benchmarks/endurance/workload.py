"""A load of every type, with expiry and deletes, over a constant number of live keys and members.

Names keep changing, so whatever a dead key or member leaves behind adds up. Each kind of work is a function of its own
step number, and may be repeated after an error.
"""

import asyncio
import itertools
import os
import time
from collections.abc import Awaitable, Callable

from crdtkv.client.client import Client
from crdtkv.errors import CrdtkvError
from crdtkv.ids import identity_of

#: Long-lived keys of each kind, the members of each collection, and the live keys of kinds that keep replacing theirs.
KEYS = 4
MEMBERS = 20
LIVE = 200
TTL_S = 60.0
#: The bucket whose default time to live changes during the run.
SESSIONS = "sessions"


async def session(kv: Client, step: int) -> None:
    await kv.bucket(SESSIONS).lww().put(f"session:{step}", os.urandom(200))


async def job(kv: Client, step: int) -> None:
    number, deletes = divmod(step, 2)
    if deletes:
        await kv.delete(f"job:{number - LIVE}")
    else:
        await kv.put(f"job:{number}", os.urandom(100))


async def rate_limit(kv: Client, step: int) -> None:
    await kv.counter(f"limit:{step // 4}").increment(ttl=TTL_S)


async def page(kv: Client, step: int) -> None:
    await kv.lww().put(f"page:{step % LIVE}", os.urandom(2000))


async def profile(kv: Client, step: int) -> None:
    key = f"profile:{step % KEYS}"
    if step // KEYS % 3 == 0:
        await kv.delete(key)
    await kv.put(key, os.urandom(100))


async def visits(kv: Client, step: int) -> None:
    await kv.counter(f"visits:{step % KEYS}").increment()


async def stock(kv: Client, step: int) -> None:
    counter = kv.bcounter(f"stock:{step % KEYS}")
    await counter.increment(2)
    await counter.decrement()


async def cart(kv: Client, step: int) -> None:
    members, turn = kv.set(f"cart:{step % KEYS}"), step // KEYS
    await members.add(_member(turn))
    await members.remove(_member(turn - MEMBERS))


async def online(kv: Client, step: int) -> None:
    await kv.set(f"online:{step % KEYS}").add(_member(step), ttl=TTL_S)


async def blocked(kv: Client, step: int) -> None:
    members, turn = kv.rwset(f"blocked:{step % KEYS}"), step // KEYS
    await members.add(_member(turn))
    await members.remove(_member(turn - MEMBERS))


async def document(kv: Client, step: int) -> None:
    turn = step // KEYS
    await kv.map(f"document:{step % KEYS}").update(
        put={_member(turn): step},
        increment={_member(turn): 1, "edits": 1},
        delete=[_member(turn - MEMBERS)],
    )


async def scores(kv: Client, step: int) -> None:
    board, turn = kv.board(f"scores:{step % KEYS}"), step // KEYS
    await (board.set(_member(turn), step) if turn % 3 == 0 else board.increment(_member(turn), 5))
    await board.remove(_member(turn - MEMBERS))


async def trending(kv: Client, step: int) -> None:
    await kv.board(f"trending:{step % KEYS}").increment(_member(step), 1, ttl=TTL_S)


async def quota(kv: Client, step: int) -> None:
    await kv.map(f"quota:{step % KEYS}").counter(_member(step)).increment(ttl=TTL_S)


async def devices(kv: Client, step: int) -> None:
    fields, turn = kv.map(f"devices:{step % KEYS}"), step // KEYS
    await fields.lww(_member(turn)).put(step, ttl=TTL_S if turn % 2 else 0)
    if turn % 2 == 0:
        await fields.lww(_member(turn - MEMBERS)).delete()


async def switch(kv: Client, step: int) -> None:
    key, turn = f"switch:{step % KEYS}", step // KEYS
    flag = kv.flag(key) if turn % 2 else kv.dwflag(key)
    await (flag.enable() if turn % 4 < 2 else flag.disable())


async def statistics(kv: Client, step: int) -> None:
    key, turn = f"statistics:{step % KEYS}", step // KEYS
    if turn % 3:
        await (kv.maxreg(key).set(step) if turn % 3 == 1 else kv.minreg(key).set(-step))
    else:
        await kv.hll(key).add(turn % MEMBERS)


async def read(kv: Client, step: int) -> None:
    await (kv.lww().get(f"page:{step % LIVE}") if step % 2 else kv.set(f"cart:{step // 2 % KEYS}").members())


Kind = Callable[[Client, int], Awaitable[None]]
#: One turn of the load.
MIX: list[Kind] = [
    *(session, job, read, rate_limit, page, profile, visits, session, job, read, stock),
    *(cart, online, read, blocked, document, session, job, read, scores, switch, statistics, read),
    *(trending, quota, devices),
]
#: The entries whose size is measured, by type.
MEASURED = {
    label: [identity_of("default", type_tag, f"{name}:{number}") for number in range(KEYS)]
    for label, type_tag, name in (
        *(("register", "register", "profile"), ("lww", "lww", "page"), ("counter", "counter", "visits")),
        *(("bcounter", "bcounter", "stock"), ("set", "set", "cart"), ("expiring set", "set", "online")),
        *(("rwset", "rwset", "blocked"), ("map", "map", "document"), ("board", "board", "scores")),
        *(("flag", "flag", "switch"), ("dwflag", "dwflag", "switch"), ("maxreg", "maxreg", "statistics")),
        *(("hll", "hll", "statistics"), ("expiring board", "board", "trending")),
        *(("map of expiring counters", "map", "quota"), ("map of lww fields", "map", "devices")),
    )
}


def _member(number: int) -> str:
    return f"{number:08}"


class Workload:
    """Steps that begin at a fixed rate, whether or not earlier ones have ended."""

    def __init__(self, clients: list[Client], rate: float, mix: list[Kind]) -> None:
        self._mix = mix
        self._clients = clients
        self._rate = rate
        self._latencies_s: list[float] = []
        self.errors: list[str] = []

    def take_latencies(self) -> list[float]:
        """Return the durations of the steps that have ended since the last call, sorted."""
        taken, self._latencies_s = self._latencies_s, []
        return sorted(taken)

    async def run(self) -> None:
        """Run until cancelled."""
        steps = {kind: itertools.count() for kind in self._mix}
        began_s = time.monotonic()
        async with asyncio.TaskGroup() as running:
            for number, kind in enumerate(itertools.cycle(self._mix)):
                due_s = began_s + number / self._rate
                if due_s > time.monotonic():
                    await asyncio.sleep(due_s - time.monotonic())
                step = next(steps[kind])
                # Successive steps on one key go to different data centers.
                running.create_task(self._do(kind, self._clients[step // KEYS % len(self._clients)], step, due_s))

    async def _do(self, kind: Kind, kv: Client, step: int, due_s: float) -> None:
        for _ in range(3):
            try:
                await kind(kv, step)
                break
            except CrdtkvError as error:
                self.errors.append(f"{kind.__name__}: {type(error).__name__}")
                await asyncio.sleep(1)
        self._latencies_s.append(time.monotonic() - due_s)
