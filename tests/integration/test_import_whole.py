"""An imported record is written whole or not at all."""

import time

import pytest

from crdtkv.client.core.writing import Write
from crdtkv.client.host import ClientHost
from crdtkv.errors import InvalidRequest, ValueTooLarge
from crdtkv.transfer import lifetimes
from crdtkv.transfer.record_writer import write_record

pytestmark = [pytest.mark.asyncio(loop_scope="session"), pytest.mark.long]

DAY = 86_400


def collection(type_tag, key, parts):
    """Return a record with these members or fields."""
    if type_tag == "map":
        content = {"fields": [{"field": part[:20], "value": part} for part in parts]}
    elif type_tag == "board":
        content = {"scores": [{"value": part, "score": 1} for part in parts]}
    else:
        content = {"members": [{"value": part} for part in parts]}
    return {"key": f"whole:{key}", "type": type_tag, **content}


@pytest.mark.parametrize(
    ("type_tag", "count", "length"),
    [("set", 30_000, 5), ("rwset", 1_550, 320), ("board", 1_500, 320), ("map", 1_500, 320)],
)
async def test_a_record_that_is_too_large_leaves_its_key_and_expiry_alone(eu, type_tag, count, length):
    small = {**collection(type_tag, "large", ["old"]), "key_expires_at_s": time.time() + DAY}
    large = collection(type_tag, "large", [str(number).ljust(length) for number in range(count)])
    await write_record(eu, small)
    handle = eu.of_type(type_tag, "whole:large")
    before = await handle.entry()
    for is_dry in (True, False):
        with pytest.raises(ValueTooLarge):
            await write_record(eu, large, is_dry=is_dry)
    after = await handle.entry()
    assert (after.value, after.expires_at_s) == (before.value, before.expires_at_s)


@pytest.mark.parametrize("own", [{}, {"expires_at_s": time.time() + DAY}], ids=["one request", "several"])
async def test_an_invalid_field_keeps_the_others_out(eu, own):
    fields = [{"field": "good", "value": 1, **own}, {"field": "bad", "type": "bcounter", "value": 1}]
    with pytest.raises(InvalidRequest):
        await write_record(eu, {"key": "whole:invalid", "type": "map", "fields": fields})
    assert not (await eu.map("whole:invalid").entry()).exists


@pytest.mark.interpreted
@pytest.mark.parametrize("type_tag", ["set", "board", "map"])
async def test_members_removals_and_the_expiry_are_one_write(eu, monkeypatch, type_tag):
    begun, begin = [], ClientHost.begin
    monkeypatch.setattr(ClientHost, "begin", lambda host, call, *more: begun.append(call) or begin(host, call, *more))
    monkeypatch.setattr(lifetimes, "TOLERANCE_S", 3600)
    handle = eu.of_type(type_tag, "whole:one")
    for first, days in ((0, 2), (60, 1), (50, 3), (30, None)):
        names = [str(number) for number in range(first, first + 120)]
        record = {**collection(type_tag, "one", names), "key_expires_at_s": days and time.time() + days * DAY}
        begun.clear()
        assert [await write_record(eu, record) for _ in range(2)] == ["written", "unchanged"]
        assert sum(isinstance(call, Write) for call in begun) == 1
        assert len((await handle.entry()).value) == len(names)
        assert round((await handle.ttl() or 0) / DAY) == (days or 0)


async def test_a_longer_expiry_of_the_key_also_outlasts_those_that_it_hid(eu):
    members = eu.set("whole:hidden")
    await members.add("a", ttl=2 * DAY)
    await members.expire(DAY)
    await write_record(eu, {**collection("set", "hidden", ["a"]), "key_expires_at_s": time.time() + 3 * DAY})
    assert round(await members.ttl() / DAY) == 3


async def test_writes_of_others_since_the_read_are_kept(eu):
    members, fields = eu.set("whole:raced"), eu.map("whole:raced")
    await members.add("again", "gone")
    present = await members.entry(), await fields.entry()
    await members.add("again")
    await fields.register("a").put("theirs")
    await write_record(eu, collection("set", "raced", ["new"]), present=present[0])
    await write_record(eu, collection("map", "raced", ["a", "b"]), present=present[1])
    assert await members.members() == {"again", "new"}
    assert (await fields.register("a").entry()).siblings == ["a", "theirs"]
