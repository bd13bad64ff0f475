"""Scripted reproductions of product bugs that the simulator found."""

from dataclasses import replace

import pytest

from crdtkv.node.kernel.calls import WRITE_BYTES
from crdtkv.node.kernel.events import PeerDown, PeerUp, Received, TopologyChanged
from crdtkv.wire.node_messages import ReadReplica, Refusal, ReplicaEntry
from tests.unit.node.one_node import OneNode, identity, to
from tests.unit.node.test_applying import Receiving, put, register
from tests.unit.node.test_read_repair import OLDER, OneReader


def demoted(topology, name):
    """Return the event that makes a node a learner."""
    return TopologyChanged(topology.with_node(replace(topology.node(name), is_learner=True)))


def read_in_flight():
    """Return a quorum read at eu-1, the replica it is waiting for, and its spare."""
    reader = OneReader("LOCAL_QUORUM")
    spare, asked = sorted(reader.inbox, key=lambda name: len(reader.inbox[name]))
    return reader, asked, spare


def test_a_read_does_not_ask_a_spare_that_has_become_a_learner():
    reader, asked, spare = read_in_flight()
    reader.cluster.handle("eu-1", demoted(reader.cluster.topology, spare))
    reader.hedge()
    assert reader.inbox[spare] == []
    reader.show(asked, OLDER)
    assert reader.result == OLDER


@pytest.mark.parametrize("refusal_is_late", [False, True])
def test_a_read_does_not_retry_a_replica_that_has_become_a_learner(refusal_is_late):
    reader, asked, spare = read_in_flight()
    topology = reader.cluster.topology
    refusal = Received(asked, topology.epoch, [Refusal(reader.asked(asked, ReadReplica), "quarantined", [])])
    events = [refusal, demoted(topology, asked)]
    reader.inbox[asked].clear()
    reader.cluster.handle("eu-1", *(reversed(events) if refusal_is_late else events))
    reader.cluster.run(1)
    assert reader.inbox[asked] == []
    reader.show(spare, OLDER)
    assert reader.result == OLDER


def test_a_learner_refuses_reads_from_a_node_that_takes_it_for_a_member():
    """After the topology bucket is rolled back, two different documents can have the same epoch."""
    node, read = OneNode(), ReadReplica(7, identity("k"))
    assert to(node.from_node("eu-2", read), ReplicaEntry)
    node.step(demoted(node.core.topology, "eu-1"))
    sent = node.step(Received("eu-2", node.core.topology.epoch, [read]))
    assert to(sent, Refusal)
    assert not to(sent, ReplicaEntry)


def test_geo_replication_calls_do_not_pile_up_behind_a_silent_replica():
    cluster = Receiving()
    cluster.loses = lambda sender, receiver, message: receiver == "eu-3"
    calls = cluster.cores["eu-1"].parts.kernel.calls
    before, calls._lingering_bytes_max = len(calls), 3 * WRITE_BYTES
    for number in range(10):
        assert cluster.applied(cluster.receive("eu-1", (register(f"k{number}"), put(b"\x01"))))
    assert len(calls) <= before + 3


@pytest.mark.parametrize("reconnects", [False, True])
def test_a_broken_link_stops_counting_against_a_node_that_has_reconnected(reconnects):
    node = OneNode(nodes=2, replicas=2, gossip={"interval_s": 0.5})
    node.step(PeerDown("eu-2"))
    if reconnects:
        node.step(PeerUp("eu-2"))
    for _ in range(5):  # longer than the wait after a broken link, shorter than the normal wait
        node.wait(0.25)
    assert node.counters.get("members_down", 0) == (0 if reconnects else 1)
