"""On a slow disk, no step of a repair or a scrub scans many entries."""

from dataclasses import replace

import pytest

from crdtkv.node.kernel.events import Received, TopologyChanged
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.short_pages import FIRST_PIECE_ROWS, scan_page
from crdtkv.wire.compat.repair import ANY_LEAF
from crdtkv.wire.node_messages import LeafReply, LeafRequest
from tests.unit.node.counted_rows import HEAD, QUIET, Counted, compare, numbered, pair, store
from tests.unit.node.slow_node import COLD, Disk, SlowNode

KEYS = numbered(b"k", 1500)


class SlowScans(Disk):
    """Scans turn out to be slow once `is_noticed` says so."""

    def __init__(self, is_noticed=lambda: True):
        super().__init__()
        self._is_noticed = is_noticed

    def page_rows(self, limit):
        return 2 if self._is_noticed() else limit


def most_read(cluster, name):
    """Return a list that receives the number of entries that each step of a node reads from now on."""
    handle, counts = cluster.cores[name].handle, []

    def counted(*arguments):
        before = cluster.reads[b"d"]
        effects = handle(*arguments)
        counts.append(cluster.reads[b"d"] - before)
        return effects

    cluster.cores[name].handle = counted
    return counts


@pytest.mark.long
@pytest.mark.interpreted
@pytest.mark.parametrize("slow", ["eu-1", "eu-2"], ids=["asking", "asked"])
@pytest.mark.parametrize("missed", [60, 1200], ids=["many short spans", "one long span"])
def test_an_exchange_reads_a_few_entries_per_step_and_completes(slow, missed):
    cluster, one, other = pair()
    keys = numbered(b"missed", missed)
    store(one, KEYS + keys[::2])
    store(other, KEYS + keys[1::2])
    cluster.cores[slow].parts.gate._store.gauge = SlowScans()
    counts = most_read(cluster, slow)
    assert compare(cluster, "eu-1", "eu-2", seconds=120)
    assert all(cluster.holders(HEAD + key) == ["eu-1", "eu-2"] for key in keys)
    assert 0 < max(counts) <= 4 * FIRST_PIECE_ROWS


def test_the_entries_of_a_comparison_are_read_in_the_background_first():
    node = SlowNode()
    key = storage_key_of(COLD)
    request = LeafRequest(7, 0, ANY_LEAF, ANY_LEAF, b"", key, [[key, bytes(16)]])
    assert node.core.parts.gate.need_of([request]).cold == [rows.data_row(key)]


def test_the_scrub_stops_as_soon_as_a_disk_that_seemed_fast_is_slow():
    cluster = Counted(partitions=1, repair=QUIET)
    cluster.fill(KEYS)
    cluster.parts.gate._store.gauge = SlowScans(lambda: cluster.reads[b"d"] > 0)
    cluster.parts.anti_entropy.builder.build()
    assert cluster.reads[b"d"] == FIRST_PIECE_ROWS


@pytest.mark.parametrize("limit_bytes", [1, 3000, 1 << 20])
@pytest.mark.parametrize("limit", [1, 32, 33, 100, 101])
def test_on_a_fast_disk_the_pieces_add_up_to_one_scan(limit, limit_bytes):
    cluster = Counted(partitions=1, repair=QUIET)
    cluster.fill(KEYS[:100])
    disk, (start, stop) = cluster.parts.gate._store, rows.partition_range(0, 1)
    whole = disk.scan(start, stop, limit, limit_bytes)
    assert scan_page(disk, start, stop, limit, 1, limit_bytes) == (whole, limit > 100 and limit_bytes == 1 << 20)


@pytest.mark.parametrize(("epochs", "answered"), [(0, [0, 1, 2]), (1, [0])], ids=["same topology", "new topology"])
def test_the_leaf_requests_of_one_frame_are_answered_in_turn_under_their_topology(epochs, answered):
    cluster, one, _ = pair()
    store(one, KEYS[:50])
    cluster.handle("eu-1")
    core = cluster.cores["eu-1"]
    core.parts.gate._store.gauge = SlowScans()
    cluster.sent.clear()

    def replies():
        return [message.id for _, _, message in cluster.sent if isinstance(message, LeafReply)]

    requests = [LeafRequest(number, 0, ANY_LEAF, ANY_LEAF, b"", None, []) for number in range(3)]
    cluster.handle("eu-1", Received("eu-2", core.topology.epoch, requests))
    assert (replies(), core.next_timer()) == ([0], cluster.now_s)
    cluster.handle("eu-1", TopologyChanged(replace(core.topology, epoch=core.topology.epoch + epochs)))
    cluster.handle("eu-1")
    assert replies() == answered
