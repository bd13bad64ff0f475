"""A client that loses every node dials the addresses passed to `connect` again."""

import pytest

from crdtkv.client.core.discovery import LINKS_S, RESEED_S
from crdtkv.client.core.events import Closed, LinkUp
from crdtkv.client.core.routing import TOPOLOGY_TIMEOUT_S
from crdtkv.ring.topology import RingNode, Topology
from crdtkv.wire.client_messages import TopologyRequest
from crdtkv.wire.messages import Hello
from tests.unit.client.core.stage import topology_reply
from tests.unit.client.core.test_connecting import Meeting

NODES = {"eu-1", "eu-2", "eu-3"}
SEED = "eu.test"


def dialed(meeting):
    return {link.address[0] for link in meeting.stage.core.routing.links.values()}


@pytest.fixture
def cut_off():
    meeting = Meeting(SEED)
    meeting.greet(SEED)
    meeting.tell(SEED)
    for node in sorted(NODES):
        meeting.stage.up(node)
    for node in sorted(NODES):
        assert dialed(meeting) == NODES
        meeting.stage.down(node)
        meeting.stage.advance(3 * RESEED_S)
    assert dialed(meeting) == {*NODES, SEED}
    return meeting


def test_the_seed_leads_to_nodes_that_have_moved(cut_off):
    cut_off.greet(SEED)
    request = cut_off.stage.take(SEED, TopologyRequest)
    ring = Topology("shop", "eu", 2, 16, 1, (RingNode("eu-1", "moved", 1, "z", 1.0, "0" * 16),))
    cut_off.stage.receive(cut_off.contact(SEED), topology_reply(ring, request.id))
    cut_off.stage.up("eu-1")
    cut_off.stage.advance(LINKS_S)
    assert dialed(cut_off) == {"moved"}


def test_a_seed_that_now_belongs_to_another_cluster_is_not_used(cut_off):
    cut_off.stage.step(LinkUp(cut_off.contact(SEED), Hello("other", "eu", "node", "eu-1")))
    assert not cut_off.stage.sent
    assert dialed(cut_off) == NODES


def test_the_seed_is_dropped_when_a_node_returns(cut_off):
    cut_off.stage.up("eu-2")
    cut_off.stage.advance(RESEED_S)
    assert dialed(cut_off) == NODES


def test_a_closed_client_dials_nothing(cut_off):
    cut_off.stage.step(Closed())
    cut_off.stage.advance(3 * RESEED_S)
    assert not dialed(cut_off)


def test_a_data_center_that_is_found_later_is_asked_until_it_answers():
    meeting = Meeting("eu-1", "us-1")
    meeting.greet("eu-1")
    meeting.tell("eu-1")
    meeting.stage.up("eu-2")
    meeting.stage.advance(1)
    meeting.greet("us-1")
    meeting.stage.take("us-1", TopologyRequest)
    meeting.stage.advance(TOPOLOGY_TIMEOUT_S + 2 * RESEED_S)
    meeting.tell("us-1")
    assert meeting.names == ["eu", "us"]
