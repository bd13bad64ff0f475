"""A new or emptied replica copies pages of entries; a former one hands its pages over."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.hashing import digest_of
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import DiskSpace, Received, TopologyChanged
from crdtkv.node.repair.copying import FIRST_PAGE_ROWS, Copying
from crdtkv.node.replica.replica import Replica
from crdtkv.node.tombstone_gc.old_copy import OldCopy
from crdtkv.ring.token import identity_in, storage_key_of
from crdtkv.ring.topology import FILLING
from crdtkv.sim.monitors.derived_rows import mismatch
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.bulk_messages import CheckHeld, ReadShard
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import DigestReply, GiveEntries, LeafRequest, PartitionRows, Refusal, RootsRequest
from tests.unit.node.bulk_data import AP, AT, derived, merge_into, mixed, plain, written
from tests.unit.node.several_nodes import Ring

#: Pages of 64 entries.
RATE = {"max_mib_per_s": 4}


def filled(entries: dict[bytes, Entry], **sections: Any) -> Ring:
    ring = Ring(**{"repair": RATE, **sections})
    merge_into(ring, entries)
    ring.run(0.25)
    ring.sent.clear()
    return ring


def move(ring: Ring) -> tuple[str, str]:
    """Begin to move the only partition; return the node that loses it, and the one that gains it."""
    former, new = ring.homes[0], ring.fallback
    ring.change("weight", former, 0)
    return former, new


def run_until(ring: Ring, holds: Callable[[], object]) -> None:
    for _ in range(400):
        if holds():
            return
        ring.run(0.25)
    raise AssertionError("it does not happen")


def finish(ring: Ring) -> None:
    run_until(ring, lambda: not ring.topology.phase)
    run_until(ring, lambda: not any(core.parts.cleanup.is_due for core in ring.cores.values()))


def sent(ring: Ring, kind: type) -> list[Any]:
    return [message for _, _, message in ring.sent if isinstance(message, kind)]


def rows_copied(ring: Ring) -> int:
    return sum(len(page.rows) for page in sent(ring, PartitionRows))


def count_of(ring: Ring, name: str) -> int:
    return len(ring.stores[name].scan_keys(*rows.DATA_RANGE, 100_000))


def hold_after_two_pages(ring: Ring) -> list[tuple[str, PartitionRows]]:
    """Keep all later pages from arriving; return the list in which they collect, with their senders."""
    held: list[tuple[str, PartitionRows]] = []

    def loses(sender: str, _: str, message: Message) -> bool:
        if isinstance(message, PartitionRows) and len(sent(ring, PartitionRows)) >= 2:
            held.append((sender, message))
            return True
        return False

    ring.loses = loses
    return held


def stopped_in_the_copy(count: int = 300) -> tuple[Ring, str, str, PartitionRows]:
    """Return a ring, its new replica, and the third page with its source; the page has not arrived."""
    ring = filled(plain(count))
    held = hold_after_two_pages(ring)
    _, new = move(ring)
    run_until(ring, lambda: held)
    ring.loses = lambda *_: False
    return ring, new, *held[0]


def test_a_new_replica_gets_each_entry_once_and_the_former_one_sends_only_digests() -> None:
    ring = filled(mixed(30))
    entries = derived(ring, ring.homes[0])["entries"]
    former, new = move(ring)
    finish(ring)
    assert derived(ring, new)["entries"] == entries
    assert rows_copied(ring) == ring.counted("entries_copied") == ring.counted("entries_released") == 240
    assert sent(ring, LeafRequest) == sent(ring, GiveEntries) == []
    assert count_of(ring, former) == 0
    assert ring.stores[new].get(rows.COPIED_UNTIL) is None


@pytest.mark.interpreted
def test_copying_leaves_what_comparing_and_merging_leave(monkeypatch: pytest.MonkeyPatch) -> None:
    def moved() -> tuple[dict[str, object], int]:
        ring = filled(mixed(12))
        ring.cores[ring.fallback].parts.replica.entries.changes.begin(1)
        _, new = move(ring)
        finish(ring)
        ring.cores[new].parts.replica.entries.forget_cached()
        return derived(ring, new), ring.counted("entries_copied")

    copied, count = moved()
    monkeypatch.setattr(Copying, "begin", lambda *_: None)
    monkeypatch.setattr(Replica, "_store_new", lambda *_: False)
    assert (copied, 0) == moved()
    assert count == 96
    assert copied["clock"] == AT + 1011


def test_a_learner_copies_its_shards() -> None:
    ring = filled(plain(200))
    emptied = ring.homes[1]
    ring.stop(emptied)
    ring.stores[emptied] = MemoryStore()
    ring.start(emptied, incarnation=77)
    ring.run(10)
    assert ring.counted("learners_promoted") == 1
    assert ring.counted("entries_copied") == count_of(ring, emptied) == 200
    assert ring.counted("merkle_repaired") == 0


def test_a_node_in_a_session_with_the_new_replica_brings_it_nothing_during_the_copy() -> None:
    """As a node does that has dropped hints for it."""
    ring = filled(plain(600), repair={"max_mib_per_s": 0.02})
    former, new = move(ring)
    run_until(ring, lambda: rows_copied(ring))
    anti_entropy = ring.cores[former].parts.anti_entropy
    anti_entropy.begin_full_comparison(new)
    run_until(ring, lambda: not anti_entropy.full_comparisons)
    assert ring.counted("entries_copied") == count_of(ring, new) == 600
    assert sent(ring, GiveEntries) == []


def test_a_copy_that_has_stalled_keeps_no_other_node_from_comparing() -> None:
    ring, new, source, _ = stopped_in_the_copy()
    ring.loses = lambda sender, _, message: sender == new and isinstance(message, ReadShard | RootsRequest)
    anti_entropy = ring.cores[source].parts.anti_entropy
    anti_entropy.begin_full_comparison(new)
    run_until(ring, lambda: not anti_entropy.full_comparisons)
    assert (count_of(ring, new), ring.cores[new].parts.anti_entropy.shards_to_copy) == (300, 1)


@pytest.mark.interpreted
def test_a_copy_waits_only_for_as_long_as_a_node_is_distrusted(monkeypatch: pytest.MonkeyPatch) -> None:
    ring = filled(plain(300))
    monkeypatch.setattr(OldCopy, "run_due", lambda _: None)
    cluster = ring.cores[ring.fallback].parts.kernel.cluster
    cluster.distrusted = frozenset(ring.homes[:1])
    move(ring)
    ring.run(0.25)
    assert rows_copied(ring) == 0
    cluster.distrusted = frozenset()
    ring.run(0.25)
    assert rows_copied(ring) > 0


def test_a_learner_that_has_its_entries_reads_one_small_page() -> None:
    ring = filled(plain(200))
    name = ring.homes[1]
    ring.stop(name)
    ring.start(name, incarnation=77)
    ring.run(10)
    assert ring.counted("learners_promoted") == 1
    assert rows_copied(ring) == FIRST_PAGE_ROWS


def test_a_page_undoes_no_write_or_deletion_that_arrived_before_it() -> None:
    ring, new, source, page = stopped_in_the_copy()
    changed, deleted = (identity_in(row[0]) for row in page.rows[:2])
    ring.mutate("put", b"\x01", key=changed)
    ring.mutate("delete", key=deleted)
    newer = [ring.stored(new, key) for key in (changed, deleted)]
    ring.handle(new, Received(source, ring.topology.epoch, [page]))
    assert count_of(ring, new) >= FIRST_PAGE_ROWS + 2 * 64
    assert [ring.stored(new, key) for key in (changed, deleted)] == newer
    assert None not in newer


def test_a_page_whose_request_has_timed_out_is_ignored() -> None:
    """It may be older than a collection of tombstones."""
    ring, new, source, page = stopped_in_the_copy()
    finish(ring)
    gone = identity_of("default", "register", "collected")
    late = page._replace(rows=[[storage_key_of(gone), written("register", "put", b"\x01").to_bytes()]])
    ring.handle(new, Received(source, ring.topology.epoch, [late]))
    assert ring.holders(gone) == []


def test_a_copy_continues_where_it_was_after_a_restart() -> None:
    ring, new, _, _ = stopped_in_the_copy()
    ring.stop(new)
    ring.start(new)
    finish(ring)
    assert rows_copied(ring) == count_of(ring, new) == 300


def test_a_copy_does_not_wait_for_a_source_that_has_stopped() -> None:
    ring, new, source, _ = stopped_in_the_copy()
    ring.stop(source)
    ring.run(3)
    assert rows_copied(ring) == count_of(ring, new) == 300


def test_a_copy_continues_at_another_replica_if_its_source_is_silent() -> None:
    ring, new, source, _ = stopped_in_the_copy()
    ring.loses = lambda _, receiver, message: receiver == source and isinstance(message, ReadShard)
    finish(ring)
    assert rows_copied(ring) == count_of(ring, new) == 300


@pytest.mark.parametrize(
    "damage",
    [
        {"rows": [b"no row"]},
        {"rows": [[b"no key", b"no entry"]]},
        {"rows": [[storage_key_of(identity_of("default", "register", "x")), b"no entry"]]},
        {"rows": [[storage_key_of(identity_of("default", "set", "x")), written("lww", "put", b"\x01").to_bytes()]]},
        {"end": b"\0"},
    ],
)
def test_a_damaged_page_is_dropped_and_another_replica_is_asked(damage: dict[str, Any]) -> None:
    ring, new, source, page = stopped_in_the_copy()
    ring.sent.clear()
    ring.handle(new, Received(source, ring.topology.epoch, [page._replace(**damage)]))
    finish(ring)
    assert ring.counted("junk_messages") == 1
    assert source not in [receiver for _, receiver, message in ring.sent if isinstance(message, ReadShard)]
    assert count_of(ring, new) == 300


def test_an_entry_with_a_lost_dot_of_the_new_replica_renews_its_incarnation() -> None:
    ring = filled(plain(3))
    replica = ring.cores[ring.fallback].parts.replica
    before = replica.incarnation
    merge_into(ring, {identity_of("default", "register", "own"): written("register", "put", b"", actor=replica.actor)})
    move(ring)
    finish(ring)
    assert replica.incarnation != before


def test_a_full_disk_stops_the_copy_until_there_is_room() -> None:
    ring, new, source, page = stopped_in_the_copy()
    ring.handle(new, DiskSpace(False, 99), Received(source, ring.topology.epoch, [page]))
    ring.sent.clear()
    ring.run(3)
    assert (ring.topology.phase, sent(ring, ReadShard), count_of(ring, new)) == (FILLING, [], FIRST_PAGE_ROWS + 64)
    ring.handle(new, DiskSpace(True, 50))
    finish(ring)
    assert count_of(ring, new) == 300


def test_the_copy_keeps_to_the_rate_limit() -> None:
    large = {identity_of("default", "register", f"k{n}"): written("register", "put", bytes(32_768)) for n in range(16)}
    ring = filled(large, repair={"max_mib_per_s": 0.125})  # four entries a second
    _, new = move(ring)
    ring.run(2)
    assert 4 <= count_of(ring, new) <= 10
    finish(ring)
    assert ring.counted("entries_copied") == 16


def test_only_the_buckets_of_a_shard_are_copied() -> None:
    ring = filled(plain(40) | plain(40, "narrow"), buckets={"narrow": {"replication_factor": 1}})
    former, new = ring.homes[2], ring.fallback
    ring.change("weight", former, 0)
    finish(ring)
    assert rows_copied(ring) == count_of(ring, new) == 40
    narrow = ring.cores[new].parts.keys.from_peer(identity_of("narrow", "register", "k0")).shard
    for shard in (narrow, 12345):
        ring.handle(new, Received(former, ring.topology.epoch, [ReadShard(5, shard, b"", 10)]))
        assert ring.sent[-1] == (new, former, Refusal(5, "moved", []))


def test_an_entry_of_another_shard_in_a_page_is_not_stored() -> None:
    ring, new, source, page = stopped_in_the_copy()
    foreign = identity_of("undeclared", "register", "k")
    row = [storage_key_of(foreign), written("register", "put", b"\x01").to_bytes()]
    ring.handle(new, Received(source, ring.topology.epoch, [page._replace(rows=[row, *page.rows])]))
    assert ring.holders(foreign) == []


def test_a_former_replica_gives_what_only_it_holds_before_it_drops_it() -> None:
    ring = filled(plain(20))
    ring.loses = lambda _, __, message: isinstance(message, CheckHeld)
    former, _ = move(ring)
    run_until(ring, lambda: not ring.topology.phase)
    parts, key = ring.cores[former].parts, identity_of("default", "register", "k7")
    parts.replica.merge(parts.keys.from_peer(key), written("register", "put", b"\x02", actor=AP))
    both = ring.stored(former, key)
    ring.loses = lambda *_: False
    finish(ring)
    assert [ring.stored(name, key) for name in ring.homes] == [both] * 3
    assert [len(message.entries) for message in sent(ring, GiveEntries)] == [1] * 3
    assert count_of(ring, former) == 0


def test_before_cluster_version_3_only_earlier_messages_are_sent() -> None:
    ring = filled(plain(50))
    ring.topology = replace(ring.topology, cluster_version=2, epoch=ring.topology.epoch + 1)
    for name in ring.names:
        ring.stop(name)
        ring.stores[name].delete(rows.TOPOLOGY)
    for name in ring.names:
        ring.start(name)
        ring.handle(name, TopologyChanged(ring.topology))
    ring.run(3)
    former, new = move(ring)
    finish(ring)
    assert sent(ring, ReadShard) == sent(ring, CheckHeld) == []
    assert (count_of(ring, former), count_of(ring, new)) == (0, 50)


@pytest.mark.interpreted
def test_copying_waits_for_a_stalled_store() -> None:
    ring = filled(plain(300))
    new = ring.fallback
    gauge = ring.cores[new].parts.gate._gauge
    gauge.is_stalled = lambda: True
    move(ring)
    ring.run(3)
    assert count_of(ring, new) == 0
    gauge.is_stalled = lambda: False
    ring.run(3)
    assert count_of(ring, new) == 300


def test_a_home_replica_answers_a_handover_from_its_tree_unless_that_differs() -> None:
    ring = filled(plain(600))
    home, other = ring.homes[:2]
    found = [(rows.storage_key_in(row), entry) for row, entry in ring.stores[home].scan(*rows.DATA_RANGE, 1000)]
    digests = [digest_of(*row) for row in found]
    store, scan = ring.stores[home], ring.stores[home].scan
    read: list[int] = []
    store.scan = lambda *arguments: (page := scan(*arguments), read.append(len(page)))[0]

    def lacking(after: bytes, end: bytes | None, named: list[bytes]) -> list[object]:
        read.clear()
        ring.handle(home, Received(other, ring.topology.epoch, [CheckHeld(5, 0, after, end, b"".join(named))]))
        return ring.sent[-1][2].different

    for first, last in ((0, 600), (0, 301), (100, 477), (333, 600)):
        span = found[first - 1][0] if first else b"", found[last - 1][0] if last < 600 else None
        assert lacking(*span, digests[first:last]) == []
        assert sum(read) < 20
        assert lacking(*span, [bytes(16), *digests[first + 1 : last]]) == [0]
        assert lacking(*span, [*digests[first:last], b"\1" * 16]) == [last - first]


def test_a_former_replica_is_left_with_no_row_of_any_kind_of_entry() -> None:
    ring = filled(mixed(12))
    former = ring.homes[0]
    for elements in ([bytes([number]) * 30 for number in range(200)], [b"first"], [b"second"]):
        ring.mutate("add", *elements, key=identity_of("default", "set", "patched"), at=ring.homes[1])
    ring.mutate("put", b"\x01", key=identity_of("default", "register", "own"), at=former)
    replica = ring.cores[former].parts.replica
    actor = replica.actor
    assert ring.stores[former].scan_keys(*rows.PATCH_RANGE, 1)
    move(ring)
    finish(ring)
    assert {row[:1] for row in ring.stores[former].scan_keys(b"", b"\xff", 1000)}.isdisjoint(b"d e j k t".split())
    assert not any(replica.entries.get(storage_key_of(identity)) for identity in mixed(12))
    assert (len(replica.entries.tombstones), replica.actor == actor) == (0, False)


def test_an_entry_that_changes_during_its_handover_is_kept() -> None:
    ring = filled(plain(20))
    held: list[tuple[str, Message]] = []
    former, _ = move(ring)
    ring.loses = lambda sender, _, message: isinstance(message, DigestReply) and not held.append((sender, message))
    run_until(ring, lambda: len(held) == 3)
    parts, key = ring.cores[former].parts, identity_of("default", "register", "k7")
    parts.replica.merge(parts.keys.from_peer(key), written("register", "put", b"\x02", actor=AP))
    for sender, message in held[:3]:
        ring.handle(former, Received(sender, ring.topology.epoch, [message]))
    assert count_of(ring, former) == 1
    assert former in ring.holders(key)


@pytest.mark.parametrize("segment_entries", [16, 2**-12])
def test_the_stored_trees_match_after_pages(segment_entries: float) -> None:
    ring = filled(plain(20), repair={"segment_entries": segment_entries, "rebuild_s": 0.25})
    ring.run(2)
    home, other = ring.homes[:2]
    page = sorted([storage_key_of(identity), entry.to_bytes()] for identity, entry in plain(700).items())
    ring.handle(home, Received(other, ring.topology.epoch, [GiveEntries(5, 0, [*page, page[-1]])]))
    assert count_of(ring, home) == 700
    assert mismatch(ring.stores[home], ring.cores[home].parts.kernel.cluster.shards) == ""


def test_a_new_replica_sizes_its_tree_by_the_first_page_without_waiting_for_the_scrub() -> None:
    ring = filled(plain(600), repair=RATE | {"segment_entries": 0.1, "rebuild_s": 3600})
    _, new = move(ring)
    finish(ring)
    assert rows_copied(ring) == 600
    assert 4 <= ring.cores[new].parts.anti_entropy.builder._forest.tree(0).segments.depth <= 6  # 5 fits best
    assert not sent(ring, LeafRequest)
    assert not ring.counted("merkle_trees_corrected")
