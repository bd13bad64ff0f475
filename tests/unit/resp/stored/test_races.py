"""Increments at several gateways, while another command turns their counter into a string."""

import asyncio
from random import Random

import pytest

from tests.randomness import scaled
from tests.unit.resp.in_memory import Gateway

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]


async def later(cluster, line, random):
    for _ in range(random.choice((0, 0, 40, 120))):
        await asyncio.sleep(0)
    return await Gateway(cluster, random)(line)


async def races(start, command):
    """Run a command beside three increments, in many orders; yield its answer, and the value afterward."""
    redis = Gateway()
    for seed in range(scaled(45)):
        random, key = Random(seed), f"k{seed}"
        if start:
            await redis(f"INCRBY {key} {start}")
        lines = [command.format(key), *3 * [f"INCR {key}"]]
        [answer], *counts = await asyncio.gather(*(later(redis.cluster, line, random) for line in lines))
        assert all(count[0].startswith(":") for count in counts), counts
        [value] = await redis(f"GET {key}")
        assert await redis.kv.get(key) in (value, None)
        yield answer, value


@pytest.mark.long
@pytest.mark.parametrize("start", [0, 10])
async def test_each_increment_counts_once_beside_incrbyfloat(start):
    assert {value async for _, value in races(start, "INCRBYFLOAT {} 100")} == {str(start + 103)}


@pytest.mark.long
@pytest.mark.parametrize("start", [0, 10])
async def test_getset_resets_a_counter_without_losing_or_repeating_an_increment(start):
    found = {(0 if old == "$-1" else int(old), int(value)) async for old, value in races(start, "GETSET {} 0")}
    assert {sum(pair) for pair in found} == {start + 3}
    assert len(found) > 1


async def test_setnx_overwrites_no_increment():
    assert {pair async for pair in races(0, "SETNX {} 100")} == {(":0", "3"), (":1", "103")}


async def test_an_overwritten_count_does_not_come_back():
    assert {value async for _, value in races(10, "SET {} 100 XX")} <= {"100", "101", "102", "103"}


async def test_those_who_poll_a_lock_do_not_queue_with_its_holder():
    redis = Gateway()
    await redis("SET k holder NX")
    async with redis._connection._commands.databases[0].keys.turn(b"k"):
        poll = asyncio.ensure_future(redis("SET k other NX"))
        for _ in range(100):
            await asyncio.sleep(0)
        has_ended = poll.done()
    assert (has_ended, await poll) == (True, ["$-1"])
