"""An archive offers a time exactly if it has the writes before it."""

import pytest

from crdtkv.admin.backlog_findings import lagging_archives
from crdtkv.admin.node_status import NodeStatus
from crdtkv.archive import accounting
from crdtkv.archive.ledger import GAPS_MAX, Gap, Ledger, with_gap
from crdtkv.archive.spans import base_of, replication_in
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import BusDown, BusUp
from crdtkv.storage import rows
from crdtkv.wire.bulk_messages import RestoreEntries
from crdtkv.wire.client_messages import BackupRequest
from tests.unit.archive.archived_world import ArchivedWorld
from tests.unit.node.bucket_world import BUCKET, recreate

IN_EU = {"datacenters": ["eu"]}
everywhere_or_placed = pytest.mark.parametrize("options", [{}, IN_EU], ids=["everywhere", "in eu"])


@everywhere_or_placed
def test_the_times_while_no_archiver_ran_are_told_apart_across_a_restart(options):
    world = ArchivedWorld(options=options)
    world.put("a")
    first_ms = world.moment()
    world.crash("eu-1")
    world.settle(5)
    down_ms = world.moment()
    world.start("eu-1")
    world.put("b", at="us-1")
    assert world.keys_now() == ["a", "b"]
    assert world.keys_at(first_ms) == world.keys_at(down_ms) == ["a"]
    assert not any(len(core.parts.outbox) for core in world.cores.values())


@pytest.mark.parametrize(("holders", "keys"), [(["us"], []), (["eu", "us"], ["k"]), (["eu"], ["k"])])
def test_the_archive_of_a_data_center_gets_only_its_buckets(holders, keys):
    world = ArchivedWorld("eu", {"datacenters": holders})
    world.put("k", at="us-1")
    assert world.keys_now() == keys
    assert world.ledger.buckets_at(0, world.now_ms)[BUCKET].is_held == bool(keys)


def test_a_bucket_that_has_moved_in_needs_a_new_backup():
    world = ArchivedWorld("eu", {"datacenters": ["us"]})
    world.change("alter", datacenters=["eu"])
    world.complete()
    world.rounds()
    world.rounds()
    world.back_up(["eu"])
    held = [world.ledger.buckets_at(from_ms, world.now_ms)[BUCKET].is_held for from_ms in (0, world.base.from_ms)]
    assert held == [False, True]


@everywhere_or_placed
@pytest.mark.parametrize("restarts", [False, True])
def test_a_key_that_is_rewritten_while_the_stream_refuses_leaves_a_gap_that_ends_by_itself(options, restarts):
    world = ArchivedWorld(options=options)
    before_ms, world.refuses = world.moment(), True
    for _ in range(5):
        assert world.put("hot")
        during_ms = world.moment()
        world.rounds()
    if restarts:
        world.crash("eu-1")
        world.start("eu-1")
    world.refuses = False
    world.settle(2)
    assert (world.keys_now(), world.keys_at(during_ms), world.keys_at(before_ms)) == (["hot"], None, [])


def lose_the_last_message(world):
    world.put("lost")
    world.moment()
    world.unread.clear()


def lose_a_message_before_a_restart(world):
    lose_the_last_message(world)
    world.crash("eu-1")
    world.start("eu-1")
    world.put("later")


def lose_a_disk(world):
    world.lose_disk("eu-1")
    world.start("eu-1")


def lose_power(world):
    world.crash("eu-1")
    world.stores["eu-1"].put(rows.POWER_LOSS, rows.IS_NEW)
    world.start("eu-1")


def overflow(world):
    world.step("eu-1", BusDown())
    assert all(world.put(f"k{number}") for number in range(101))
    world.step("eu-1", BusUp())


def restore(world):
    world.put("k", at="eu-2")
    world.request("eu-1", RestoreEntries(0, [identity_of(BUCKET, "register", "k"), world.get("k").to_bytes()], 1000))


def stop_feeding(world):
    assert "still follows" in world.request("eu-1", BackupRequest(0, "unfollow", "shop")).fields[0]
    world.settle(5)
    world.request("eu-1", BackupRequest(0, "unfollow", "shop"))
    world.put("unpublished")
    world.moment()
    assert (world.unread, len(world.cores["eu-1"].parts.outbox)) == ([], 0)


@pytest.mark.parametrize(
    "fault",
    [lose_the_last_message, lose_a_message_before_a_restart, lose_a_disk, lose_power, overflow, restore, stop_feeding],
)
def test_a_loss_ends_the_span_until_the_next_backup(fault):
    world = ArchivedWorld(options=IN_EU, geo={"outbox_max": 100})
    before_ms = world.moment()
    world.rounds()
    fault(world)
    world.rounds(4)
    assert (world.keys_now(), world.keys_at(before_ms)) == (None, [])
    assert ["eu-1" in cause for cause in world.causes] == [True]
    world.back_up()
    world.put("after", at="eu-2")
    assert "after" in world.keys_now()


