"""A bucket that is being restored refuses applications, and nothing else."""

import json
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from crdtkv import LOCAL_QUORUM, Unavailable
from crdtkv.admin.findings import findings
from crdtkv.admin.rates import load_of, requests_between
from crdtkv.backup.completeness import unrestored
from crdtkv.cli.cluster import backup_buckets
from crdtkv.client.core.reading import Read
from crdtkv.errors import error_from_wire
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.node.kernel.standing import RESTORING
from crdtkv.ring.agreement import document_to_write
from crdtkv.ring.joining import with_missed_restores
from crdtkv.ring.lives import new_life
from crdtkv.ring.restores import Missed, Restores
from crdtkv.safety_windows import DOCUMENT_EVERY_S
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import EntriesReply, ErrorReply, GetRequest, MutateRequest, ScanRequest, WatchRequest
from tests.unit.admin.snapshots import all_parsed
from tests.unit.node.bucket_world import BUCKET, CONFIGURED, EU, KEY, US, swap_of
from tests.unit.node.client_world import ClientWorld
from tests.unit.node.lives_world import LivesWorld
from tests.unit.node.several_nodes import CLIENT

OTHER = identity_of("default", "register", "k")
BEGUN = Restores(begun=(BUCKET,))


def announce(world, fields, at="eu-1"):
    options = json.dumps(fields).encode()
    return world.request(at, BucketRequest(0, "restores", "", options, at, world.cores[at].topology.epoch))


def test_every_request_is_refused_with_the_reason_also_after_a_restart():
    world = LivesWorld(buckets=CONFIGURED)
    announce(world, BEGUN.fields)
    world.restart(EU)
    world.settle(3)
    for request in (
        GetRequest(0, [KEY], "ONE", 1000),
        MutateRequest(0, KEY, "put", [b"\1"], None, 0, "ANY", 1000),
        ScanRequest(0, 0, [KEY], b"", 9, "ONE", 1000),
        WatchRequest(0, [KEY], b"\1", b"", 9, 0),
        swap_of(world),
    ):
        answer = world.request("eu-2", request)
        assert str(error_from_wire(answer.code, answer.fields)) == RESTORING.reason
    assert any(
        RESTORING.reason in one.text for one in findings(all_parsed({"eu": {"eu-1": world.cores["eu-1"].status()}}))
    )
    assert world.put("k", bucket="default")
    assert world.put("k", level="RESTORE")
    announce(world, BEGUN.changed(end=[BUCKET]).fields)
    assert world.get("k") == world.stored("eu-1", KEY)


def test_reads_of_other_buckets_in_the_same_message_are_answered():
    world = LivesWorld(buckets=CONFIGURED)
    announce(world, BEGUN.fields)
    outcomes = [world.expect(number) for number in range(10, 14)]
    world.step("eu-1", Received(CLIENT, 0, [GetRequest(10, [OTHER, KEY, KEY, OTHER], "ONE", 1000)]))
    assert [type(one.answer) for one in outcomes] == [EntriesReply, ErrorReply, ErrorReply, EntriesReply]


def test_the_dashboard_counts_refused_requests_as_errors():
    world = LivesWorld(buckets=CONFIGURED)
    announce(world, BEGUN.fields)
    world.request("eu-1", GetRequest(0, [KEY], "ONE", 1000))
    world.request("eu-1", ScanRequest(0, 0, [KEY], b"", 9, "ONE", 1000))
    statuses = all_parsed({"eu": {"before": {}, "after": world.cores["eu-1"].status() | {"uptime_s": 1}}})
    assert load_of(requests_between(*statuses["eu"].values())) == (0, 0, 2, None, None)


def test_a_client_stays_in_its_data_center_for_other_buckets():
    world = ClientWorld(buckets=CONFIGURED)
    for name in ("eu-1", "us-1"):
        announce(world, BEGUN.fields, name)
    world.connect()
    assert isinstance(world.call(Read(KEY, LOCAL_QUORUM, 2.0)), Unavailable)
    read = Read(OTHER, LOCAL_QUORUM, 2.0)
    assert (world.call(read), read.view.name) == (None, "eu")


@pytest.mark.parametrize(
    "fields",
    [
        None,
        {},
        {**BEGUN.fields, "begun": ["a b"]},
        {**BEGUN.fields, "awaits_all": 1},
        {**BEGUN.fields, "missed": [["us", 1, 1]]},
    ],
)
def test_a_malformed_state_is_refused(fields):
    assert announce(LivesWorld(), fields).code == "invalid_request"


@pytest.mark.parametrize("of_cluster", [Restores(), BEGUN])
def test_a_rebuilt_data_center_follows_its_cluster_whatever_its_file_says(of_cluster):
    world = LivesWorld(buckets=CONFIGURED, await_restore=True)
    announce(world, of_cluster.fields)
    world.begin_anew("us")
    world.settle(25)
    assert [world.cores[name].status()["restoring_buckets"] for name in US] == [[*of_cluster.begun]] * 3


