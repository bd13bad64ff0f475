"""Two data centers that read each other's topology documents, and can begin a new life."""

from dataclasses import replace

from crdtkv.node.kernel.events import DatacenterReached, PeerTopology
from crdtkv.ring.lives import new_life
from tests.unit.node.bucket_world import BucketWorld
from tests.unit.node.two_datacenters import NAMES


class LivesWorld(BucketWorld):
    reads_documents = True

    def __init__(self, **sections):
        super().__init__(geo={"compare_interval_s": 3600}, **sections)

    def begin_anew(self, datacenter):
        """Start a data center on empty disks, with an empty NATS."""
        names = [name for name in NAMES if name.startswith(datacenter)]
        for name in names:
            self.lose_disk(name)
        self.streams[datacenter].clear()
        life = new_life(int(1000 * self.now_s), NAMES.index(names[0]), self.config.peers_of(datacenter))
        self._topologies[datacenter] = replace(self.config.first_topology(datacenter), life=life)
        for name in names:
            self.start(name)
            self.step(name, *(DatacenterReached(peer, not self.is_cut) for peer in self.cores[name].peers))

    def restart(self, names):
        for name in names:
            self.crash(name)
            self.start(name)

    def topology_of(self, datacenter):
        return self._topologies[datacenter]

    def told(self, field, names=NAMES):
        return {self.cores[name].status()[field] for name in names}

    def standings(self, names=NAMES):
        return self.told("datacenter_standing", names)

    def wait(self, seconds):
        super().wait(seconds)
        for name, core in self.cores.items() if self.reads_documents and not self.is_cut else ():
            for peer in core.peers.keys() & self._topologies.keys():
                if core.parts.kernel.cluster.peer_topologies.get(peer) != self._topologies[peer]:
                    self.step(name, PeerTopology(self._topologies[peer]))