def test_it_waits_for_a_node_that_is_down_and_then_goes_on_from_a_backup(monkeypatch):
    monkeypatch.setattr(accounting, "ABSENT_MS", 3000)
    world = ArchivedWorld()
    world.crash("eu-1")
    assert (world.keys_now(), world.causes) == (None, [])
    world.rounds(6)
    world.back_up()
    world.put("k", at="eu-2")
    assert world.keys_now() == ["k"]
    world.start("eu-1")
    assert (world.keys_now(), world.causes) == (["k"], ["eu-1 was down"])


def test_a_drop_ends_the_keys_and_is_a_gap_if_no_archiver_saw_when():
    world = ArchivedWorld()
    world.put("old")
    before_ms = world.moment()
    world.rounds()
    recreate(world)
    world.settle(3)
    unseen_ms = world.moment()
    world.rounds()
    assert (world.keys_at(before_ms), world.keys_at(unseen_ms), world.keys_now()) == (["old"], None, ["new"])


def test_the_backup_of_one_data_center_is_replayed_from_what_it_had_not_received():
    world = ArchivedWorld("eu")
    world.rounds(8)  # the lag of a process that was just met is not believed
    world.is_cut, cut_ms = True, world.now_ms
    world.put("k", at="us-1")
    world.settle(5)
    world.ledger.run = "1"
    world.rounds()
    world.back_up(["eu"])
    assert world.base.from_ms == pytest.approx(cut_ms, abs=100)


def test_a_restart_does_not_make_a_backlog_look_replicated():
    world = ArchivedWorld("eu")
    world.rounds(8)  # the lag of a process that was just met is not believed
    world.is_cut, cut_ms = True, world.now_ms
    world.put("k", at="us-1")
    world.settle(10)
    world.rounds()
    world.crash("us-1")
    world.start("us-1")
    world.rounds(10)
    assert world.ledger.replicated_ms["us"] == pytest.approx(cut_ms, abs=100)
    world.is_cut = False
    world.settle(30)
    world.rounds()
    assert world.ledger.replicated_ms["us"] > world.now_ms - 3000


def test_the_backup_of_one_data_center_needs_no_segment_that_had_been_replicated():
    world = ArchivedWorld("eu")
    world.settle(20)
    world.rounds()
    noted, period_ms = replication_in([world.ledger]), (world.now_ms, world.now_ms)
    assert base_of(world.ledger, "b", period_ms, ["eu"], noted).from_ms > world.now_ms - 3000
    other = world.ledger.series[-1].model_copy(update={"run": "f"})
    of_another_archive = replication_in([world.ledger.model_copy(update={"series": [other]})])
    assert base_of(world.ledger, "b", period_ms, ["eu"], of_another_archive).from_ms < world.now_ms - 20_000


def test_doctor_names_an_archive_that_stands_still_also_after_a_restart():
    world = ArchivedWorld()
    world.request("eu-1", BackupRequest(0, "follow", f"shop/{world.now_ms - 600_000}"))
    world.crash("eu-1")
    world.start("eu-1")
    nodes = [("eu", name, NodeStatus(**world.cores[name].status())) for name in ("eu-1", "eu-2")]
    assert "the last 10 min" in next(lagging_archives(nodes[:1]))
    assert not [*lagging_archives(nodes)]


def test_gaps_are_bounded_and_none_is_forgotten():
    gaps = [Gap(10 * number, 10 * number + 1, "") for number in range(GAPS_MAX)]
    for number in range(GAPS_MAX, GAPS_MAX + 9):
        gaps = with_gap(gaps, Gap(10 * number, 10 * number + 1, ""))
    assert (len(gaps), gaps[0]) == (GAPS_MAX + 1, Gap(0, 81, ""))


def test_a_time_excludes_the_writes_of_the_millisecond_that_it_begins():
    world = ArchivedWorld()
    world.moment()
    at_ms = world.now_ms
    world.put("k")
    assert (world.keys_now(), world.keys_at(at_ms), world.keys_at(at_ms + 1)) == (["k"], [], ["k"])


def test_what_a_sole_data_center_archives_reaches_none_that_is_added_later():
    world = ArchivedWorld(is_us_added=False)
    world.put("k")
    world.moment()
    assert [one.receiver for one in world.unread] == ["eu"]


def test_a_drop_that_an_archive_finds_at_its_beginning_does_not_apply_to_earlier_times():
    world = ArchivedWorld()
    before_ms = world.moment()
    recreate(world)
    world.ledger = Ledger(cluster="shop", run="0")
    world.rounds()
    assert [*world.ledger.buckets_at(0, before_ms)] == ["default"]
    assert world.ledger.buckets_at(0, world.now_ms)[BUCKET].generation == 1


@pytest.mark.parametrize("jump_s", [-86_400, -20, 86_400])
def test_after_all_clocks_have_jumped_it_goes_on_from_a_backup(jump_s):
    world = ArchivedWorld()
    world.rounds()
    world.jump_ms = 1000 * jump_s
    world.settle(5)
    world.rounds()
    assert (world.keys_now(), bool(world.causes)) == (None, True)
    world.back_up()
    world.put("k")
    assert world.keys_now() == (None if jump_s == -20 else ["k"]), "a small step back is waited out"
