"""A cluster whose stores count the rows that are read from them."""

from collections import Counter
from dataclasses import replace

from crdtkv.causality.dot import Dot
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of, identity_prefix
from crdtkv.node.kernel.events import Durable, Received, TopologyChanged
from crdtkv.sim.monitors.derived_rows import mismatch
from crdtkv.storage.memory import MemoryStore
from tests.unit.node.several_nodes import CLIENT, WALL_MS, Cluster, config

HEAD = identity_prefix("default", "register")
QUIET = {"interval_s": 3600, "rebuild_s": 3600, "read_share": 0}


class CountingStore(MemoryStore):
    """`reads` counts rows by their first letter; `MemoryStore.scan` gets each row that it returns."""

    def __init__(self, reads):
        super().__init__()
        self.reads = reads

    def get(self, row):
        self.reads[row[:1]] += 1
        return super().get(row)

    def scan_keys(self, start, stop, limit, reverse=False):
        found = super().scan_keys(start, stop, limit, reverse)
        self.reads[start[:1]] += len(found)
        return found


class Counted(Cluster):
    def __init__(self, nodes=1, version=3, **sections):
        self.reads = Counter()
        self._first_version = version
        model = config(max(nodes, 3), **{"partitions": 4, "repair": QUIET, **sections})
        if nodes == 1:
            eu = model.datacenters["eu"]
            alone = eu.model_copy(update={"nodes": eu.nodes[:1], "replication_factor": 1})
            model = model.model_copy(update={"datacenters": {"eu": alone}})
        super().__init__(model)

    def start(self, name, incarnation=0):
        if not self.starts[name]:
            self.stores[name] = CountingStore(self.reads)
            self.topology = replace(self.topology, cluster_version=self._first_version)
        super().start(name, incarnation)
        self.handle(name, Durable(0))

    @property
    def parts(self):
        return self.cores["eu-1"].parts

    def restart(self, incarnation=0):
        self.stop("eu-1")
        self.stores["eu-1"].crash()
        self.reads.clear()
        self.start("eu-1", incarnation)

    def upgrade(self):
        self.topology = replace(self.topology, epoch=self.topology.epoch + 1, cluster_version=3)
        for name in self.names:
            self.handle(name, TopologyChanged(self.topology))

    def fill(self, keys, head=HEAD, replicas=slice(None)):
        """Store keys on their home replicas, or on some of them."""
        value = entry("v", 1)
        for key in keys:
            placed = self.parts.keys.from_peer(head + key)
            for name in self.parts.kernel.cluster.replicas(placed.shard)[replicas]:
                self.cores[name].parts.replica.merge(placed, value)
        for name in self.cores:
            self.handle(name, Durable(0))
        self.reads.clear()

    def ask(self, request):
        self.handle("eu-1", Received(CLIENT, 0, [request]))
        return self.answers.pop()

    def mismatch(self):
        return mismatch(self.stores["eu-1"], self.parts.kernel.cluster.shards)


def numbered(prefix, count):
    return [b"%s%05d" % (prefix, number) for number in range(count)]


def entry(name: str, number: int) -> Entry:
    event = Event(Dot("us-1.00000000000000aa", number), (WALL_MS << 16) + number)
    return Entry.empty("register").delta("put", [f"{name}{number}".encode()], event, None)


def hold(cluster: Cluster, node: str, name: str, number: int) -> None:
    core = cluster.cores[node]
    core.parts.replica.merge(core.parts.keys.from_peer(identity_of("default", "register", name)), entry(name, number))
    core.parts.replica.entries.commits.commit()
    cluster.stores[node].sync()


def store(core, keys, value=None):
    value = value or entry("v", 1)
    for key in keys:
        core.parts.replica.merge(core.parts.keys.from_peer(HEAD + key), value)


def compare(cluster, asking, asked, seconds=1):
    cluster.reads.clear()
    cluster.cores[asking].parts.anti_entropy.begin_full_comparison(asked)
    cluster.run(seconds)
    return not cluster.cores[asking].parts.anti_entropy.full_comparisons


def pair(version=3):
    cluster = Counted(3, version, partitions=1)
    cluster.stop("eu-3")
    return cluster, cluster.cores["eu-1"], cluster.cores["eu-2"]
