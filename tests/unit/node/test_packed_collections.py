"""A node parses only the members that a request uses, and its cache counts those."""

import gc
import math
import tracemalloc

import pytest

from crdtkv.crdt.dotted import Payload
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.part_views import PartValues
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.node.replica.entry_cache import EntryCache, Held
from crdtkv.wire.client_messages import QueryRequest
from tests.unit.node.one_node import CLIENT
from tests.unit.node.several_nodes import Cluster, config

pytestmark = pytest.mark.interpreted

MEMBERS = [cbor.encode_value(f"member-{number}") for number in range(1000)]
WRITES = {
    "set": lambda members: ["add", *members],
    "board": lambda members: ["set", *(part for member in members for part in (member, sum(member)))],
    "map": lambda members: ["update", [], "batch", *(["lww", member, "put", b"\1"] for member in members)],
}
HOUR_MS = 3_600_000


@pytest.fixture
def parsed(monkeypatch):
    """Return a list that grows with each member that is parsed."""
    calls, parse = [], Payload.group_from_wire
    monkeypatch.setattr(Payload, "group_from_wire", lambda payload, wire: calls.append(1) or parse(payload, wire))
    return calls


def filled(type_tag, ttl_ms=None):
    cluster, key = Cluster(config(3, storage={"entry_cache_mib": 1})), identity_of("default", type_tag, "many")
    for members in (MEMBERS[:100], MEMBERS[100:-1], MEMBERS[-1:]):
        cluster.mutate(*WRITES[type_tag](members), key=key, ttl_ms=ttl_ms)
    return cluster, key


@pytest.mark.parametrize("type_tag", WRITES)
def test_writes_to_a_collection_that_is_not_cached_parse_few_members(type_tag, parsed):
    cluster, key = filled(type_tag)
    for core in cluster.cores.values():
        core.parts.replica.entries.forget_cached()
    parsed.clear()
    cluster.mutate(*WRITES[type_tag]([MEMBERS[500]]), key=key)
    cluster.mutate(*(["update", []] if type_tag == "map" else []), "remove", MEMBERS[700], key=key)
    assert len(parsed) < 50
    assert cluster.read(key).state.count == 999


@pytest.mark.parametrize("ttl_ms", [None, HOUR_MS, 3 * HOUR_MS])
@pytest.mark.parametrize("type_tag", WRITES)
def test_a_key_expiry_makes_no_write_or_read_pass_over_the_members(monkeypatch, type_tag, ttl_ms, parsed):
    cluster, key = filled(type_tag, ttl_ms)
    cluster.mutate("set_expiry", key=key, ttl_ms=2 * HOUR_MS)
    cluster.read(key)
    parsed.clear()
    with monkeypatch.context() as patch:
        patch.setattr(PartValues, "__iter__", None)
        cluster.mutate(*WRITES[type_tag]([MEMBERS[500]]), key=key, ttl_ms=ttl_ms)
        read = cluster.read(key)
    assert len(parsed) < 50
    assert read == Entry.from_bytes(cluster.stored(cluster.homes[0], key)).at(0)


def test_an_evicted_board_knows_its_size_and_its_leaders(parsed):
    cluster, key = filled("board")

    def answers():
        queries = [[[], "size"], [[], "range", 0, -math.inf, math.inf, None, 10]]
        cluster.handle("eu-1", Received(CLIENT, 0, [QueryRequest(1, key, one, "ONE", 1000) for one in queries]))
        return cluster.answers.pop(), cluster.answers.pop()

    before = answers()
    for number in range(40):
        cluster.mutate("put", bytes(100_000), key=identity_of("default", "register", f"{number}"))
    parsed.clear()
    assert answers() == before
    assert not parsed


@pytest.mark.parametrize("members", [40, 300])
@pytest.mark.parametrize("type_tag", WRITES)
def test_parsed_collections_stay_near_the_size_of_the_cache(type_tag, members):
    cluster, key = Cluster(), identity_of("default", type_tag, "many")
    cluster.mutate(*WRITES[type_tag](MEMBERS[:members]), key=key)
    data, cache = cluster.stored(cluster.homes[0], key), EntryCache(2**20)
    tracemalloc.start()
    try:
        for number in range(5000 // members):
            entry = Entry.from_bytes(data)
            cache.put(b"%d" % number, Held(len(data), 0, None, False, entry))
            assert entry.state.dots()
        gc.collect()
        assert tracemalloc.get_traced_memory()[0] < 1.75 * 2**20
    finally:
        tracemalloc.stop()
    assert cache.has(b"0")
