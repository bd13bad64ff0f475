"""Rows of `docs/reference/limits.md` at twice their limit, and the figures of its memory table."""

import asyncio
from collections import Counter
from functools import reduce
from pathlib import Path
from random import Random

import pytest

import crdtkv
from crdtkv.admin.http import HttpFace
from crdtkv.client.core import window
from crdtkv.client.core.retries import Retries
from crdtkv.client.core.retry_budget import RetryBudget
from crdtkv.config.memory import MIB, budget_of
from crdtkv.local.ports import free_ports
from crdtkv.node.kernel.events import Received, StreamMessage
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.patching import PatchingStore
from crdtkv.wire.client_messages import ErrorReply, MutateRequest
from crdtkv.wire.node_messages import ReadReplica
from tests.unit.client.core.test_window import Load
from tests.unit.node.one_node import CLIENT, OneNode, identity
from tests.unit.node.test_publishing import BATCH_MAX, publishing, put
from tests.unit.node.watcher import Watcher

PAGE = Path(__file__).parents[2] / "docs/reference/limits.md"
SMALLEST = {"memory_mib": 256}


def refusals(sent):
    return [message for message in sent.get(CLIENT, []) if isinstance(message, ErrorReply)]


async def test_data_beyond_a_limit_is_refused_with_that_limit_and_not_stored(tmp_path):
    async with crdtkv.embedded(tmp_path, timeout=30) as kv:
        for limit, call in [
            ("64", lambda: kv.bucket("b" * 128).put("k", 1)),
            ("1,?024", lambda: kv.put("k" * 2048, 1)),
            ("524,?288", lambda: kv.put("k", bytes(MIB))),
            ("16", lambda: kv.put("k", reduce(lambda value, _: [value], range(32), 1))),
            ("10,?000", lambda: kv.set("k").add(*range(20_000))),
            ("8", lambda: reduce(lambda outer, _: outer.map("k"), range(16), kv).counter("n").increment()),
            ("3,153,600,000", lambda: kv.put("k", 1, ttl=200 * 365 * 86_400)),
        ]:
            with pytest.raises(crdtkv.CrdtkvError, match=limit):
                await call()
        assert await kv.get("k") is None


def test_an_entry_stops_growing():
    node, key = OneNode(nodes=1, replicas=1), b"default\0set\0k"
    members = [b"%1024d" % number for number in range(1024)]
    refused = [refusals(node.mutate(key, "add", *members[at::8])) for at in range(8)]
    assert [[error.code for error in errors] for errors in refused] == [[]] * 4 + [["value_too_large"]] * 4


