"""Nodes that stay down: others take over their share, and give it back (`membership.remove_after_s`)."""

from typing import Any

import pytest

from crdtkv.node.kernel.events import Received
from crdtkv.ring.topology import FILLING
from crdtkv.wire.client_messages import RingRequest
from tests.unit.node import several_nodes
from tests.unit.node.several_nodes import CLIENT, Ring

SOON: dict[str, Any] = {"membership": {"remove_after_s": 30.0}, "gossip": {"interval_s": 0.5}}


def weights(ring: Ring) -> dict[str, float]:
    return {node.name: node.weight for node in ring.topology.nodes}


def test_others_take_over_the_share_of_a_node_that_stays_down_until_it_is_up_again() -> None:
    ring = Ring(**SOON)
    ring.mutate("put", b"1")
    absent = ring.homes[0]
    ring.stop(absent)
    ring.run(25)
    assert not ring.phases
    ring.run(30)
    assert weights(ring) == {name: float(name != absent) for name in ring.names}
    assert ring.holders() == sorted(set(ring.names))  # its own disk is counted, too
    ring.mutate("put", b"2")
    ring.start(absent)
    ring.run(30)
    assert weights(ring) == dict.fromkeys(ring.names, 1.0)
    assert len({ring.stored(name) for name in ring.homes}) == 1
    assert absent in ring.holders()
    assert len(ring.holders()) == 3


def test_a_node_that_comes_back_early_takes_the_change_back() -> None:
    ring = Ring(**SOON)
    absent = ring.homes[0]
    ring.stop(absent)
    while not ring.topology.phase:
        ring.run(0.5)
    assert ring.topology.phase == FILLING
    ring.start(absent)
    ring.run(5)
    assert not ring.topology.phase
    assert weights(ring) == dict.fromkeys(ring.names, 1.0)


@pytest.mark.parametrize(("nodes", "down"), [(3, 1), (4, 2), (5, 3)], ids=["too few nodes", "half", "most"])
def test_nodes_stay_in_the_ring_when_others_cannot_replace_them(nodes: int, down: int) -> None:
    ring = Ring(nodes, **SOON)
    for name in ring.names[:down]:
        ring.stop(name)
    ring.run(90)
    assert not ring.phases


def test_a_node_stays_in_the_ring_when_the_other_replicas_may_lack_an_acknowledged_write() -> None:
    """Two of three replicas are down: what they have acknowledged may be nowhere else."""
    ring = Ring(5, **SOON)
    for name in ring.homes[:2]:
        ring.stop(name)
    ring.run(90)
    assert not ring.phases


def test_two_nodes_are_taken_over_together() -> None:
    ring = Ring(5, **SOON)
    absent = [ring.homes[0], ring.fallback]
    for name in absent:
        ring.stop(name)
    ring.run(90)
    assert weights(ring) == {name: float(name not in absent) for name in ring.names}


def test_a_change_waits_while_another_node_is_down_for_a_short_time() -> None:
    ring = Ring(5, **SOON)
    first, second = ring.names[:2]
    ring.stop(first)
    ring.run(25)
    ring.stop(second)
    ring.run(20)
    assert not ring.phases
    ring.start(second)
    ring.run(20)
    assert weights(ring)[first] == 0


@pytest.mark.long
def test_without_the_setting_a_node_keeps_its_place() -> None:
    ring = Ring(gossip=SOON["gossip"])
    ring.stop(ring.names[0])
    ring.run(200)
    assert not ring.phases


def test_an_operator_removes_a_node_that_was_taken_over() -> None:
    ring = Ring(**SOON)
    absent = ring.names[1]
    ring.stop(absent)
    ring.run(60)
    ring.change("lost", absent)
    assert ring.topology.node(absent) is None
    assert not ring.topology.phase


def test_a_learner_waits_for_a_node_that_is_down_until_an_operator_says_that_it_is_lost() -> None:
    ring = Ring(gossip=SOON["gossip"])
    lost, wiped = ring.homes[:2]
    ring.stop(lost)
    ring.stop(wiped)
    ring.start(wiped, incarnation=77)
    ring.run(30)
    assert ring.topology.node(wiped).is_learner  # type: ignore[union-attr]
    ring.change("lost", lost)
    ring.run(30)
    assert (ring.topology.phase, ring.topology.node(lost)) == ("", None)
    assert not ring.topology.node(wiped).is_learner  # type: ignore[union-attr]


@pytest.mark.long
def test_a_node_comes_back_while_another_one_has_been_down_for_long() -> None:
    ring = Ring(**SOON)
    first, second = ring.homes[:2]
    ring.stop(first)
    ring.run(60)
    assert weights(ring)[first] == 0
    ring.stop(second)
    ring.run(60)
    assert weights(ring)[second] == 1  # too few nodes would be left
    ring.start(first)
    ring.run(60)
    assert (ring.topology.phase, weights(ring)[first], weights(ring)[second]) == ("", 1, 0)


def test_a_change_does_not_begin_that_would_wait_for_an_absent_node() -> None:
    ring = Ring(**SOON)
    absent = ring.names[1]
    ring.stop(absent)
    ring.run(60)
    assert f"{absent} is down" in repr(ring.change("weight", absent, 2000))


def test_several_lost_nodes_are_removed_in_one_change() -> None:
    ring = Ring(5, gossip=SOON["gossip"])
    lost = [ring.homes[0], ring.fallback]
    for name in lost:
        ring.stop(name)
    assert "in one command" in repr(ring.change("lost", lost[0]))
    ring.handle(ring.homes[1], Received(CLIENT, 0, [RingRequest(1, "lost", weights=[[name, 0] for name in lost])]))
    ring.run(30)
    assert (ring.topology.phase, [node.name for node in ring.topology.nodes]) == (
        "",
        [name for name in ring.names if name not in lost],
    )


@pytest.mark.parametrize(("hosts", "is_taken_over"), [("aabc", False), ("abcd", True)])
def test_a_takeover_puts_no_quorum_on_one_host(monkeypatch, hosts, is_taken_over):
    model = several_nodes.config(**SOON)
    nodes = model.datacenters["eu"].nodes
    nodes[:] = [node.model_copy(update={"host": host, "zone": host}) for node, host in zip(nodes, hosts, strict=True)]
    monkeypatch.setattr(several_nodes, "config", lambda *_, **__: model)
    ring = Ring()
    ring.stop("eu-4")
    ring.run(45)
    assert bool(ring.phases) == is_taken_over


def test_a_lost_node_that_is_removed_is_not_reported_as_back():
    ring, notes = Ring(gossip={"interval_s": 0.5}), []
    core = ring.cores["eu-1"]

    class Noting:
        def __getattr__(self, name):
            return getattr(core, name)

        def handle(self, *arguments):
            effects = core.handle(*arguments)
            notes.extend(effects.notes)
            return effects

    ring.cores["eu-1"] = Noting()
    ring.stop("eu-4")
    ring.run(20)
    ring.change("lost", "eu-4")
    ring.run(20)
    assert "eu-4" not in weights(ring)
    assert [note for note in notes if note.startswith("eu-4 is")] == ["eu-4 is down"]
