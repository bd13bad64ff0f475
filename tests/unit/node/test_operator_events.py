"""What nodes report to operators: conflicts once per data center, changes of nodes and data centers, not too much."""

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.kernel.effects import OperatorEvent
from crdtkv.node.kernel.events import DatacenterReached
from crdtkv.node.kernel.step import EVENTS_A_SECOND
from tests.unit.node.changing_datacenters import change, put
from tests.unit.node.one_node import OneNode
from tests.unit.node.two_datacenters import NAMES, World


class Reporting(World):
    """The two data centers, with the events that their nodes report."""

    def kinds(self, kind: str) -> list[tuple[str, OperatorEvent]]:
        return [(name, event) for name, event in self.reported if event.kind == kind]


@pytest.fixture
def world() -> Reporting:
    return Reporting()


def test_a_conflict_is_reported_once_in_each_data_center(world: Reporting) -> None:
    world.is_cut = True
    for name in ("eu-1", "us-1"):
        put(world, name, "cart")
        world.wait(1)
    put(world, "us-2", "quiet")
    world.is_cut = False
    world.settle(10)
    assert world.kinds("conflict") == [], "both wrote the same value"


def test_different_values_are_a_conflict(world: Reporting, monkeypatch: pytest.MonkeyPatch) -> None:
    world.is_cut = True
    for name in ("eu-1", "us-1"):
        monkeypatch.setattr(cbor, "encode_value", lambda _, name=name: name.encode())
        put(world, name, "cart")
    world.is_cut = False
    world.settle(10)
    conflicts = world.kinds("conflict")
    assert sorted(name[:2] for name, _ in conflicts) == ["eu", "us"]
    for name, event in conflicts:
        assert (event.fields["key"], event.fields["outcome"]) == ("cart", "siblings")
        assert {one["actor"][:4] for one in event.fields["writes"]} == {"eu-1", "us-1"}
        status = world.cores[name].status()["conflicts"]
        assert status["counts"] == [["default", "register", "siblings", 1]]
        assert status["latest"][0]["key"] == "cart"


def test_a_conflict_that_the_other_data_center_has_merged_first_is_reported_here_too(world: Reporting) -> None:
    replica = world.cores["eu-1"].parts.replica
    key = world.cores["eu-1"].parts.keys.from_client(identity_of("default", "register", "cart"))
    entries = [
        Entry.empty("register").delta("put", [value], Event(Dot(f"{actor}.{1:016x}", 1), 5))
        for actor, value in (("eu-2", b"a"), ("us-1", b"b"))
    ]
    replica.merge(key, entries[0])
    assert not replica.conflicts.counts
    replica.receive_from_elsewhere(key, entries[0].merge(entries[1]))
    assert replica.conflicts.counts == {("default", "register", "siblings"): 1}


def test_a_data_center_that_cannot_be_reached_is_reported_and_shown(world: Reporting) -> None:
    assert world.cores["eu-1"].status()["unreached_datacenters"] == ["us"]
    for is_reached in (True, True, False):
        world.step("eu-1", DatacenterReached("us", is_reached))
    told = [(name, event.kind, event.fields) for name, event in world.reported if "datacenter_" in event.kind]
    assert told == [
        ("eu-1", "datacenter_reached", {"peer": "us"}),
        ("eu-1", "datacenter_unreachable", {"peer": "us"}),
    ]


def test_a_removed_data_center_is_reported_by_every_node(world: Reporting) -> None:
    change(world, "eu-1", "remove", "us")
    world.settle(1)
    assert [(name, event.fields) for name, event in world.kinds("datacenters_changed")] == [
        (name, {"peers": []}) for name in NAMES[:3]
    ]


def test_more_events_than_a_person_could_read_are_counted_only() -> None:
    node = OneNode()
    step = node.core.parts.kernel.step
    step.begin(node._now())
    for number in range(EVENTS_A_SECOND + 7):
        step.report("conflict", number=number)
    assert len(step.effects.events) == EVENTS_A_SECOND
    assert node.counters["events_left_out"] == 7
