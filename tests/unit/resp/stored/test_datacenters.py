"""A string or a field is the last value set, plus the increments that no set had seen, in whichever data centers."""

import pytest

from crdtkv.encoding import cbor
from crdtkv.node.kernel.events import Received
from crdtkv.resp.stored.values import stored
from crdtkv.transfer.records import record_of
from tests.unit.node.several_nodes import CLIENT
from tests.unit.node.two_datacenters import World
from tests.unit.resp.in_memory import Gateway, reply_or_error

pytestmark = [pytest.mark.asyncio, pytest.mark.interpreted]


class Site(Gateway):
    """A gateway in one data center of a world."""

    def __init__(self, world, datacenter):
        super().__init__(world)
        self.view.name = datacenter

    async def _ask(self, request):
        number = len(self.cluster.outcomes) + 1
        outcome = self.cluster.expect(number)
        self.cluster.step(f"{self.view.name}-1", Received(CLIENT, 0, [request._replace(id=number)]))
        self.cluster.flow()
        return reply_or_error(outcome.answer)


async def apart(before, *parts):
    """Run commands in eu, then in eu and us in turn while they are cut off; return both gateways after that."""
    world = World()
    world.settle(1)
    sites = Site(world, "eu"), Site(world, "us")
    for number, lines in enumerate([before, *parts]):
        for line in filter(str.strip, lines.split(";")):
            assert (await sites[number > 0 and number % 2 == 0](line))[0][0] != "-"
        world.settle(1)
        world.is_cut = True
    world.is_cut = False
    world.settle(2)
    return sites


@pytest.mark.parametrize(
    ("before", "in_eu", "in_us", "value"),
    [
        ("INCRBY k 10", "GETSET k 0", "INCRBY k 5", "5"),
        ("INCRBY k 10", "SET k 100", "INCRBY k 5", "105"),
        ("INCRBY k 10", "INCRBYFLOAT k 0.5", "INCRBY k 5", "15.5"),
        ("INCRBY k 10", "INCR k; INCRBYFLOAT k 0.5", "INCRBY k 5; INCRBYFLOAT k 0.25", "16.75"),
        ("INCRBY k 10", "SET k text", "INCRBY k 5", "text"),
        ("", "SET k 100", "INCRBY k 5", "105"),
        ("SET k 10", "INCR k; INCR k", "DECRBY k 5", "7"),
        ("SET k 10; INCRBY k 3", "SET k 100", "INCRBY k 5", "105"),
        ("SET k 10; INCRBY k 3", "INCRBY k 5", "SET k 100; INCR k", "106"),
        ("SET k 10", "INCR k; SET k 20; INCR k", "SET k 30; INCRBY k 5", "36"),
        ("SET k 10", "SET k text", "INCR k", "text"),
        ("SET k old", "SET k text", "WATCH k; MULTI; EXPIRE k 900; EXEC", "text"),
        ("", "SET k 0 NX; INCRBY k 2", "SET k 0 NX; INCRBY k 3", "5"),
        ("SET k 10; INCRBY k 3", "DEL k; SET k 100", "INCRBY k 5", "105"),
        ("SET k 10; INCRBY k 3", "SET k text; SET k 100", "INCRBY k 5", "105"),
        ("SET k 10; INCRBY k 3", "INCRBY k 5", "GETDEL k; SET k 100 NX; INCR k", "106"),
        ("SET k 10; INCRBY k 3; DEL k", "SET k 0 NX; INCRBY k 2", "SET k 0 NX; INCRBY k 3", "5"),
        ("SET k 10" + 20 * "; INCR k", 30 * "INCR k; ", "DEL k; SET k 100", "130"),
        ("SET k 10" + 20 * "; INCR k; EXPIRE k 99", 30 * "INCR k; EXPIRE k 99; ", "DEL k; SET k 100", "130"),
        ("SET k 0" + 9 * "; INCR k; INCRBY k 2", 3 * "INCRBY k 3; INCRBY k 4; ", "DEL k; SET k 100", "121"),
        ("SET k 0", 9 * "INCRBY k 3; INCRBY k 4; ", "DEL k; SET k 100", "163"),
    ],
)
async def test_a_string(before, in_eu, in_us, value):
    eu, us = await apart(before, in_eu, in_us)
    assert await eu("GET k") == await us("MGET k") == [value]
    if value != "text":
        after = f"{float(value) + 2:g}"
        assert [await site("INCRBYFLOAT k 1") for site in (eu, us)][1] == [after]
        assert (await eu("GET k"), await eu.kv.get("k")) == ([after], after)
    assert (await us("GETDEL k") != ["$-1"], await eu("EXISTS k")) == (True, [":0"])


