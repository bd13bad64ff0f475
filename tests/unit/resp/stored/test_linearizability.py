"""The histories of concurrent commands on one key, through two gateways and three nodes, are linearizable.

Requests, messages and fsyncs happen in a random order. The nodes' clocks barely move, so nothing times out or expires.
"""

import asyncio
import math
from itertools import count
from random import Random

import pytest

from crdtkv.checking.linearizable_swaps import ANY, Swap, why_swaps_not_linearizable
from crdtkv.node.kernel.events import Received
from crdtkv.resp.scripting.scripts import Scripts
from crdtkv.ring.token import storage_key_of
from tests.randomness import scaled
from tests.unit.node.several_nodes import CLIENT, KEY
from tests.unit.node.two_datacenters import World
from tests.unit.resp.in_memory import Gateway, reply_or_error

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted, pytest.mark.long]
#: The expiries of a `Swap`.
KEPT, LATE, NEVER = None, 1e12, math.inf
EXTEND = "return {redis.call('get', KEYS[1]), redis.call('ttl', KEYS[1]), redis.call('expire', KEYS[1], 900)}"
_ticks = count(1)


class Racing(Gateway):
    """Like the real client, it has a coordinator of its own, but sends some calls to the first replica."""

    takes_turns = True

    def __init__(self, world, number, scripts):
        super().__init__(world, scripts=scripts)
        homes = world.cores["eu-1"].parts.kernel.cluster.ring.preference_list(storage_key_of(KEY))
        self._first, self._own, self._ordered = homes[0], homes[number], set()

    async def run(self, write):
        assert write.prefers_first_replica
        self._ordered.add(asyncio.current_task())
        try:
            return await super().run(write)
        finally:
            self._ordered.remove(asyncio.current_task())

    async def _ask(self, request):
        world, node = self.cluster, self._first if asyncio.current_task() in self._ordered else self._own
        for _ in range(world.random.choice((0, 1, 5, 20))):
            await asyncio.sleep(0)
        outcome = world.expect(number := next(_ticks))
        world.step(node, Received(CLIENT, 0, [request._replace(id=number)]))
        while outcome.answer is None:
            self._let_something_happen()
            await asyncio.sleep(0)
        return reply_or_error(outcome.answer)

    def _let_something_happen(self):
        world = self.cluster
        links = [pair for pair, messages in world.links.items() if messages]
        match world.random.choice([*links, *filter(world.is_syncing, world.cores)] or [None]):
            case (sender, receiver):
                world.deliver(sender, receiver)
            case None:
                world.now_s += 0.0001
                world.step(self._first)
            case name:
                world.sync(name)


def value(line):
    return None if line == "$-1" else line


def has_expiry(line):
    return int(line[1:]) > 0


def read(found, ttl=None):
    return found, found, KEPT, ttl and has_expiry(ttl)


#: Commands with the new value `{1}`; what they have found and left, the expiry after them, and whether they saw one.
ON_STRINGS = {
    "SET {0} {1}": lambda new, _: (ANY, new, NEVER),
    "SET {0} {1} EX 900": lambda new, _: (ANY, new, LATE),
    "GET {0}": lambda _, old: read(old),
    "TTL {0}": lambda _, ttl: read(None) if ttl == ":-2" else (ANY, ANY, KEPT, has_expiry(ttl)),
    "DEL {0}": lambda _, deleted: (ANY if deleted == ":1" else None, None),
    "EXPIRE {0} 900": lambda _, exists: (ANY, ANY, LATE) if exists == ":1" else read(None),
    "GETEX {0} EX 900": lambda _, old: (old, ANY, LATE),
    "GETSET {0} {1}": lambda new, old: (old, new, NEVER),
    "SET {0} {1} NX GET": lambda new, old: read(old) if old else (None, new, NEVER),
    "SET {0} {1} KEEPTTL GET": lambda new, old: (old, new, KEPT),
    "EXTEND {0}": lambda _, old, ttl, __: (old, ANY, LATE, has_expiry(ttl)),
    "MULTI; GET {0}; TTL {0}; EXEC": lambda _, old, ttl: read(old, ttl),
    "MULTI; GET {0}; DEL {0}; EXEC": lambda _, old, __: (old, None),
    "MULTI; TTL {0}; GETSET {0} {1}; EXEC": lambda new, ttl, old: (old, new, NEVER, has_expiry(ttl)),
    "MULTI; SET {0} {1}; EXPIRE {0} 900; EXEC": lambda new, *_: (ANY, new, LATE),
    "WATCH {0}; MULTI; GETSET {0} {1}; EXEC": lambda new, *old: (*old, new, NEVER) if old else (ANY, ANY, KEPT),
}
ON_HASHES = {
    "HSET {0} f {1}": lambda new, added: (None if added == ":1" else ANY, new, KEPT),
    "HSETNX {0} f {1}": lambda new, added: (None, new, NEVER) if added == ":1" else (ANY, ANY, KEPT),
    "HGET {0} f": lambda _, old: read(old),
    "MULTI; HGET {0} f; TTL {0}; EXEC": lambda _, old, ttl: read(old, ttl),
    "MULTI; HGET {0} f; DEL {0}; EXEC": lambda _, old, __: (old, None),
    "MULTI; HGET {0} f; HSET {0} f {1}; EXPIRE {0} 900; EXEC": lambda new, old, *_: (old, new, LATE),
    **{line: ON_STRINGS[line] for line in ("DEL {0}", "EXPIRE {0} 900")},
}


