"""The nodes of one data center, linked by a network that a test may break, with a grace that ends within a test."""

from collections.abc import Callable
from dataclasses import replace
from random import Random
from typing import Any

from crdtkv.causality.context import CausalContext
from crdtkv.config.model import ClusterConfig, CollectionConfig
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.kernel.effects import AckStream, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import Event, Now, Peer, PeerDown, PeerUp, Received, TopologyChanged
from crdtkv.ring.token import storage_key_of
from crdtkv.sim.world.expanded import expanded
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.patching import PatchingStore
from crdtkv.wire.client_messages import EntriesReply, GetRequest, MutateReply, MutateRequest, RingRequest
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import ClockReply, ClockRequest, WriteReplica, WriteReplicas
from tests.scripted_host import WALL_MS, ScriptedHost, begin_at_zero

GRACE_S = 10.0
CLIENT = 1
KEY = identity_of("default", "register", "cart")
STEP_S = 0.25


def default_config(nodes: int, datacenters: tuple[str, ...], **sections: Any) -> ClusterConfig:
    described = {
        dc: {
            "nats": {"url": "nats://x"},
            "nodes": [{"name": f"{dc}-{n}", "port": 1, "http_port": 1} for n in range(1, nodes + 1)],
        }
        for dc in datacenters
    }
    return ClusterConfig.model_validate({**sections, "datacenters": described})


def config(nodes: int = 4, datacenters: tuple[str, ...] = ("eu",), **sections: Any) -> ClusterConfig:
    model = default_config(nodes, datacenters, **{"partitions": 1, "gossip": {"interval_s": 3600}, **sections})
    # A grace that ends within a test.
    fast = CollectionConfig().model_copy(update={"gc_grace_s": GRACE_S, "interval_s": 1.0})
    return model.model_copy(update={"collection": fast})


def is_write(message: Message) -> bool:
    """Tell whether a message writes at another replica."""
    return isinstance(message, WriteReplica | WriteReplicas)


