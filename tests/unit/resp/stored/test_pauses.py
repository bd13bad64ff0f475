"""However long a gateway pauses between its requests, commands have the effect of Redis."""

import asyncio
from itertools import combinations_with_replacement

import pytest

from tests.redis_pauses import left, paused_outcomes, prepared, serial_outcomes
from tests.unit.node.several_nodes import Cluster, config
from tests.unit.resp.in_memory import Gateway

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]
NEW, EXPIRING = "INCRBY {} 10", "INCRBY {0} 9; INCR {0}; EXPIRE {0} 900"


@pytest.mark.long
@pytest.mark.parametrize(
    "case",
    [
        ("", "INCR {}", "APPEND {} 7"),
        ("", "INCR {}", "GETSET {} 100"),
        ("INCR {0}; DEL {0}", "INCR {}", "SETNX {} 100"),
        ("", "INCR {}", "SET {} 100 NX GET"),
        ("", "INCR {}", "MSETNX {} 100"),
        ("", "INCR {}", "SET {} text EX 500"),
        (NEW, "APPEND {} 7", "INCR {}"),
        (NEW, "INCRBYFLOAT {} 100", "INCR {}"),
        (NEW, "GETSET {} 100", "GETDEL {}"),
        (NEW, "GETSET {} 100", "GET {}"),
        (NEW, "GETSET {} 100", "MGET {}"),
        (NEW, "INCRBYFLOAT {} 100", "EXPIRE {} 500"),
        (NEW, "SET {} text EX 500", "EXPIRE {} 900 NX"),
        (NEW, "SET {} text", "GETEX {} EX 900"),
        (EXPIRING, "INCRBYFLOAT {} 100", "PERSIST {}"),
        (EXPIRING, "INCRBYFLOAT {} 100", "TTL {}"),
    ],
    ids="; ".join,
)
async def test_two_commands_have_the_outcomes_of_their_two_orders(case):
    redis = Gateway(Cluster(config(1)))
    found = await paused_outcomes([redis, Gateway(redis.cluster)], *case)
    assert found.keys() == await serial_outcomes(redis, *case), found


@pytest.mark.long
@pytest.mark.parametrize("before", ["", NEW])
@pytest.mark.parametrize("command", ["INCRBYFLOAT {} 100", "GETSET {} 100"])
async def test_increments_and_an_expiry_during_two_pauses_count_once(before, command):
    redis = Gateway(Cluster(config(1)))
    slow = Gateway(redis.cluster)
    for first, second in combinations_with_replacement(range(10), 2):
        key = await prepared(redis, before)
        slow.gate.close_after(first)
        running = asyncio.ensure_future(slow(command.format(key)))
        for more in (second - first, None):
            await slow.gate.reached(running)
            for line in (f"INCR {key}", f"INCR {key}", f"EXPIRE {key} 500"):
                await redis(line)
            slow.gate.open()
            slow.gate.close_after(more)
        [answer] = await running
        value, ttl, is_apart = await left(redis, key)
        returned = int(answer) if command.startswith("GETSET") and answer != "$-1" else 0
        assert (int(value) + returned, is_apart) == (114 if before else 104, False), (first, second)
        assert ttl == 5 or command.startswith("GETSET"), (first, second)


@pytest.mark.long
@pytest.mark.parametrize(("command", "alone"), [("INCRBYFLOAT {} 100", "100"), ("APPEND {} 7", "7")])
async def test_a_deleted_count_does_not_come_back_in_a_string(command, alone):
    redis = Gateway(Cluster(config(1)))
    found = await paused_outcomes([redis, Gateway(redis.cluster)], NEW, command, "DEL {}")
    assert {value for _, _, value, *_ in found} == {alone, "$-1"}, found


async def test_the_increments_of_a_counter_that_is_created_beneath_a_string_count():
    """The second `INCR` has read the string before it was written, and the counter after it was created."""
    redis = Gateway(Cluster(config(1)))
    creator, second = Gateway(redis.cluster), Gateway(redis.cluster)
    commands = []
    for gateway, requests in ((creator, 2), (second, 1)):
        gateway.gate.close_after(requests)
        commands.append(asyncio.ensure_future(gateway("INCR k")))
        assert await gateway.gate.reached(commands[-1])
    assert await redis("SETNX k 100") == [":1"]
    creator.gate.open()
    creator.gate.close_after(0)  # its write passes, and its next read is held
    assert await creator.gate.reached(commands[0])
    second.gate.open()
    assert await commands[1] == [":102"]
    creator.gate.open()
    assert (await commands[0], await left(redis, "k")) == ([":1"], ("102", ":-1", False))


async def test_aligning_the_expiry_of_a_counter_undoes_no_persist(monkeypatch):
    monkeypatch.setattr("crdtkv.resp.stored.atomic.APART_MS", -1)
    await test_two_commands_have_the_outcomes_of_their_two_orders((EXPIRING, "INCRBYFLOAT {} 100", "PERSIST {}"))


async def test_a_string_that_is_deleted_and_set_again_never_shows_as_lasting():
    redis = Gateway(Cluster(config(1)))
    slow = Gateway(redis.cluster)
    await redis("SET k old EX 500")
    slow.gate.close_after(1)
    running = asyncio.ensure_future(slow("TTL k"))
    for line, more in (("DEL k", 0), ("SET k new EX 500", None)):
        assert await slow.gate.reached(running)
        await redis(line)
        slow.gate.open()
        slow.gate.close_after(more)
    assert await running == [":500"]


def busy(redis, lines):
    """Run one of some commands before each write of a gateway; return the list of their answers."""
    other, mutate, answers = Gateway(redis.cluster), redis.mutate, []

    async def disturbed(*arguments):
        answers.append(await other(next(lines)))
        return await mutate(*arguments)

    redis.mutate = disturbed
    return answers


async def test_one_pfadd_of_an_element_returns_1_while_others_are_added():
    redis = Gateway(Cluster(config(1)))
    answers = busy(redis, iter(["PFADD k other", "PFADD k mine", "PFADD k more"]))
    mine = await redis("PFADD k mine")
    assert [mine, *answers[1:2]].count([":1"]) == 1


@pytest.mark.parametrize("command", ["ZREMRANGEBYRANK k 0 -2", "ZREMRANGEBYSCORE k 0 +inf"])
async def test_the_removal_of_a_range_counts_members_that_keep_being_added(command):
    redis = Gateway(Cluster(config(1)))
    await redis("ZADD k 1 a 2 b")
    numbers = iter(range(100))
    busy(redis, (f"ZADD k 3 m{number}" for number in numbers))
    [removed], [size] = await redis(command), await redis("ZCARD k")
    assert int(removed[1:]) + int(size[1:]) == 2 + next(numbers)
