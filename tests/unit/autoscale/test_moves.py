"""A ring change is measured against the disks before it begins."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from crdtkv.admin.node_status import RingChange
from crdtkv.autoscale.checked_change import CheckedChange, NoRoom
from crdtkv.autoscale.moves import move_to, stored_by
from crdtkv.client.ring_change import Change

from .statuses import GB, holding, joined, left, ring_of


@pytest.mark.parametrize("is_lost", [False, True])
def test_three_nodes_that_are_left_get_all_the_data(is_lost):
    nodes = holding(ring_of(4), 900 * GB, 2000 * GB) | ({"eu-4": None} if is_lost else {})
    move = move_to(left(ring_of(4)), nodes)
    assert [round((size + stored_by(nodes[name])) / GB) for name, size in move.gained.items()] == [900] * 3
    assert 3600 < move.seconds(64) < 4 * 3600


@pytest.mark.parametrize(
    ("disk", "volume", "growth", "short"), [(1130, "", 0, 0), (1120, "", 0, 3), (1130, "", 0.25, 3), (1130, "a", 0, 1)]
)
def test_a_disk_needs_room_for_the_reserve_and_for_all_its_nodes(disk, volume, growth, short):
    nodes = holding(ring_of(4), 900 * GB, disk * GB, disk_volume=volume)
    assert len([*move_to(left(ring_of(4)), nodes).shortages(nodes, growth)]) == short


def test_a_bucket_with_one_replica_moves_once():
    bucket = {"buckets": {"b": {"options": {"replication_factor": 1}}}}
    nodes = holding(ring_of(2), 100 * GB, 900 * GB, **bucket, bucket_figures={"b": {"bytes": GB, "share": 0.5}})
    assert 100 * GB < move_to(left(ring_of(2)), nodes).gained["eu-1"] < 200 * GB


async def test_a_join_is_taken_back_when_the_new_disk_turns_out_too_small():
    topology, new = ring_of(3), {"figures": {"disk_headroom_bytes": GB}, "ring_change": {"waits_for": ["eu-4"]}}
    client = SimpleNamespace(topology=topology, status=AsyncMock(return_value={"eu-4": new}), change_ring=AsyncMock())
    join = CheckedChange(client, Change("join", "eu-4"), joined(topology), holding(topology, 9 * GB, 99 * GB))
    join.check()
    with pytest.raises(NoRoom, match=r"eu-4 needs [\d,]+ MiB, and has 954 MiB"):
        await join.complete(60, print)
    client.change_ring.assert_called_with("abort")


def test_a_command_that_is_repeated_during_its_change_is_not_refused():
    nodes = holding(ring_of(4), 900 * GB, 1000 * GB)
    leave = CheckedChange(None, Change("leave", "eu-4"), left(ring_of(4)), nodes)
    with pytest.raises(NoRoom):
        leave.check()
    nodes["eu-1"].ring_change = RingChange(phase="filling")
    leave.check()
