"""The outcomes of two commands of Redis: one after the other, and while their gateways pause at chosen requests."""

import asyncio
from itertools import count

from crdtkv.ids import parse_identity

_keys = count()


class Gate:
    """Lets a number of requests for strings and counters pass, and holds the others until it is opened."""

    def __init__(self):
        self.close_after(None)

    def close_after(self, requests):
        self._left, self.holds, self._opened = requests, asyncio.Event(), asyncio.Event()

    def open(self):
        self._left = None
        self._opened.set()

    async def passed(self, identity):
        if parse_identity(identity).type_tag not in ("register", "counter"):
            return
        if self._left == 0:
            self.holds.set()
            await self._opened.wait()
        elif self._left is not None:
            self._left -= 1

    async def reached(self, command):
        """Wait until a command is held or has ended; return whether it is held."""
        holds = asyncio.ensure_future(self.holds.wait())
        await asyncio.wait([holds, command], return_when=asyncio.FIRST_COMPLETED)
        holds.cancel()
        return not command.done()


async def prepared(redis, before):
    key = f"paused:{next(_keys)}"
    for line in filter(None, before.format(key).split(";")):
        await redis(line)
    return key


async def left(redis, key):
    """Return the value of a key, its time to live in hundreds of seconds, and whether its counter has another one."""
    [ttl], counter = await redis(f"TTL {key}"), redis.kv.counter(key)
    is_apart = (await counter.entry()).exists and abs((await counter.ttl() or -1) - int(ttl[1:])) > 2
    return *await redis(f"GET {key}"), ttl if int(ttl[1:]) < 0 else round(int(ttl[1:]) / 100), is_apart


async def serial_outcomes(redis, before, *lines):
    """Return the answers to two commands and what they leave, in either order."""
    outcomes = set()
    for order in ((0, 1), (1, 0)):
        key = await prepared(redis, before)
        answers = {number: (await redis(lines[number].format(key)))[0] for number in order}
        outcomes.add((answers[0], answers[1], *await left(redis, key)))
    return outcomes


async def paused_outcomes(gateways, before, *lines):
    """Return by outcome where two commands paused: each before any of its requests, and either continues first."""
    outcomes = {}
    for first, second in ((0, 1), (1, 0)):
        for requests in count():
            for other_requests in count():
                key, commands, held = await prepared(gateways[0], before), {}, []
                for number, passing in ((first, requests), (second, other_requests)):
                    gateways[number].gate.close_after(passing)
                    commands[number] = asyncio.ensure_future(gateways[number](lines[number].format(key)))
                    held.append(await gateways[number].gate.reached(commands[number]))
                answers = {}
                for number in (first, second):
                    gateways[number].gate.open()
                    [answers[number]] = await commands[number]
                outcome = answers[0], answers[1], *await left(gateways[0], key)
                outcomes.setdefault(outcome, []).append((lines[first], requests, other_requests))
                if not all(held):
                    break
            if not held[0]:
                break
    return outcomes