@pytest.mark.parametrize(
    ("before", "in_eu", "in_us", "value"),
    [
        ("HINCRBY k f 1", "HSET k f 3", "HINCRBY k f 1", "4"),
        ("HINCRBY k f 1", "HSET k f text", "HINCRBY k f 1", "text"),
        ("HINCRBY k f 1", "HINCRBYFLOAT k f 0.5", "HINCRBY k f 2", "3.5"),
        ("", "HINCRBY k f 5; HINCRBYFLOAT k f 0.5", "HINCRBY k f 7; HINCRBYFLOAT k f 0.25", "12.75"),
        ("HINCRBY k f 10", "HINCRBYFLOAT k f 1", "HINCRBY k f 1; HINCRBYFLOAT k f 2", "14"),
        ("HINCRBY k f 10", "HSET k f 100", "HINCRBYFLOAT k f 2", "102"),
        ("HINCRBY k f 10", "HSET k f 0", "HINCRBY k f 1; HINCRBYFLOAT k f 2", "3"),
        ("HSET k f 10", "HINCRBY k f 1", "HINCRBY k f 2", "13"),
        ("HSET k f 10; HINCRBY k f 3", "HSET k f 100", "HINCRBY k f 2", "102"),
        ("HSET k f 10; HINCRBY k f 3", "HDEL k f; HSET k f 100", "HINCRBY k f 2", "102"),
        ("HSET k f 10; HINCRBY k f 3", "HINCRBY k f 2", "DEL k; HSETNX k f 100", "102"),
        ("HINCRBY k f 4", "HINCRBYFLOAT k f 1", "HDEL k f; HSET k f 100", "101"),
        ("HINCRBY k f 4", "HINCRBYFLOAT k f 1", "HSET k f text; HSET k f 100", "101"),
        ("HSET k f 10; HINCRBYFLOAT k f 0.5", "HINCRBYFLOAT k f 0.5", "HSET k f text; HSET k f 100", "100.5"),
    ],
)
async def test_a_field(before, in_eu, in_us, value):
    eu, us = await apart(before, in_eu, in_us)
    assert (await eu("HGETALL k"), await us("HGET k f"), await us("HLEN k")) == (["f", value], [value], [":1"])
    assert (await eu("COPY k copy"), await eu("HGETALL copy")) == ([":1"], ["f", value])
    if value.isdigit():
        assert (await us("HINCRBY k f 1"), await eu("HGET k f")) == ([f":{int(value) + 1}"], [str(int(value) + 1)])
    assert (await eu("HSET k f 7"), await us.kv.map("k").value()) == ([":0"], {"f": "7"})


@pytest.mark.parametrize(
    ("first", "second"), [("SET k admin EX 3600", "SET k guest EX 9"), ("SET k 1", "SET k 2 EX 9")]
)
async def test_the_value_that_has_lost_does_not_come_back_when_the_winner_expires(first, second):
    eu, us = await apart("", first, second)
    eu.cluster.settle(10)
    won = second.split()[2]
    assert [await site(line) for site in (eu, us) for line in ("GET k", "GETEX k EX 50")] == 4 * [[won]]
    assert (await eu("APPEND k 0"), await us("GET k")) == ([f":{len(won) + 1}"], [f"{won}0"])


