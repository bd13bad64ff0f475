"""Tombstones of one data center: which nodes must agree before collection, and what a node may do afterwards."""

from dataclasses import replace

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.errors import StaleReplica
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import AMPLE, SPENT, DiskSpace, Received, TopologyChanged
from crdtkv.node.replica.tombstones import DROPPED_S
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.store import scan_all
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.collection_messages import RollCall, TombstoneBatch
from crdtkv.wire.node_messages import KeepHint, WriteReplica
from tests.unit.node.several_nodes import GRACE_S, KEY, STEP_S, Cluster, Ring, config, is_write


def is_drop(message):
    return isinstance(message, TombstoneBatch) and message.drops


def numbered(count):
    return [identity_of("default", "register", f"cart-{number}") for number in range(count)]


def status(cluster):
    return cluster.cores[cluster.homes[0]].parts.collection.snapshot


def batches(cluster):
    return [(receiver, message) for _, receiver, message in cluster.sent if isinstance(message, TombstoneBatch)]


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def test_a_tombstone_stays_for_the_grace_and_goes_when_all_have_agreed_long_enough(cluster: Cluster) -> None:
    cluster.mutate("put", b"books")
    cluster.mutate("delete")
    cluster.run(GRACE_S - 1)
    assert cluster.holders() == sorted(cluster.homes)
    assert cluster.counted("collection_rounds") == 0
    cluster.run(2 * GRACE_S + 5)
    assert cluster.holders() == []
    assert cluster.read() is None
    assert cluster.counted("tombstones_collected") == 3


def test_a_collected_key_leaves_no_row_and_no_share_of_the_merkle_tree(cluster: Cluster) -> None:
    cluster.run(30)
    empty = {name: core.parts.anti_entropy.roots() for name, core in cluster.cores.items()}
    cluster.mutate("put", b"books")
    cluster.mutate("delete")
    cluster.run(3 * GRACE_S)
    assert {name: core.parts.anti_entropy.roots() for name, core in cluster.cores.items()} == empty
    for store in cluster.stores.values():
        assert store.scan(*rows.DATA_RANGE, 10) == store.scan(*rows.TOMBSTONE_RANGE, 10) == []
        assert store.scan(*rows.QUEUE_RANGE, 10) == store.scan(*rows.BARRIERS_RANGE, 10) == []


def test_a_key_that_is_written_again_is_not_collected(cluster: Cluster) -> None:
    cluster.mutate("delete")
    cluster.run(GRACE_S + 2)
    cluster.mutate("put", b"books")
    cluster.run(3 * GRACE_S)
    assert cluster.holders() == sorted(cluster.homes)
    assert status(cluster).items() >= {"rows": 0, "due": 0, "overdue_s": 0, "waiting_for": {}, "fence": 0}.items()


@pytest.mark.parametrize("which", ["home", "fallback replica"])
def test_a_node_that_is_down_is_waited_for_and_named(cluster: Cluster, which: str) -> None:
    absent = cluster.homes[2] if which == "home" else cluster.fallback
    cluster.mutate("delete")
    cluster.stop(absent)
    cluster.run(5 * GRACE_S)
    assert set(cluster.homes) - {absent} <= set(cluster.holders())
    assert cluster.cores[cluster.homes[0]].parts.collection.snapshot["waiting_for"] == {absent: 1}
    cluster.start(absent)
    cluster.run(4 * GRACE_S)
    assert cluster.holders() == []


def test_a_hint_for_the_key_anywhere_keeps_its_tombstone(cluster: Cluster) -> None:
    put = cluster.mutate("put", b"books")
    old = cluster.stores[cluster.homes[0]].get(rows.data_row(storage_key_of(KEY)))
    assert old is not None
    assert put.counter == 1
    cluster.mutate("delete")
    # The fallback replica cannot reach the home replica it keeps the old version for.
    cluster.loses = lambda sender, receiver, message: is_write(message)
    hint = KeepHint(1, cluster.homes[1], KEY, old, False)
    cluster.handle(cluster.fallback, Received(cluster.homes[0], cluster.topology.epoch, [hint]))
    cluster.run(4 * GRACE_S)
    assert cluster.holders() == sorted(cluster.homes)
    assert cluster.cores[cluster.homes[0]].parts.collection.snapshot["waiting_for"] == {cluster.fallback: 1}
    cluster.loses = lambda sender, receiver, message: False
    cluster.run(4 * GRACE_S)
    assert cluster.holders() == []


