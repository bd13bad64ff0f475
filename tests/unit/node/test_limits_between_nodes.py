"""Rows of `docs/reference/limits.md` that concern repair and other data centers, at twice their limit."""

from collections import Counter

import pytest

from crdtkv.config.memory import MIB, budget_of
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.merkle.forest import LEAVES
from crdtkv.node.geo_replication import anti_entropy
from crdtkv.node.geo_rpc import bus_link
from crdtkv.node.kernel.events import Received
from crdtkv.node.repair.exchange import ExchangeCall
from crdtkv.node.replica.comparison_marks import EXCHANGE
from crdtkv.storage import rows
from crdtkv.wire.client_messages import MutateRequest
from tests.unit.node.counted_rows import Counted, compare, entry, numbered, store
from tests.unit.node.several_nodes import CLIENT
from tests.unit.node.test_growing_trees import resize
from tests.unit.node.two_datacenters import World

VALUE = cbor.encode_value(bytes(MIB // 4))
THERE = {"there": {"datacenters": ["us"]}}


class Weighed(World):
    """`heaviest` has the most bytes that one step has sent to one node of the other data center."""

    heaviest = 0

    def step(self, name, *events):
        effects, sizes = super().step(name, *events), Counter()
        for send in effects.held_bus:
            sizes[send.node] += len(send.payload)
        self.heaviest = max([self.heaviest, *sizes.values()])
        return effects

    def burst(self, count, bucket, level):
        """Put large values at once; count the outcomes."""
        numbers = range(len(self.outcomes) + 1, len(self.outcomes) + 1 + count)
        outcomes = [self.expect(n) for n in numbers]
        keys = {n: identity_of(bucket, "register", str(n)) for n in numbers}
        puts = [MutateRequest(n, key, "put", [VALUE], None, 0, level, 5000) for n, key in keys.items()]
        self.step("eu-1", Received(CLIENT, 0, puts))
        self.settle(2)
        return Counter(repr(outcome).split()[0] for outcome in outcomes)


@pytest.mark.interpreted
@pytest.mark.parametrize(("count", "bucket", "level"), [(8, "there", "ONE"), (3 * 8, "default", "EACH_QUORUM")])
def test_requests_beyond_a_step_are_deferred(monkeypatch, count, bucket, level):
    monkeypatch.setattr(bus_link, "BYTES_A_STEP", bus_link.BYTES_A_STEP // 8)
    world = Weighed(buckets=THERE)
    assert world.burst(count, bucket, level) == {"ok": count}
    assert MIB <= world.heaviest < MIB + len(VALUE)


@pytest.mark.parametrize(("bucket", "level"), [("there", "ONE"), ("default", "EACH_QUORUM")])
def test_what_waits_for_another_data_center_is_refused_and_gives_its_room_back(bucket, level):
    world, fit = Weighed(buckets=THERE, storage={"memory_mib": 256}), budget_of(256).remote_bytes // len(VALUE) + 1
    for _ in range(2):
        assert world.burst(2 * fit, bucket, level) == {"ok": fit, "overloaded": fit}


def test_segments_hold_more_entries_and_still_show_a_difference():
    cluster = Counted(3, partitions=1)
    for core in cluster.cores.values():
        core.parts.anti_entropy.builder._segments_max = 256
        store(core, numbered(b"k", 512))
        assert LEAVES << resize(core, 1) == 256
    store(cluster.cores["eu-2"], [b"missed"])
    assert compare(cluster, "eu-1", "eu-2")
    assert len(cluster.stores["eu-1"].scan_keys(*rows.DATA_RANGE, 1000)) == 513


@pytest.fixture
def exchanges(monkeypatch):
    """For each exchange that has repaired something: its trees, entries and bytes."""
    seen, end = [], ExchangeCall._end

    def noted(call):
        found = call._findings
        if found.differences:
            seen.append((len(call._ranks), found.differences, found.moved_bytes))
        end(call)

    monkeypatch.setattr(ExchangeCall, "_end", noted)
    return seen


@pytest.mark.interpreted
@pytest.mark.parametrize("holder", ["asking", "asked"])
@pytest.mark.parametrize("exceeded", ["trees", "entries", "bytes"])
@pytest.mark.parametrize(
    ("kind", "trees", "entries", "size"),
    [("local", 8, 2000, 4 * MIB), ("remote", 8, 1000, MIB // 2), ("session", 32, 1000, 4 * MIB)],
)
def test_an_exchange_leaves_the_rest_to_the_next(exchanges, monkeypatch, kind, trees, entries, size, exceeded, holder):
    assert anti_entropy._LARGE == (32, 16_000, 4 * MIB)
    monkeypatch.setattr(anti_entropy, "_LARGE", (32, 1000, 4 * MIB))  # 32,000 entries would take too long
    partitions, count, value_bytes = {
        "trees": (2 * trees, 4 * trees, 1),
        "entries": (1, 2 * entries + 1, 1),
        "bytes": (8, 2 * size // 200_000 + 1, 200_000),
    }[exceeded]
    world = World(partitions=partitions, geo={"compare_interval_s": 2 if kind == "remote" else 3600})
    sides = (["eu-1"], ["eu-2"]) if kind == "local" else (["eu-1", "eu-2", "eu-3"], ["us-1", "us-2", "us-3"])
    full, empty = sides if holder == "asking" else sides[::-1]
    for name in full:
        store(world.cores[name], numbered(b"k", count), entry("v" * value_bytes, 1))
    if kind == "local":
        world.cores["eu-1"].parts.anti_entropy.begin_full_comparison("eu-2")
    elif kind == "session":
        # The first replica of a partition would copy it, not compare it.
        world.cores[world.cores["eu-1"].parts.kernel.cluster.replicas(0)[1]].parts.marks.set("us", EXCHANGE)
    world.settle(10)
    assert len(world.stores[empty[0]].scan_keys(*rows.DATA_RANGE, 10_000)) == count
    assert exchanges
    for in_trees, differences, moved_bytes in exchanges:
        assert in_trees <= trees
        assert differences <= 2000  # as many fit into one answer
        assert moved_bytes <= size + 400_000
