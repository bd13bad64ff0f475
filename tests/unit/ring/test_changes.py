"""Changes of the ring: each function returns the next topology document."""

from dataclasses import replace
from pathlib import Path

import pytest

from crdtkv.config.loader import load
from crdtkv.errors import InvalidRequest
from crdtkv.ring.agreement import corrected, document_to_write
from crdtkv.ring.changes import (
    aborted,
    described,
    joining,
    left,
    replicas_gained,
    requested,
    returned,
    reweighted,
    ring_after,
    with_ready,
)
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.topology import FILLING, JOINT, RingNode, Topology

FIRST = load(Path(__file__).parents[3] / "datacenters.yaml").first_topology("eu")
FOURTH = RingNode("eu-4", "10.0.0.4", 7400, "b", 0.0)


def ended(topology: Topology) -> Topology:
    """Let every phase end."""
    while topology.phase:
        topology = with_ready(topology, "eu-1", ["eu-1"])
    return topology


def test_a_node_joins_in_two_phases() -> None:
    joined = requested(FIRST, "join", "eu-4", added=FOURTH)
    assert (joined.phase, described(joined)) == (FILLING, "eu-4: weight 0 → 1")
    after = ring_after(joined)
    assert after is not None
    assert [name for name, gained in replicas_gained(HashRing(joined), after).items() if gained] == ["eu-4"]
    half = with_ready(joined, "eu-1", ["eu-1", "eu-4"])
    assert (half.phase, half.ready) == (FILLING, ("eu-1",))
    both = with_ready(half, "eu-4", ["eu-1", "eu-4"])
    assert (both.phase, both.ready) == (JOINT, ())
    last = ended(both)
    assert (last.phase, [node.weight for node in last.nodes], ring_after(last)) == ("", [1, 1, 1, 1], None)
    assert HashRing(last).replicas_of(7) == after.replicas_of(7)


def test_a_replacement_in_the_same_zone_takes_exactly_what_the_lost_node_had() -> None:
    replaced = requested(FIRST, "replace", "eu-2", added=FOURTH)
    after = ring_after(replaced)
    assert after is not None
    assert replicas_gained(HashRing(replaced), after) == {"eu-1": 0, "eu-2": 0, "eu-3": 0, "eu-4": FIRST.partitions}
    last = ended(replaced)
    assert [node.name for node in last.nodes] == ["eu-1", "eu-3", "eu-4"]
    assert requested(last, "replace", "eu-2", added=FOURTH) is last
    # Another node of the lost one's name has points of its own.
    again = joining(last, replace(FOURTH, name="eu-2", host="10.0.0.5"))
    assert again.nodes[1].points_of not in ("", "eu-2")


def test_a_node_that_leaves_is_removed_when_it_says_that_it_has_nothing_left() -> None:
    four = ended(requested(FIRST, "join", "eu-4", added=FOURTH))
    last = ended(requested(four, "leave", "eu-1"))
    gone = last.node("eu-1")
    assert gone is not None
    assert (gone.weight, gone.leaves) == (0, True)
    assert left(last, "eu-1").node("eu-1") is None


def test_the_same_change_again_changes_nothing_and_another_one_is_refused() -> None:
    joined = requested(FIRST, "join", "eu-4", added=FOURTH)
    assert requested(joined, "join", "eu-4", added=FOURTH) is joined
    with pytest.raises(InvalidRequest, match="already in progress"):
        requested(joined, "weight", weights={"eu-1": 2.0})


def test_a_change_is_taken_back() -> None:
    back = aborted(requested(FIRST, "leave", "eu-1"))
    assert back.nodes == FIRST.nodes
    assert (back.phase, back.ring_version) == ("", 2)
    assert aborted(back) is back


def test_no_step_of_a_change_is_undone_by_an_older_document() -> None:
    """A bucket that was set back, and raised above the epoch of the others since, has the ring before."""
    begun = requested(FIRST, "join", "eu-4", added=FOURTH)
    set_back = replace(FIRST, epoch=9)
    written = document_to_write(set_back, begun, FIRST)
    assert written is not None
    assert (written.epoch, written.phase, written.nodes) == (10, FILLING, begun.nodes)
    assert corrected(written, begun) is written


def test_a_document_survives_the_bucket_in_all_phases() -> None:
    topology = requested(FIRST, "replace", "eu-2", added=FOURTH)
    while topology.phase:
        assert Topology.from_json(topology.to_json()) == topology
        topology = with_ready(topology, "eu-1", ["eu-1", "eu-3"])
        assert Topology.from_json(topology.to_json()) == topology
        topology = with_ready(topology, "eu-3", ["eu-1", "eu-3"])


def test_a_change_that_is_taken_back_leaves_an_absent_node_its_way_back() -> None:
    four = ended(requested(FIRST, "join", added=FOURTH))
    out = ended(reweighted(four, {}, absent=["eu-2"]))
    assert [(node.weight, node.weight_back) for node in out.nodes] == [(1, 0), (0, 1), (1, 0), (1, 0)]
    fifth = replace(FOURTH, name="eu-5", host="10.0.0.5")
    for change in (
        requested(out, "replace", "eu-2", added=fifth),
        requested(out, "weight", weights={"eu-2": 2.0}),
        returned(out, "eu-2"),
    ):
        node = aborted(change).node("eu-2")
        assert node is not None
        assert (node.weight, node.weight_back, node.is_lost) == (0, 1, False)
    gone = requested(out, "weight", weights={"eu-2": 0.0}).node("eu-2")
    assert gone is not None
    assert gone.weight_back == 0


def test_a_node_that_is_lost_in_the_middle_of_its_own_change_is_another_change() -> None:
    leaving = requested(ended(requested(FIRST, "join", added=FOURTH)), "leave", "eu-2")
    assert requested(leaving, "leave", "eu-2") is leaving
    with pytest.raises(InvalidRequest, match="already in progress"):
        requested(leaving, "lost", "eu-2")