@pytest.mark.parametrize("restarts", [False, True])
def test_a_hint_that_came_and_went_meanwhile_begins_the_waiting_anew(cluster: Cluster, restarts: bool) -> None:
    cluster.mutate("delete")
    tombstone = cluster.stores[cluster.homes[0]].get(rows.data_row(storage_key_of(KEY)))
    assert tombstone is not None
    while not any(isinstance(message, RollCall) for _, _, message in cluster.sent):
        cluster.run(STEP_S)
    agreed_s = cluster.now_s
    cluster.run(GRACE_S / 2)
    hint = KeepHint(1, cluster.homes[1], KEY, tombstone, False)
    cluster.handle(cluster.fallback, Received(cluster.homes[0], cluster.topology.epoch, [hint]))
    cluster.run(1)
    assert cluster.counted("hints_delivered") == 1
    if restarts:
        cluster.stop(cluster.fallback)
        cluster.start(cluster.fallback)
    cluster.run(agreed_s + 1.45 * GRACE_S - cluster.now_s)
    assert cluster.holders() == sorted(cluster.homes)
    cluster.run(2 * GRACE_S)
    assert cluster.holders() == []


@pytest.mark.interpreted
def test_a_learner_among_the_home_replicas_is_waited_for(cluster: Cluster) -> None:
    cluster.mutate("delete")
    learner = cluster.topology.node(cluster.homes[1])
    assert learner is not None
    for core in cluster.cores.values():
        core.parts.ring.follow(cluster.topology.with_node(replace(learner, is_learner=True)))
        core.parts.enrollment._learn = lambda: None  # type: ignore[method-assign]
    cluster.topology = core.topology
    cluster.run(4 * GRACE_S)
    assert cluster.holders() == sorted(cluster.homes)


def test_a_replica_that_missed_the_drop_brings_the_tombstone_back_and_it_goes_later(cluster: Cluster) -> None:
    cluster.mutate("delete")
    deaf = cluster.homes[2]
    cluster.loses = lambda sender, receiver, message: is_drop(message) and receiver == deaf
    while cluster.counted("tombstones_collected") == 0:
        cluster.run(1)
    cluster.run(8)
    assert cluster.homes[0] in cluster.holders(), "the collector drops last"
    cluster.loses = lambda sender, receiver, message: False
    cluster.run(4 * GRACE_S)
    assert cluster.holders() == []


def test_a_node_makes_no_dot_twice_on_a_key_it_has_forgotten(cluster: Cluster) -> None:
    first = cluster.mutate("put", b"books")
    second = cluster.mutate("delete")
    assert [second.counter, second.actor] == [2, first.actor]
    cluster.run(4 * GRACE_S)
    assert cluster.holders() == []
    again = cluster.mutate("put", b"lamps")
    assert again.counter == 1
    assert again.actor == first.actor + "-1"


def test_the_name_to_write_under_survives_a_restart(cluster: Cluster) -> None:
    cluster.mutate("delete")
    cluster.run(4 * GRACE_S)
    home = cluster.homes[0]
    actor = cluster.cores[home].parts.replica.actor
    assert actor.endswith("-1")
    cluster.stop(home)
    cluster.start(home)
    assert cluster.cores[home].parts.replica.actor == actor


def test_notes_of_tombstones_survive_a_restart(cluster: Cluster) -> None:
    cluster.mutate("delete")
    for home in cluster.homes:
        cluster.stop(home)
        cluster.start(home)
        assert len(cluster.cores[home].parts.replica.entries.tombstones) == 1
    cluster.run(4 * GRACE_S)
    assert cluster.holders() == []