@pytest.mark.parametrize("limit", [16384, MIB])
def test_a_large_context_is_refused(limit):
    dots = [item for number in range(limit // 32) for item in (f"{'n' * 35}.{number:016x}", 2)]
    context = [dots, []] if limit == MIB else [[], dots]
    [error] = refusals(OneNode().ask(MutateRequest(1, identity("k"), "put", [b"v"], context, 0, "ONE", 1000)))
    assert f"at most {limit} bytes" in error.fields[0]


def test_the_admission_queue_refuses_with_a_short_delay():
    node = OneNode()
    writes = [MutateRequest(n, identity(str(n)), "put", [b"v"], None, 0, "ONE", 5000) for n in range(1, 1401)]
    node.step(Received(CLIENT, 1, writes[:400]))
    node.wait(0.1)  # 2,000 writes a second, so 500 may wait
    refused = refusals(node.step(Received(CLIENT, 1, writes[400:])))
    assert len(refused) == pytest.approx(500, abs=2)
    assert all(error.code == "overloaded" and 0 < error.fields[1] <= 500 for error in refused)


def test_the_queue_of_a_client_refuses(monkeypatch):
    monkeypatch.setattr(window, "QUEUE_MAX", 100)
    load = Load(limit=0)
    assert [isinstance(load.send(n).error, crdtkv.Overloaded) for n in range(200)] == [False] * 100 + [True] * 100


def test_retries_beyond_their_burst_are_delayed():
    budget, random = RetryBudget(), Random(0)
    waits = [Retries().wait_s(crdtkv.Overloaded("busy"), 0.0, 5.0, 3, budget, random) for _ in range(2000)]
    assert [0.5 <= wait_s <= 1 for wait_s in waits] == [False] * 1000 + [True] * 1000


def test_rows_that_were_read_ahead_in_vain_are_read_again():
    store, wanted = PatchingStore(MemoryStore(), MIB, ahead_bytes_max=400), [bytes([n]) for n in range(8)]
    values = [b"%100d" % n for n in range(8)]
    for row, value in zip(wanted, values, strict=True):
        store.put(row, value)
    for _ in range(2):
        slots = [store.ahead.want(row, []) for row in wanted]
        store.ahead.arrived(wanted, values)
        assert [slot.value for slot in slots] == values[:4] + [None] * 4
        assert [store.get(row) for row in wanted] == values
        for slot in slots:
            store.ahead.release(slot)


def test_the_oldest_large_entries_are_next_written_whole():
    disk, keys, pieces = MemoryStore(), [b"tokenNUM%d" % n for n in range(8)], [b"%10d" % n for n in range(100)]
    store = PatchingStore(disk, 100, known_bytes_max=4000)
    for key in keys:
        store.put_entry(key, pieces, 1000, False)
    changed = [*pieces[:-1], b"x" * 10]
    for key in reversed(keys):
        store.put_entry(key, changed, 1000, True)
    assert [rows.patched_in(row) for row, _ in disk.scan(*rows.PATCH_RANGE, 10)] == keys[4:]
    assert {store.get(rows.data_row(key)) for key in keys} == {b"".join(changed)}


async def test_http_connections_get_503_while_none_is_idle():
    [port], begun, writers = free_ports(1), asyncio.Queue(), []

    async def app(scope, receive, send):
        begun.put_nowait(None)
        while (await receive())["type"] != "http.disconnect":
            pass

    face = HttpFace("127.0.0.1", port)
    serving = asyncio.create_task(face.serve(app))
    for number in range(128):
        reader, writer = await asyncio.open_connection("127.0.0.1", port)
        writers.append(writer)
        if number < 64:
            writer.write(b"GET / HTTP/1.1\r\nhost: x\r\n\r\n")
            await begun.get()
        else:
            assert (await reader.read()).startswith(b"HTTP/1.1 503")
    for writer in writers:
        writer.close()
    face.stop()
    await serving


def test_requests_in_flight_are_refused():
    node, limit = OneNode(storage=SMALLEST), budget_of(256).calls
    refused = refusals(node.get(*map(str, range(2 * limit))))
    while len(node.core.admission):  # so many reads begin over several steps
        refused += refusals(node.step())
    assert [error.code for error in refused] == ["overloaded"] * limit


def test_one_step_reads_only_so_much_for_a_peer():
    node = OneNode()
    node.put("k", "v" * (MIB // 4))
    sent = node.from_node("eu-2", *[ReadReplica(number, identity("k")) for number in range(512)])
    assert Counter(type(message).__name__ for message in sent["eu-2"]) == {"ReplicaEntry": 256, "Refusal": 256}


def test_a_watch_behind_the_log_reads_all_its_keys_again():
    node = OneNode(limits={"watch_log_keys": 10})
    node.put("old", "v")
    watcher = Watcher(node)
    watcher.catch_up()
    for number in range(20):
        node.put(str(number), "v")
    assert len(watcher.catch_up()) == 21


def test_only_four_batches_are_being_published():
    assert len(put(publishing(), *map(str, range(8 * BATCH_MAX)))) == 4


def test_further_dead_letters_and_their_log_lines_are_only_counted():
    node = OneNode()
    node.host.notes.clear()
    node.step(*[StreamMessage("us", number, b"junk") for number in range(200)])
    assert node.counters["dead_letters"] == 200
    assert len(node.store.scan(*rows.DEAD_LETTER_RANGE, 200)) == 100
    assert len(node.host.notes) == 10


def test_each_row_of_the_memory_table_has_the_figures_of_a_limit():
    def shown(name, value):
        if name in ("calls", "hints", "watch_log_keys"):
            return f"{value:,}"
        mib = value * (8 if name == "segments" else 1) / MIB
        return f"{mib:.1f}" if mib < 10 else f"{mib:.0f}"

    budgets = [budget_of(mib) for mib in (256, 1024, 4096)]
    limits = [[shown(name, getattr(budget, name)) for budget in budgets] for name in budgets[0].__slots__]
    table = [line.split(" | ") for line in PAGE.read_text().splitlines() if line.count(" | ") == 5][1:]
    assert table
    assert [row for row in table if row[1:4] not in limits] == []