async def swap_of(redis, key, prefix, lines, meaning):
    began = next(_ticks)
    new = f"{prefix}{began}"
    for line in lines.format(key, new).split(";"):
        answer = await (redis("EVAL", EXTEND, 1, key) if line.startswith("EXTEND") else redis(line))
        assert not any(part.startswith("-") for part in answer), (line, answer)
    before, after, *expiry = meaning(new, *map(value, answer))
    return Swap(before, after, began, next(_ticks), *expiry)


async def history_of(connections, key, prefix, commands, random):
    async def use(redis):
        return [await swap_of(redis, key, prefix, *one) for one in random.choices([*commands.items()], k=25)]

    return [swap for swaps in await asyncio.gather(*map(use, connections)) for swap in swaps]


@pytest.mark.parametrize(
    ("commands", "prefix"), [(ON_STRINGS, "v"), (ON_STRINGS, ""), (ON_HASHES, "v")], ids=["text", "numbers", "hashes"]
)
async def test_a_key_is_linearizable_through_two_gateways(commands, prefix):
    scripts = Scripts()
    try:
        for seed in range(scaled(9)):
            world = World(seed)
            gateways = [Racing(world, number, scripts) for number in (1, 2)]
            connections = [*gateways, *(one.connected_again() for one in gateways)]
            history = await history_of(connections, "k", prefix, commands, Random(seed))
            assert why_swaps_not_linearizable(history) is None, history
    finally:
        await scripts.close()


@pytest.mark.parametrize(("commands", "prefix"), [(ON_STRINGS, ""), (ON_HASHES, "v")], ids=["numbers", "hashes"])
async def test_commands_that_share_commits_are_linearizable(commands, prefix):
    """Many connections that use few commands form groups."""
    scripts = Scripts()
    try:
        for seed in range(scaled(6)):
            world, random = World(seed), Random(seed)
            one, other = (Racing(world, number, scripts) for number in (1, 2))
            connections = [other, *(one.connected_again() for _ in range(5))]
            few = dict(random.sample([*commands.items()], 4))
            history = await history_of(connections, "k", prefix, few, random)
            assert why_swaps_not_linearizable(history) is None, history
    finally:
        await scripts.close()


@pytest.mark.parametrize("prefix", ["v", ""], ids=["text", "numbers"])
@pytest.mark.parametrize("fault", ["unreachable", "crashed"])
async def test_sets_and_conditional_writes_are_linearizable_without_the_first_replica(prefix, fault):
    """The gateway that sets has gone on to another node than the one that decides."""
    sets = {line: ON_STRINGS[line] for line in ("SET {0} {1}", "SET {0} {1} EX 900", "GET {0}", "TTL {0}")}
    computed = {line: meaning for line, meaning in ON_STRINGS.items() if "GET" in line and "GETEX" not in line}
    for seed in range(scaled(4)):
        world, random = World(seed), Random(seed)
        deciding, setting = (Racing(world, number, None) for number in (1, 2))
        setting._first = setting._own
        if fault == "crashed":
            world.crash(deciding._first)
            deciding._first = deciding._own
        one, other = await asyncio.gather(
            history_of([deciding], "k", prefix, computed, random), history_of([setting], "k", prefix, sets, random)
        )
        assert why_swaps_not_linearizable(one + other) is None, (one, other)


async def test_a_busy_gateway_does_not_starve_a_slower_one():
    class Slow(Racing):
        async def run(self, write):
            for _ in range(200):
                await asyncio.sleep(0)
            return await super().run(write)

    async def append(redis, times):
        return [int((await redis("APPEND k x"))[0][1:]) for _ in range(times)]

    world = World()
    busy, slow = Racing(world, 1, None), Slow(world, 2, None)
    _, [length] = await asyncio.gather(append(busy, 40), append(slow, 1))
    assert length < 15


async def test_a_command_keeps_no_turn_at_the_node_while_it_waits_for_one_in_its_gateway():
    class Losing(Gateway):
        async def run(self, write):
            if hasattr(write, "_condition") and len(turns) < 4:
                turns.append(bool(write._condition.turn_ms))
                await other("SET k other")
            return await super().run(write)

    turns, other = [], Gateway()
    await Losing(other.cluster)("APPEND k x")
    assert turns == [True, False, True, False]


@pytest.mark.parametrize(
    ("lines", "rival"), [("MULTI; GET k; DEL k; EXEC", "DEL k"), ("INCR k", "SET k text")], ids=["no write", "error"]
)
async def test_a_command_that_does_not_use_its_turn_at_the_node_ends_it(lines, rival):
    class Losing(Racing):
        async def run(self, write):
            if rivals:
                await other(rivals.pop())
            return await super().run(write)

    world, rivals = World(), [rival]
    loser, other = Losing(world, 1, None), Racing(world, 2, None)
    await other("SET k 1")
    for line in lines.split(";"):
        await loser(line)
    began_s = world.now_s
    await other("APPEND k x")
    assert not rivals
    assert world.now_s - began_s < 0.01
