"""An imported key equals its record, including the expiry of every part."""

import time

import pytest

from crdtkv.client.value_ref import ValueRef
from crdtkv.crdt.dotted import elements_of
from crdtkv.errors import Unavailable
from crdtkv.transfer import importing, lifetimes
from crdtkv.transfer.record_file import Line
from crdtkv.transfer.record_writer import write_record
from crdtkv.transfer.records import record_of, type_in
from crdtkv.transfer.tally import Tally

pytestmark = pytest.mark.asyncio(loop_scope="session")

DAY = 86_400
SOON, LATER = (time.time() // DAY + 2) * DAY, (time.time() // DAY + 9) * DAY
SKETCH = {"type": "hll", "value": 1, "sketch": "000101"}
CONTENTS = [
    {"value": 1},
    SKETCH,
    {"type": "board", "scores": [{"value": "m", "score": 2**64 - 2}]},
    *({"type": tag, "value": 3} for tag in ("lww", "counter", "maxreg", "minreg")),
    *({"type": tag, "value": True} for tag in ("flag", "dwflag")),
    *({"type": tag, "members": [{"value": 1}]} for tag in ("set", "rwset", "gset")),
]


@pytest.fixture(autouse=True)
def any_latency(monkeypatch):
    monkeypatch.setattr(lifetimes, "TOLERANCE_S", 3600)


def in_whole_days(item):
    if isinstance(item, dict):
        return {
            name: round(one / DAY) * DAY if name == "expires_at_s" else in_whole_days(one) for name, one in item.items()
        }
    return list(map(in_whole_days, item)) if isinstance(item, list) else item


async def check_round_trip(kv, record):
    assert [await write_record(kv, record) for _ in range(2)] == ["written", "unchanged"]
    entry = await kv.of_type(type_in(record), record["key"]).entry()
    assert in_whole_days(record_of(record["key"], entry.state, entry.expiries)) == record


@pytest.mark.parametrize("content", CONTENTS, ids=type_in)
async def test_an_expiry_is_added_shortened_and_removed(eu, content):
    for expiry in ({}, {"expires_at_s": LATER}, {"expires_at_s": SOON}, {}):
        await check_round_trip(eu, {"key": "lifetime", **content, **expiry})
        fields = [{"field": "f", **content, **expiry}]
        await check_round_trip(eu, {"key": "lifetime", "type": "map", "fields": fields, **expiry})


async def test_parts_keep_their_own_expiries(eu):
    parts = [{"value": 1, "expires_at_s": SOON}, {"value": 2}, {"value": 3, "expires_at_s": LATER}]
    for content in (
        {"value": 1, "siblings": parts},
        {"type": "set", "members": parts},
        {"type": "board", "scores": [{**part, "score": 1} for part in parts]},
        {"type": "map", "fields": [{**part, "field": str(part["value"])} for part in parts]},
    ):
        await check_round_trip(eu, {"key": "lifetime:parts", **content})


async def test_expired_members_are_not_written(eu):
    members = [{"value": "admin", "expires_at_s": 1}, {"value": "user"}]
    await write_record(eu, {"key": "lifetime:roles", "type": "set", "members": members})
    assert await eu.set("lifetime:roles").members() == {"user"}


async def test_a_sold_out_bounded_counter_is_no_failure(eu):
    assert await write_record(eu, {"key": "import:sold out", "type": "bcounter", "value": 0}) == "unchanged"


async def test_a_sketch_that_an_old_node_refuses_is_left_out(eu, monkeypatch):
    async def as_before_sketches(_, operation, arguments, *__, **___):
        elements_of(arguments, operation)

    monkeypatch.setattr(ValueRef, "write", as_before_sketches)
    assert await write_record(eu, {"key": "import:early", **SKETCH}) == "left_out"


async def test_a_lasting_outage_is_not_waited_out_for_every_record(eu, monkeypatch):
    tried = []

    async def unavailable(_, record, has_ttl, is_dry):
        tried.append(record)
        raise Unavailable(2, 0)

    monkeypatch.setattr(importing, "write_record", unavailable)
    monkeypatch.setattr(importing, "RETRY_FOR_S", 0)
    tally = Tally()
    await importing.Import(eu, "default", tally).run([Line({}, "line 1")] * 500)
    assert (len(tried), tally.counts["failed"]) == (1, 500)