@pytest.mark.parametrize("is_configured", [True, False])
def test_a_rebuilt_data_center_keeps_refusing_what_only_it_has_stored(is_configured):
    world = LivesWorld(buckets={BUCKET: {"datacenters": ["us"]}} if is_configured else {}, await_restore=True)
    for name in ("eu-1", "us-1"):
        announce(world, Restores().fields, name)
    if not is_configured:
        world.change("create", datacenters=["us"])
        world.complete()
    world.begin_anew("us")
    world.settle(25)
    assert world.cores["us-1"].status()["restoring_buckets"] == [BUCKET]
    for name in ("us-1", "eu-1"):
        answer = world.request(name, GetRequest(0, [KEY], "ONE", 1000))
        assert str(error_from_wire(answer.code, answer.fields)) == RESTORING.reason
    assert "cannot move" in world.change("alter", datacenters=["eu", "us"])
    announce(world, Restores().fields, "us-1")
    assert world.put("k", at="eu-1")


@pytest.mark.parametrize("moved_to", [["eu"], ["eu", "us"]])
def test_a_move_that_began_before_the_rebuild_waits_for_the_restore(moved_to):
    world = LivesWorld(buckets={BUCKET: {"datacenters": ["us"]}}, await_restore=True)
    for name in ("eu-1", "us-1"):
        announce(world, Restores().fields, name)
    world.is_cut = True
    world.change("alter", datacenters=moved_to)
    world.settle(1)
    world.is_cut = False
    world.begin_anew("us")
    world.settle(25)
    assert (world.put("k", at="eu-1"), world.put("k", at="us-1")) == (False, False)
    copies = [core.parts.kernel.cluster for core in world.cores.values()]
    assert unrestored(copies, {BUCKET: copies[0].buckets[BUCKET].placement}) == [BUCKET]
    assert world.put("k", at="us-1", level="RESTORE")
    announce(world, Restores().fields, "us-1")
    world.complete()
    assert world.stored("eu-1", KEY) is not None


@pytest.mark.parametrize("is_lost", [True, False])
def test_a_holder_counts_only_by_a_document_from_after_the_fill(is_lost):
    world = LivesWorld(buckets=CONFIGURED, await_restore=True)
    announce(world, Restores().fields)
    world.begin_anew("us")
    while world.standings(US) != {"serving"}:
        world.settle(0.25)
    world.settle(DOCUMENT_EVERY_S)
    if is_lost:
        announce(world, Restores(unfilled=(BUCKET,)).fields)
    world.settle(15)
    assert world.cores["us-1"].status()["restoring_buckets"] == [BUCKET] * is_lost


def test_a_fill_by_a_waiting_holder_does_not_count_after_that_one_was_restored():
    world = LivesWorld(buckets=CONFIGURED, await_restore=True)
    announce(world, Restores(unfilled=(BUCKET,)).fields)
    world.begin_anew("us")
    world.settle(15)
    announce(world, Restores(ended=(BUCKET,)).fields)
    world.settle(15)
    assert world.cores["us-1"].status()["restoring_buckets"] == [BUCKET]
    assert "cannot move" in world.change("alter", datacenters=["eu"])


def test_a_data_center_refuses_a_bucket_once_for_each_restore_that_it_has_missed():
    world = LivesWorld(buckets=CONFIGURED)
    for times in (1, 2):
        announce(world, Restores(missed=(Missed("us", BUCKET, times),)).fields)
        world.settle(1)
        assert (world.put("k", at="eu-1"), world.put("k", at="us-1")) == (True, False)
        announce(world, world.topology_of("us").restores.changed(end=[BUCKET]).fields, "us-1")
        world.restart(US)
        world.settle(3)
        assert world.put("k", at="us-1")


def test_a_restore_into_a_provisional_data_center_does_not_stop_the_cluster():
    world = LivesWorld(buckets=CONFIGURED)
    eu, noted = world.topology_of("eu"), Restores(missed=(Missed("eu", BUCKET, 1),))
    apart = replace(world.topology_of("us"), life=new_life(1, 0, ["eu"]), restores=noted)
    assert with_missed_restores(eu, {"us": apart}) is eu


@pytest.mark.parametrize("kept", [Restores(), replace(BEGUN, serial=1)])
def test_the_document_of_a_first_start_changes_nothing(kept):
    known = replace(LivesWorld().topology_of("eu"), restores=kept)
    found = replace(known, epoch=known.epoch + 1, restores=Restores(awaits_all=True))
    assert document_to_write(found, known, found).restores == kept


async def test_a_restore_of_other_buckets_leaves_a_lost_one_as_it_is(monkeypatch):
    monkeypatch.setattr(backup_buckets, "change_restores", changed := AsyncMock(return_value=[]))
    backup = SimpleNamespace(omitted_buckets=[BUCKET], unrestored=list, nodes=[])
    await backup_buckets.serve_again(backup, ["default"], False, SimpleNamespace(emptied=(), anew=()), set(), {})
    _, change = changed.call_args.args
    assert change(Restores(unfilled=(BUCKET,))) == Restores(unfilled=(BUCKET,))


def test_the_manual_has_the_row():
    assert (
        f"| `restoring` | No | No | {RESTORING.reason} |"
        in (Path(__file__).parents[3] / "docs/resizing.md").read_text()
    )
