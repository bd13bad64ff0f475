"""One real node, `eu-1`, among others that are played by the test: what they send goes in, what it sends comes out."""

from random import Random
from typing import Any, TypeVar

from crdtkv.config.model import ClusterConfig
from crdtkv.ids import identity_of
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.kernel.events import Event, Now, Peer, PeerUp, Received
from crdtkv.node.kernel.world import carry_out, release
from crdtkv.ring.token import storage_key_of
from crdtkv.sim.world.expanded import expanded
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.client_messages import GetRequest, MutateRequest
from crdtkv.wire.compat.attempts import offer_in
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import ClockReply, MembersReply, ReadReplica, ReplicaEntry, ReplicaWritten, WriteReplica
from tests.scripted_host import WALL_MS, Process, ScriptedHost, begin_at_zero, enrolled

ME = "eu-1"
CLIENT = 1

M = TypeVar("M", bound=Message)


class _Host(ScriptedHost):
    def __init__(self, node: "OneNode") -> None:
        super().__init__({ME: node.store})
        self.sent: dict[Peer, list[Message]] = {}
        self._now = lambda name: node._now()

    def _send(self, name: str, peer: Peer, messages: list[Message]) -> None:
        self.sent.setdefault(peer, []).extend(messages)


class OneNode:
    """The node, its clock, and the numbers of its client's requests. Nothing is durable before `sync`."""

    def __init__(
        self, nodes: int = 3, replicas: int = 3, incarnation: int = 0, gauge: Any = None, **sections: Any
    ) -> None:
        # Nothing but what a test is about: no visits of anti-entropy, hardly any gossip.
        quiet = {"repair": {"interval_s": 3600, "rebuild_s": 3600, "read_share": 0}, "gossip": {"interval_s": 3600}}
        names = [f"eu-{number}" for number in range(1, nodes + 1)]
        document = {
            "partitions": 64,
            "datacenters": {
                "eu": {
                    "replication_factor": replicas,
                    "nats": {"url": "nats://eu"},
                    "nodes": [{"name": name, "port": 1, "http_port": 1} for name in names],
                },
                "us": {"nats": {"url": "nats://us"}, "nodes": [{"name": "us-1", "port": 1, "http_port": 1}]},
            },
        }
        for section, settings in {**quiet, **sections}.items():
            document[section] = {**quiet.get(section, {}), **settings}
        config = ClusterConfig.model_validate(document)
        topology = enrolled(config.first_topology("eu"), lambda _: incarnation)
        self.now_s = 100.0
        self.store = MemoryStore()
        begin_at_zero(self.store)
        self.host = _Host(self)
        self.host.asks_for_horizons = False
        self.host.boot(NodeSettings(config, "eu", ME, topology, incarnation), Random(7), gauge)
        self.core, process = self.host.cores[ME], self.host.processes[ME]
        self.wanted, self.described = process.wanted, process.described
        self.others = names[1:]
        self._request = 0
        self.step(*[PeerUp(name) for name in self.others])
        for name in self.others:
            wall_ms = self._now().wall_ms
            self.from_node(name, MembersReply([]), ClockReply(int(self.now_s * 1000), wall_ms, wall_ms, True))

    @property
    def counters(self) -> dict[str, int]:
        return self.core.parts.kernel.step.stats.counters

    def step(self, *events: Event) -> dict[Peer, list[Message]]:
        """Take a step; return what it sends, whether it leaves at once or waits for the disk."""
        effects = self.host.step(ME, *events)
        preview = _Host(self)
        world = Process(preview, ME)
        carry_out(effects, world)
        release(effects, world)
        self.host.sent.clear()
        return preview.sent

    def wait(self, seconds: float) -> dict[Peer, list[Message]]:
        self.now_s += seconds
        return self.step()

    def sync(self) -> dict[Peer, list[Message]]:
        """End the syncs; return what the next step sends."""
        while self.host.is_syncing(ME):
            self.host.end_sync(ME)
        return self.step()

    def from_node(self, node: str, *messages: Message) -> dict[Peer, list[Message]]:
        return self.step(Received(node, 1, list(messages)))

    def get(self, *keys: str, level: str = "LOCAL_QUORUM") -> dict[Peer, list[Message]]:
        first, self._request = self._request + 1, self._request + len(keys)
        return self.ask(GetRequest(first, [identity(key) for key in keys], level, 5000))

    def put(self, key: str, value: str, level: str = "") -> dict[Peer, list[Message]]:
        return self.mutate(identity(key), "put", value.encode(), level=level)

    def mutate(
        self, key: bytes, operation: str, *arguments: object, ttl_ms: int | None = None, level: str = ""
    ) -> dict[Peer, list[Message]]:
        """Make the default write, which the other replicas accept. With a `level`, the test answers for them."""
        self._request += 1
        request = MutateRequest(
            self._request, key, operation, [*arguments], None, 0, level or "LOCAL_QUORUM", 5000, ttl_ms
        )
        sent = self.ask(request)
        return sent if level else self.accept(sent)

    def accept(self, sent: dict[Peer, list[Message]]) -> dict[Peer, list[Message]]:
        """Answer the reads and offers in `sent` as empty replicas do; return it with what the node sends then."""
        answers = []
        for peer, messages in sent.items():
            for one in expanded(messages):
                if isinstance(one, ReadReplica):
                    answers.append(Received(peer, 1, [ReplicaEntry(one.id, None)]))
                elif isinstance(one, WriteReplica) and offer_in(one.record):
                    answers.append(Received(peer, 1, [ReplicaWritten([one.id])]))
        then = self.accept(self.step(*answers)) if answers else {}
        return {peer: sent.get(peer, []) + then.get(peer, []) for peer in sent | then}

    def ask(self, request: Message) -> dict[Peer, list[Message]]:
        return self.step(Received(CLIENT, 1, [request]))

    def key_here(self, is_mine: bool = True) -> str:
        """Return a key this node holds a replica of, or one it does not."""
        return next(key for key in map(str, range(1000)) if (ME in self.homes(key)) == is_mine)

    def homes(self, key: str) -> list[str]:
        return list(self.core.parts.kernel.cluster.ring.preference_list(storage_key_of(identity(key))))

    def _now(self) -> Now:
        return Now(self.now_s, WALL_MS + int(self.now_s * 1000))


def identity(key: str) -> bytes:
    return identity_of("default", "register", key)


def to(sent: dict[Peer, list[Message]], kind: type[M]) -> dict[Peer, M]:
    """Return to whom a kind of message was sent, and the last of it."""
    return {peer: message for peer, messages in sent.items() for message in messages if isinstance(message, kind)}