@pytest.mark.parametrize(
    ("before", "computed", "value"),
    [
        ("SET k old", "APPEND k x; APPEND k y", "7"),
        ("SET k 1", "GETSET k 2", "7"),
        ("SET k 1", "INCR k", "8"),
        ("", "SET k lock NX EX 900", "7"),
    ],
)
@pytest.mark.parametrize("then", ["GET k", "SET k 0 KEEPTTL GET"])
async def test_a_computed_write_undoes_neither_a_concurrent_set_nor_its_expiry(before, computed, value, then):
    eu, us = await apart(before, "SET k 7 EX 6", computed)
    assert await us("GET k") == await eu(then) == [value]
    assert 0 < int((await us("TTL k"))[0][1:]) <= 6
    eu.cluster.settle(6)
    assert [(await us(line))[0] for line in ("GET k", "EXISTS k", "APPEND k z", "TTL k")] == ["$-1", ":0", ":1", ":-1"]


async def test_a_computed_write_has_the_rank_of_the_set_that_it_has_read():
    eu, _ = await apart("", "SET k early", "SET k late; APPEND k r")
    assert (await eu("GET k"), await eu.kv.get("k")) == (["later"], "later")


async def test_a_set_that_was_cut_off_for_long_loses_against_a_later_computed_write(monkeypatch):
    monkeypatch.setattr("crdtkv.resp.stored.precedence.IN_FLIGHT_MS", 0)
    eu, _ = await apart("SET k old", "SET k early", "GETSET k late")
    assert await eu("GET k") == ["late"]


async def test_the_count_of_an_expired_number_does_not_come_back_in_the_next_one():
    eu, us = await apart("SET k 0 EX 9; INCRBY k 50")
    eu.cluster.is_cut = True
    await eu("INCR k")
    eu.cluster.settle(10)
    assert (await us("SET k 0 NX EX 60"), await us("INCRBY k 2")) == (["+OK"], [":2"])
    eu.cluster.is_cut = False
    eu.cluster.settle(2)
    assert await eu("GET k") == await us("GET k") == ["3"]


async def test_a_long_trail_keeps_its_size_and_errs_only_toward_the_delete():
    eu, us = await apart("SET k 0; INCRBY k 1000", 20 * "INCRBY k 3; INCRBY k 4; ", "DEL k; SET k 100")
    assert await us("GET k") == [str(100 + 4 + 3 * (3 + 4))]
    assert all(len(version.value) < 400 for version in (await eu.kv.entry("k")).state.versions)


async def test_a_number_that_python_has_put_adds_up_and_hides_a_counter():
    eu, us = await apart("INCRBY k 7")
    await eu.kv.put("k", 10)
    eu.cluster.is_cut = True
    assert (await eu("INCR k"), await us("INCRBY k 2")) == ([":11"], [":12"])
    eu.cluster.is_cut = False
    eu.cluster.settle(2)
    assert await eu("GET k") == ["13"]


async def test_the_stored_form_of_a_number():
    redis = Gateway()
    await redis("SET k 10")
    [version] = (await redis.kv.entry("k")).state.versions
    assert version.value == bytes.fromhex("d9d9f7") + stored(b"10") + cbor.encode([])
    assert cbor.decode_value(version.value) == "10"


@pytest.mark.parametrize("command", ["SET k 0 EX 9", "SET k text EX 9", "SET k 0 XX EX 9", "EXPIRE k 9; APPEND k x"])
async def test_increments_that_a_string_has_not_seen_expire_with_it(command):
    eu, us = await apart("INCRBY k 10", command, "INCRBY k 5")
    eu.cluster.settle(10)
    assert await eu("GET k") == await us("GET k") == ["$-1"]


async def test_a_count_does_not_come_back_when_python_deletes_the_text_that_has_replaced_it():
    redis = Gateway()
    for line in ("INCRBY k 10", "INCRBYFLOAT k 1", "SET k text"):
        await redis(line)
    await redis.kv.delete("k")
    assert await redis("GET k") == ["$-1"]


async def test_an_export_shows_a_number_without_its_note():
    redis = Gateway()
    await redis("SET k 10")
    assert record_of("k", (await redis.kv.entry("k")).state, {})["value"] == "10"
