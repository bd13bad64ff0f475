"""Range reads through both clients and the CLI, with and without key indexes."""

import asyncio
import json

import pytest
import pytest_asyncio

import crdtkv.sync
from crdtkv.client import ranges, scanning
from crdtkv.errors import InvalidKey, InvalidRequest
from crdtkv.features import features_of
from crdtkv.ids import identity_of
from crdtkv.resp.families.listing import literal_prefix
from crdtkv.ring.token import partition_at, storage_key_of
from crdtkv.version import CLUSTER_VERSION

from . import program

pytestmark = pytest.mark.asyncio(loop_scope="session")

PREFIX = "ranged:"
KEYS = [f"{PREFIX}{number:02}" for number in range(12)]


@pytest_asyncio.fixture(scope="module", loop_scope="session", autouse=True)
async def keys(eu):
    for key in KEYS:
        await eu.put(key, key.upper(), consistency="LOCAL_ALL")
        await eu.put(key + "-deleted", 0, consistency="LOCAL_ALL")
        await eu.delete(key + "-deleted", consistency="LOCAL_ALL")


@pytest.mark.parametrize(
    ("options", "expected"),
    [
        ({}, KEYS),
        ({"start": KEYS[2], "end": KEYS[9], "consistency": "ONE"}, KEYS[2:9]),
        ({"start": KEYS[2], "end": KEYS[9], "reverse": True}, KEYS[8:1:-1]),
        ({"after": KEYS[2], "limit": 7, "consistency": "LOCAL_ALL"}, KEYS[3:10]),
        ({"after": KEYS[2], "reverse": True, "limit": 1}, [KEYS[1]]),
        ({"start": KEYS[2], "end": KEYS[2]}, []),
    ],
)
async def test_a_range_returns_live_keys_in_order(eu, monkeypatch, options, expected):
    monkeypatch.setattr(scanning, "PAGE_ROWS", 5)
    found = [(key, entry.value) async for key, entry in eu.range(prefix=PREFIX, **options)]
    assert found == [(key, key.upper()) for key in expected]
    for reader in (eu, eu.session()):
        assert [key async for key in reader.range_keys(prefix=PREFIX, **options)] == expected


async def test_a_range_does_not_receive_a_run_of_deleted_keys(eu, monkeypatch):
    for number in range(20):
        await eu.put(f"skipped:{number:02}", 0, consistency="LOCAL_ALL")
        await eu.delete(f"skipped:{number:02}", consistency="LOCAL_ALL")
    await eu.put("skipped:live", 1)
    live, received = scanning.live, []
    monkeypatch.setattr(scanning, "live", lambda rows, codec: received.extend(rows) or live(rows, codec))
    assert [key async for key, _ in eu.range(prefix="skipped:", limit=1)] == ["skipped:live"]
    assert len(received) < 20


@pytest.mark.parametrize("step", [1, -1])
async def test_a_range_is_right_without_an_index(eu, monkeypatch, step):
    monkeypatch.setattr(features_of(CLUSTER_VERSION), "key_index", False)
    monkeypatch.setattr(ranges, "UNINDEXED_PAGE_ROWS", 4)
    found = eu.range_keys(KEYS[1], KEYS[11], prefix=PREFIX, reverse=step < 0)
    assert [key async for key in found] == KEYS[1:11][::step]


async def test_a_scan_of_few_keys_needs_no_request_per_partition_and_keeps_ring_order(eu, monkeypatch):
    expected = sorted(KEYS, key=lambda key: storage_key_of(identity_of("default", "register", key)))
    assert [key async for key, _ in eu.scan(PREFIX, after=expected[4])] == expected[5:]
    monkeypatch.delattr(scanning, "by_partition")
    assert [key async for key, _ in eu.scan(PREFIX, limit=5)] == expected[:5]


async def test_a_scan_with_a_small_limit_asks_for_more_after_each_partition_without_live_keys(eu, monkeypatch):
    read, sizes = scanning._read_from, []

    def counted(executor, start, *more):
        sizes.append(start.page_rows)
        return read(executor, start, *more)

    monkeypatch.setattr(scanning, "_read_from", counted)
    assert [key async for key, _ in eu.session().scan("ranged:03-", limit=1)] == []
    assert (sizes[:2], sizes[-1]) == ([1, 2], scanning.PAGE_ROWS)


async def test_invalid_ranges_are_refused(eu):
    for options in ({"start": "b", "end": "a"}, {"limit": 0}, {"reverse": "no"}, {"start": 1}, {"end": "x" * 1025}):
        with pytest.raises((InvalidRequest, InvalidKey)):
            eu.range(**options)
    with pytest.raises(InvalidRequest, match="one type"):
        eu.keys_of(None).range()
    with pytest.raises(InvalidRequest, match="LINEARIZABLE"):
        await anext(eu.range(consistency="LINEARIZABLE"))


async def test_the_synchronous_client_reads_ranges(cluster):
    def read():
        with crdtkv.sync.connect(cluster.config, datacenter="eu") as kv:
            return [*kv.range_keys(prefix=PREFIX)], [entry.value for _, entry in kv.range(KEYS[3], limit=1)]

    assert await asyncio.to_thread(read) == (KEYS, [KEYS[3].upper()])


async def test_the_cli_reads_ranges(cluster):
    options = ("--reverse", "--limit", "2", "--keys-only", "--json")
    listed = await program.run("range", KEYS[0], KEYS[5], *options, cwd=cluster.directory)
    assert [json.loads(line) for line in listed.out.splitlines()] == [{"key": KEYS[4]}, {"key": KEYS[3]}]
    table = await program.run("range", "--prefix", PREFIX, "--after", KEYS[10], cwd=cluster.directory)
    assert KEYS[11].upper() in table.out
    assert KEYS[10] not in table.out


@pytest.mark.parametrize("pattern", [b"ranged:03-*", b"ranged:03-?x", b"ranged:03-[d]*", rb"ranged\:03\-*"])
async def test_a_redis_pattern_reads_only_its_literal_prefix(eu, pattern):
    identity = identity_of("default", "register", "ranged:03-deleted")
    partition, prefix = partition_at(identity, eu.topology.partitions), literal_prefix(pattern)
    assert prefix == b"ranged:03-"
    assert [row[0] for row in await eu.entries_in(partition, prefix=prefix)] == [identity]
    assert await eu.entries_in(partition, prefix=prefix + b"x") == []