def test_a_context_from_before_the_collection_is_refused(cluster: Cluster) -> None:
    cluster.mutate("put", b"books")
    entry = cluster.read()
    assert entry is not None
    cluster.mutate("delete")
    cluster.run(4 * GRACE_S)
    refused = cluster.try_to_mutate("put", b"lamps", seen=entry.context)
    assert isinstance(refused, ErrorReply)
    assert refused.code == StaleReplica.code
    assert cluster.read() is None
    assert cluster.counted("incarnations_renewed") == 0


def test_an_lww_written_after_the_collection_is_stamped_above_what_was_collected(cluster: Cluster) -> None:
    key = identity_of("default", "lww", "cart")
    deleted = cluster.mutate("delete", key=key)
    cluster.run(5 * GRACE_S)
    assert cluster.holders(key) == []
    for name in cluster.names:
        cluster.stop(name)
    for name in cluster.names:
        cluster.wall_offset_ms[name] = -3_600_000
        cluster.start(name)
    cluster.run(3)
    assert cluster.mutate("put", b"lamps", key=key).timestamp > deleted.timestamp


def test_a_tombstone_noted_by_a_clock_that_was_ahead_has_its_grace_from_now_on(cluster: Cluster) -> None:
    late = cluster.homes[1]
    cluster.wall_offset_ms[late] = 3_600_000
    cluster.mutate("delete")
    cluster.wall_offset_ms[late] = 0
    cluster.run(5 * GRACE_S)
    assert cluster.holders() == []