class Cluster(ScriptedHost):
    """The nodes of eu, linked by a network that is perfect unless `loses` says otherwise."""

    def __init__(self, model: ClusterConfig | None = None) -> None:
        self.config = model or config()
        self.names = [node.name for node in self.config.datacenters["eu"].nodes]
        super().__init__({name: MemoryStore() for name in self.names})
        self.starts = dict.fromkeys(self.names, 0)
        self.wall_offset_ms = dict.fromkeys(self.names, 0)
        self.loses: Callable[[str, str, Message], bool] = lambda sender, receiver, message: False
        self.sent: list[tuple[str, str, Message]] = []
        self.answers: list[Message] = []
        self.published: list[Publish] = []
        self.acknowledged: list[AckStream] = []
        self.bus: list[SendBus] = []
        self._requests = 0
        topology = self.config.first_topology("eu")
        for node in topology.nodes:
            topology = topology.with_node(replace(node, incarnation="0" * 15 + node.name[-1]))
        self.topology = topology
        for name in self.names:
            self.start(name)
        self.run(3)

    def writes_sent(self) -> list[tuple[str, WriteReplica]]:
        """Return what was sent to write at other replicas, with the receivers."""
        one_by_one = [(receiver, one) for _, receiver, message in self.sent for one in expanded([message])]
        return [(receiver, one) for receiver, one in one_by_one if isinstance(one, WriteReplica)]

    @property
    def homes(self) -> list[str]:
        return list(next(iter(self.cores.values())).parts.kernel.cluster.ring.preference_list(storage_key_of(KEY)))

    @property
    def fallback(self) -> str:
        return next(name for name in self.names if name not in self.homes)

    def start(self, name: str, incarnation: int = 0) -> None:
        self.starts[name] += 1
        settings = NodeSettings(self.config, "eu", name, self.topology, incarnation or int(name[-1]), self.starts[name])
        begin_at_zero(self.stores[name])
        self.boot(settings, Random(name))
        for other in self.cores:
            if other != name:
                self.handle(name, PeerUp(other))
                self.handle(other, PeerUp(name))

    def stop(self, name: str) -> None:
        del self.cores[name]
        for other in self.cores:
            self.handle(other, PeerDown(name))

    def handle(self, name: str, *events: Event) -> None:
        """Make a step, and deliver all that comes of it."""
        self.arrive(name, *events)
        self.flow()

    def run(self, seconds: float) -> None:
        until_s = self.now_s + seconds
        while self.now_s < until_s:
            self.now_s += STEP_S
            for name in list(self.cores):
                self.handle(name)

    def jump(self, seconds: float, *names: str) -> None:
        """Set the wall clocks of some nodes forward, or of all, and let them notice."""
        for name in names or self.names:
            self.wall_offset_ms[name] += int(seconds * 1000)
        for name in list(self.cores):
            self.handle(name)

    def mutate(
        self,
        operation: str,
        *arguments: object,
        at: str | None = None,
        key: bytes = KEY,
        seen: CausalContext | None = None,
        ttl_ms: int | None = None,
        level: str = "LOCAL_QUORUM",
    ) -> MutateReply:
        reply = self.try_to_mutate(operation, *arguments, at=at, key=key, seen=seen, ttl_ms=ttl_ms, level=level)
        assert isinstance(reply, MutateReply), reply
        return reply

    def try_to_mutate(
        self,
        operation: str,
        *arguments: object,
        at: str | None = None,
        key: bytes = KEY,
        seen: CausalContext | None = None,
        ttl_ms: int | None = None,
        level: str = "LOCAL_QUORUM",
    ) -> Message:
        """Return the answer, whatever it is."""
        self._requests += 1
        context: Any = seen.to_wire() if seen is not None else None
        request = MutateRequest(self._requests, key, operation, list(arguments), context, 0, level, 1000, ttl_ms)
        self.handle(at or self.homes[0], Received(CLIENT, 0, [request]))
        return self.answers.pop()

    def read(self, key: bytes = KEY, at: str | None = None, level: str = "LOCAL_ALL") -> Entry | None:
        self._requests += 1
        request = GetRequest(self._requests, [key], level, 1000)
        self.handle(at or self.homes[0], Received(CLIENT, 0, [request]))
        reply = self.answers.pop()
        assert isinstance(reply, EntriesReply), reply
        (entry,) = reply.entries
        return Entry.from_bytes(entry) if isinstance(entry, bytes) else None

    def stored(self, name: str, key: bytes = KEY) -> bytes | None:
        """Return what a node holds of a key."""
        return PatchingStore(self.stores[name], 0).get(rows.data_row(storage_key_of(key)))

    def holders(self, key: bytes = KEY) -> list[str]:
        return [name for name in self.names if self.stored(name, key) is not None]

    def _send(self, name: str, peer: Peer, messages: list[Message]) -> None:
        if isinstance(peer, int):
            self.answers += messages
        elif kept := [message for message in messages if not self.loses(name, peer, message)]:
            self.sent += [(name, peer, one) for one in kept if not isinstance(one, ClockRequest | ClockReply)]
            self.arrive(peer, Received(name, self.cores[name].topology.epoch, kept))

    def _send_bus(self, name: str, send: SendBus) -> None:
        self.bus.append(send)

    def _publish(self, name: str, publish: Publish) -> None:
        self.published.append(publish)

    def _ack(self, name: str, ack: AckStream) -> None:
        self.acknowledged.append(ack)

    def _now(self, name: str) -> Now:
        return Now(self.now_s, WALL_MS + int(self.now_s * 1000) + self.wall_offset_ms[name])


class Ring(Cluster):
    """Nodes that change their topology document by compare-and-set."""

    def __init__(self, nodes: int = 4, **sections: Any) -> None:
        self.phases: list[str] = []
        super().__init__(config(nodes, **sections))

    def proposed(self, proposal: Proposal) -> list[tuple[str, Event]]:
        if proposal.known.epoch != self.topology.epoch:
            return []
        self.topology = proposal.wanted
        self.phases.append(self.topology.phase)
        return [(name, TopologyChanged(self.topology)) for name in self.cores]

    def _propose(self, name: str, proposal: Proposal) -> None:
        for node, event in self.proposed(proposal):
            self.arrive(node, event)

    def change(self, change: str, name: str = "", weight: int = 1000, by: str = "") -> Message:
        request = RingRequest(1, change, name, [[name, weight]] if change == "weight" else None, by, "10.0.0.9", 1)
        self.handle(next(node for node in self.names if node in self.cores), Received(CLIENT, 0, [request]))
        return self.answers.pop()
