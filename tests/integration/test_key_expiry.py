"""`expire`, `persist` and `ttl` through the client, and what other readers make of them."""

import json

import pytest

from crdtkv import CAUGHT_UP, InvalidRequest
from crdtkv.transfer import lifetimes
from crdtkv.transfer.exporting import export_bucket
from crdtkv.transfer.record_writer import write_record

from .waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")

DAY = 86_400
WRITES = {
    **dict.fromkeys(("register", "lww"), lambda handle: handle.put(1)),
    **dict.fromkeys(("set", "rwset", "gset", "hll"), lambda handle: handle.add(1)),
    **dict.fromkeys(("flag", "dwflag"), lambda handle: handle.enable()),
    **dict.fromkeys(("maxreg", "minreg"), lambda handle: handle.set(1)),
    "counter": lambda handle: handle.increment(),
    "board": lambda handle: handle.set("a", 1),
    "map": lambda handle: handle.update(put={"a": 1}),
}


@pytest.mark.parametrize("type_tag", WRITES)
async def test_the_expiry_of_a_key_is_set_read_and_removed(eu, type_tag):
    handle = eu.of_type(type_tag, "expiry:each")
    assert (await handle.expire(DAY), await handle.persist(), await handle.ttl()) == (False, False, None)
    await WRITES[type_tag](handle)
    assert (await handle.persist(), await handle.ttl()) == (False, None)
    for days in (9, 2):
        assert await handle.expire(days * DAY)
        assert round(await handle.ttl() / DAY) == days
    assert (await handle.entry()).expires_at_s
    assert (await handle.persist(), await handle.persist(), await handle.ttl()) == (True, False, None)


async def test_the_time_to_live_of_a_put_is_the_expiry_of_its_key(eu):
    await eu.put("expiry:put", 1, ttl=DAY)
    assert round(await eu.ttl("expiry:put") / DAY) == 1
    assert await eu.persist("expiry:put")
    assert await eu.ttl("expiry:put") is None


@pytest.mark.parametrize("type_tag", ["register", "lww"])
async def test_conditional_writes_see_the_expiry_of_a_key(eu, type_tag):
    keys = eu.lww() if type_tag == "lww" else eu
    first = await keys.put_if_absent("expiry:claim", 1)
    await keys.expire("expiry:claim", DAY)
    assert await keys.put_if_unchanged("expiry:claim", 2, first.entry, keep_ttl=True)
    assert round(await keys.ttl("expiry:claim") / DAY) == 1
    await keys.expire("expiry:claim", 0.001)
    await eventually(lambda: keys.put_if_absent("expiry:claim", 3), bool)
    assert (await keys.get("expiry:claim"), await keys.ttl("expiry:claim")) == (3, None)


async def test_wrong_calls_are_refused(eu):
    calls = [
        *(eu.expire("expiry:wrong", ttl) for ttl in (0, None, -1, "1")),
        eu.bcounter("expiry:wrong").expire(1),
        eu.map("expiry:wrong").set("field").ttl(),
        eu.keys_of(None).persist("expiry:wrong"),
    ]
    for call in calls:
        with pytest.raises(InvalidRequest):
            await call


async def test_an_expired_key_vanishes_from_watches_queries_scans_and_other_data_centers(eu, us):
    board = eu.board("expiry:gone")
    await board.set("a", 1)
    await eventually(us.board("expiry:gone").size, bool)
    async with eu.watch("expiry:gone") as watch:
        while await anext(watch) is not CAUGHT_UP:
            pass
        await board.expire(0.2)
        while not (await anext(watch)).is_deleted:
            pass
    assert (await board.size(), await board.score("a"), await board.ttl()) == (0, None, None)
    assert [key async for key, _ in eu.keys_of("board").scan("expiry:gone")] == []
    await eventually(us.board("expiry:gone").size, lambda size: size == 0)


@pytest.mark.parametrize("type_tag", ["counter", "set", "map"])
async def test_export_and_import_keep_the_expiry_of_a_key(eu, tmp_path, monkeypatch, type_tag):
    monkeypatch.setattr(lifetimes, "TOLERANCE_S", 3600)
    original, copy = (eu.of_type(type_tag, f"expiry:{name}:{type_tag}") for name in ("original", "copy"))
    await WRITES[type_tag](original)
    await original.expire(2 * DAY)
    await export_bucket(eu, f"expiry:original:{type_tag}".encode(), tmp_path / "keys", lambda _: None)
    record = {**json.loads((tmp_path / "keys").read_text()), "key": f"expiry:copy:{type_tag}"}
    assert [await write_record(eu, record) for _ in range(2)] == ["written", "unchanged"]
    await WRITES[type_tag](copy)
    assert round(await copy.ttl() / DAY) == 2
    lasting = {name: part for name, part in record.items() if "expires" not in name}
    for field in lasting.get("fields", ()):
        del field["expires_at_s"]
    assert await write_record(eu, lasting) == "written"
    assert await copy.ttl() is None


async def test_a_touch_without_a_ttl_leaves_a_session_expiring(eu):
    sessions = eu.lww()
    await sessions.put("expiry:touched", 1, ttl=1800)
    before = await sessions.entry("expiry:touched")
    assert await sessions.touch("expiry:touched")
    assert before.expires_at_s <= (await sessions.entry("expiry:touched")).expires_at_s < before.expires_at_s + 900
    assert await sessions.expire("expiry:touched", 600)
    assert await sessions.touch("expiry:touched")
    assert 0 < await sessions.ttl("expiry:touched") <= 601