def test_rounds_ask_about_so_many_tombstones_at_a_time_and_come_to_all(cluster: Cluster) -> None:
    fast = cluster.config.collection.model_copy(update={"batch_max": 2})
    cluster = Cluster(cluster.config.model_copy(update={"collection": fast}))
    keys = [identity_of("default", "register", f"cart-{number}") for number in range(7)]
    for key in keys:
        cluster.mutate("delete", key=key)
    cluster.run(6 * GRACE_S)
    assert [cluster.holders(key) for key in keys] == [[]] * 7
    assert {len(message.rows) // 2 for _, message in batches(cluster)} == {1, 2}
    assert {receiver for receiver, _ in batches(cluster)} == set(cluster.homes[1:]), "others consent in roll calls"


def test_a_tombstone_with_traces_that_win_is_deleted_first_and_collected_later(cluster: Cluster) -> None:
    key = identity_of("default", "dwflag", "on")
    cluster.mutate("disable", key=key)
    cluster.run(2.8 * GRACE_S)
    assert cluster.counted("tombstones_cleared") == 1
    held = {cluster.stored(name, key) for name in cluster.homes}
    assert len(held) == 1
    (encoded,) = held
    assert encoded is not None
    assert Entry.from_bytes(encoded).state.is_blank
    cluster.run(GRACE_S)
    assert cluster.holders(key) == [], "it has no second grace period"
    assert cluster.counted("tombstones_cleared") == 1


def test_a_replica_that_missed_the_drop_does_not_switch_off_what_was_switched_on_meanwhile(cluster: Cluster) -> None:
    key = identity_of("default", "dwflag", "on")
    collector, other, deaf = cluster.homes
    cluster.mutate("disable", key=key)
    cluster.loses = lambda sender, receiver, message: is_drop(message) and receiver == deaf
    while cluster.counted("tombstones_collected") == 0:
        cluster.run(1)
    for name in (collector, deaf):
        cluster.stop(name)
    cluster.mutate("enable", key=key, at=other, level="ONE")
    for name in (collector, deaf):
        cluster.start(name)
    cluster.run(5)
    for name in cluster.homes:
        encoded = cluster.stored(name, key)
        assert encoded is not None
        assert not Entry.from_bytes(encoded).state.is_empty, name


def test_a_tombstone_that_comes_back_a_moment_after_it_was_dropped_is_ignored(cluster: Cluster) -> None:
    cluster.mutate("delete")
    home = cluster.homes[1]
    tombstone = cluster.stored(home)
    assert tombstone is not None
    cluster.run(4 * GRACE_S)
    assert cluster.holders() == []
    write = WriteReplica(9, KEY, tombstone, 0)
    cluster.handle(home, Received(cluster.homes[0], cluster.topology.epoch, [write]))
    assert cluster.holders() == []
    cluster.run(2 * DROPPED_S)
    cluster.handle(home, Received(cluster.homes[0], cluster.topology.epoch, [write]))
    assert home in cluster.holders(), "later it is a tombstone like any other"


def test_a_winning_removal_is_not_cleared_while_a_node_is_away(cluster):
    cluster.mutate("disable", key=identity_of("default", "dwflag", "on"))
    cluster.stop(cluster.homes[2])
    cluster.run(5 * GRACE_S)
    assert cluster.counted("tombstones_cleared") == 0


def test_the_status_has_the_number_and_the_age_of_what_is_due(cluster):
    cluster.stop(cluster.fallback)
    for key in numbered(3):
        cluster.mutate("delete", key=key)
    cluster.mutate("put", b"books", ttl_ms=3_600_000)
    cluster.run(GRACE_S + 7)
    assert [status(cluster)[field] for field in ("rows", "due", "overdue_s")] == [4, 3, 7]


def test_nodes_that_restart_more_often_than_the_settle_time_still_collect(cluster):
    cluster.mutate("delete")
    for _ in range(8):
        for name in cluster.names:
            cluster.stop(name)
            cluster.start(name)
        cluster.run(GRACE_S / 2)
    assert cluster.holders() == []


def test_a_tombstone_that_a_replica_gets_during_a_barrier_waits_for_a_later_one(cluster):
    late = cluster.homes[2]
    cluster.loses = lambda sender, receiver, message: receiver == late and "cart" in str(message)
    cluster.mutate("delete", level="ONE")
    hints = cluster.cores[cluster.homes[0]].parts.hints
    cluster.run(1.8 * GRACE_S)
    assert cluster.stored(late) is None
    cluster.loses = lambda sender, receiver, message: False
    cluster.handle(
        late,
        Received(cluster.homes[0], cluster.topology.epoch, [WriteReplica(9, KEY, cluster.stored(cluster.homes[0]), 0)]),
    )
    cluster.run(GRACE_S)
    assert (len(hints), cluster.holders()) == (0, sorted(cluster.homes))
    cluster.run(GRACE_S)
    assert cluster.holders() == []


def test_the_grace_period_counts_from_when_the_last_replica_stopped_showing_the_value(cluster):
    cluster.mutate("put", b"books")
    cluster.stop(cluster.homes[2])
    cluster.mutate("delete")
    cluster.run(3 * GRACE_S)
    shown_ms = cluster._now(cluster.homes[2]).wall_ms
    cluster.start(cluster.homes[2])
    cluster.run(2 * GRACE_S - 1)
    assert cluster.holders() == sorted(cluster.homes)
    assert len(batches(cluster)) == 2, "it was requeued, and is not asked about at every roll call"
    cluster.run(GRACE_S)
    assert cluster.holders() == []
    assert min(core.parts.horizons.of("default") for core in cluster.cores.values()) > shown_ms


def test_a_new_disk_voids_the_barrier_but_starts_no_new_grace_period():
    ring = Ring()
    ring.mutate("put", b"books")
    ring.mutate("delete")
    ring.run(1.8 * GRACE_S)
    for name in (ring.homes[2], ring.fallback):
        ring.stop(name)
        ring.stores[name] = MemoryStore()
        ring.start(name, incarnation=90 + int(name[-1]))
        ring.run(0.9 * GRACE_S)
        assert ring.holders() == sorted(ring.homes)
    ring.run(0.6 * GRACE_S)
    assert ring.holders() == []


def test_a_tombstone_without_consent_does_not_hold_up_those_behind_it(cluster):
    one_by_one = cluster.config.collection.model_copy(update={"batch_max": 1})
    cluster = Cluster(cluster.config.model_copy(update={"collection": one_by_one}))
    for key in (KEY, *numbered(5)):
        cluster.mutate("delete", key=key)
        cluster.run(STEP_S)
    cluster.loses = lambda sender, receiver, message: is_write(message)
    hint = KeepHint(1, cluster.homes[1], KEY, cluster.stored(cluster.homes[0]), False)
    cluster.handle(cluster.fallback, Received(cluster.homes[0], cluster.topology.epoch, [hint]))
    cluster.run(4 * GRACE_S)
    assert (status(cluster)["rows"], cluster.holders()) == (1, sorted(cluster.homes))


def test_large_expired_entries_make_smaller_batches_and_all_go(cluster):
    for core in cluster.cores.values():
        core.parts.replica.entries.expiring.entry_bytes_min = 1 << 30  # as if their writer were gone
    for key in numbered(5):
        cluster.mutate("put", bytes(300_000), key=key, ttl_ms=1000)
    cluster.run(3 * GRACE_S)
    assert status(cluster)["rows"] == 0
    assert max(len(message.rows) // 2 for _, message in batches(cluster)) == 2


def test_clocks_that_are_all_fast_for_less_than_the_settle_time_destroy_nothing_while_collection_runs(cluster):
    cluster.mutate("put", b"books", ttl_ms=600_000)
    for key in numbered(30):
        cluster.mutate("delete", key=key)
        cluster.run(1)
    assert cluster.counted("tombstones_collected") > 0
    cluster.jump(86_400)
    cluster.run(GRACE_S - 2)
    cluster.mutate("delete", key=identity_of("default", "set", "dated tomorrow"))
    cluster.jump(-86_400)
    cluster.run(4 * GRACE_S)
    assert status(cluster)["rows"] == 1
    assert not cluster.read().is_tombstone
    assert status(cluster)["horizons_ms"]["default"] < cluster._now(cluster.homes[0]).wall_ms


def test_tombstones_keep_their_stored_form_until_the_upgrade_and_are_collected_after_it():
    cluster = Cluster(config())
    cluster.topology = replace(cluster.topology, cluster_version=4)
    for name in cluster.names:
        cluster.stop(name)
    for name in cluster.names:
        cluster.stores[name] = MemoryStore()
        cluster.start(name)
    cluster.run(3)
    for key in numbered(300):
        cluster.mutate("delete", key=key)
    cluster.run(3 * GRACE_S)
    store = cluster.stores[cluster.homes[0]]
    assert [len(value) for _, value in scan_all(store, *rows.TOMBSTONE_RANGE)] == [32] * 300
    assert [*store.scan(*rows.QUEUE_RANGE, 1), *map(store.get, (rows.ERAS, rows.HORIZONS, rows.REQUEUEING))] == [
        None
    ] * 3
    cluster.topology = replace(cluster.topology, epoch=cluster.topology.epoch + 1, cluster_version=5)
    for name in cluster.names:
        cluster.handle(name, TopologyChanged(cluster.topology))
        cluster.stop(name)  # in the middle of its walk
        cluster.start(name)
    cluster.run(1.8 * GRACE_S)
    assert cluster.counted("tombstones_collected") == 900
    assert [one.scan(*rows.QUEUE_RANGE, 1) for one in cluster.stores.values()] == [[]] * 4


@pytest.mark.parametrize("reserve", [AMPLE, SPENT])
@pytest.mark.parametrize("full", [slice(0, 1), slice(2, 3), slice(0, 3)])
def test_collection_goes_on_beside_full_disks_and_the_hints_that_they_refuse(cluster, full, reserve):
    cluster.mutate("put", b"books")
    cluster.mutate("delete")
    for name in cluster.homes[full]:
        cluster.handle(name, DiskSpace(False, 99, reserve))
    for key in numbered(30):
        cluster.try_to_mutate("put", b"lamps", key=key, at=cluster.homes[1], level="SLOPPY_QUORUM")
        cluster.run(1)
    assert cluster.holders() == []


@pytest.mark.long
def test_twice_the_nodes_share_the_work_of_a_backlog():
    def most_rows_sent_to_a_node(nodes):
        cluster = Cluster(config(nodes, partitions=64))
        for key in numbered(300):
            cluster.mutate("delete", key=key)
        cluster.run(4 * GRACE_S)
        assert cluster.counted("tombstones_collected") == 3 * 300
        return max(sum(len(batch.rows) for to, batch in batches(cluster) if to == name) for name in cluster.names)

    assert most_rows_sent_to_a_node(6) < 0.7 * most_rows_sent_to_a_node(3)
