"""A node that was removed as lost cannot bring its old disk back, even if `crdtkv join` precedes its start."""

import pytest

from crdtkv.node.kernel.events import PeerUp, TopologyChanged
from crdtkv.ring.agreement import document_to_write
from crdtkv.storage.memory import MemoryStore
from tests.unit.node.several_nodes import GRACE_S, Ring


class Rejoining(Ring):
    """A ring that waits for the join of a lost node, and has collected the tombstone of a delete that it missed."""

    def __init__(self):
        super().__init__()
        self.lost, other, _ = self.homes
        self.mutate("put", b"1")
        self.lost_core = self.cores[self.lost]
        self.stop(self.lost)
        self.mutate("delete", at=other)
        self.change("lost", self.lost)
        self.run(4 * GRACE_S)
        assert self.holders() == [self.lost]
        self.change("join", self.lost)
        self.stops = []

    def step(self, name, *events):
        effects = super().step(name, *events)
        if effects.stop:
            self.stops.append(effects.stop)
        return effects

    def restart(self):
        known = self.lost_core.topology
        self.topology = document_to_write(self.topology, known, known) or self.topology
        for name in self.cores:
            self.handle(name, TopologyChanged(self.topology))
        self.start(self.lost)

    def reconnect(self):
        """The process was only cut off."""
        others, self.cores[self.lost] = [*self.cores], self.lost_core
        self.handle(self.lost, TopologyChanged(self.topology))
        for name in others:
            self.handle(name, PeerUp(self.lost))


@pytest.mark.parametrize("comes_back", [Rejoining.restart, Rejoining.reconnect])
def test_the_old_disk_stops_its_node_and_an_empty_one_completes_the_join(comes_back):
    ring = Rejoining()
    comes_back(ring)
    ring.run(10)
    assert {*ring.holders()} <= {ring.lost}
    assert "its disk holds stale entries" in ring.stops[0]

    ring.stop(ring.lost)
    ring.stores[ring.lost] = MemoryStore()
    ring.start(ring.lost, incarnation=9)
    ring.run(20)
    assert (ring.topology.node(ring.lost).weight, ring.holders()) == (1, [])
