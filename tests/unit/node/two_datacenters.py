"""Two data centers of three nodes each; every message, every fsync and every crash happens when the test says so.

All keys have one partition, and all three nodes are home replicas. Links keep their order; what travels between data
centers does not. `settle` lets everything arrive, as time passes.
"""

from collections import deque
from collections.abc import Callable, Iterable
from random import Random
from typing import Any

from crdtkv.config.model import ClusterConfig
from crdtkv.crdt.bounded_counter import BoundedCounter
from crdtkv.crdt.entry import Entry
from crdtkv.ids import actor_name, identity_of
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.kernel.effects import AckStream, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import (
    BusMessage,
    BusUp,
    Peer,
    PeerDown,
    PeerUp,
    Published,
    Received,
    StreamMessage,
    TopologyChanged,
)
from crdtkv.ring.token import storage_key_of
from crdtkv.ring.topology import Topology
from crdtkv.storage import rows
from crdtkv.storage.memory import MemoryStore
from crdtkv.wire.client_messages import ErrorReply, MutateReply, MutateRequest
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import MembersPush, MembersReply
from crdtkv.wire.outgoing import packed
from tests.scripted_host import ScriptedHost, received
from tests.unit.node.several_nodes import CLIENT, STEP_S, config

STOCK = identity_of("default", "bcounter", "stock")
TIMEOUT_MS = 4000
#: Nothing mends by itself.
QUIET = {"interval_s": 3600, "rebuild_s": 3600, "read_share": 0}
NO_COMPARISONS = {"compare_interval_s": 3600}
NAMES = [f"{datacenter}-{number}" for datacenter in ("eu", "us") for number in (1, 2, 3)]


class Outcome:
    """What became of one request: its answer, and when that came; None as long as nobody has answered."""

    def __init__(self, asked_at: float) -> None:
        self.asked_at = asked_at
        self.answer: Message | None = None
        self.took_s = 0.0

    def __repr__(self) -> str:
        match self.answer:
            case MutateReply():
                return "ok"
            case ErrorReply(_, code, fields):
                return f"{code} {fields}"
        return "unanswered"


class World(ScriptedHost):
    """The nodes of eu and us, and all that is under way between them."""

    happenings_max = 2000

    def __init__(
        self,
        seed: int = 0,
        repair: dict[str, Any] | None = None,
        entry_cache_mib: int = 32,
        is_us_added: bool = True,
        model: ClusterConfig | None = None,
        **sections: dict[str, Any],
    ) -> None:
        self.random = Random(seed)
        storage = {"entry_cache_mib": entry_cache_mib}
        defaults: dict[str, dict[str, Any]] = {"repair": repair or QUIET, "storage": storage, "geo": NO_COMPARISONS}
        self.config = model or config(3, ("eu", "us"), **(defaults | sections))
        #: What the nodes of eu are configured with: not with us, if it is still to be added.
        alone = {"eu": self.config.datacenters["eu"]}
        self._eu_config = self.config if is_us_added else self.config.model_copy(update={"datacenters": alone})
        super().__init__({name: MemoryStore() for name in NAMES})
        self.incarnations = {name: _incarnation(name) for name in NAMES}
        self.links: dict[tuple[str, str], deque[Message]] = {}
        self.bus: list[tuple[str, bytes]] = []
        self.streams: dict[str, list[bytes]] = {"eu": [], "us": []}
        self.pulled: dict[tuple[str, int], bytes] = {}
        #: Messages that a node could not apply; the streams deliver them again as time passes.
        self.late: list[tuple[str, bytes]] = []
        self.is_cut = False
        #: Nodes that cannot write to the topology bucket.
        self.unheard: set[str] = set()
        self.loses: Callable[[str, str, Message], bool] = lambda sender, receiver, message: False
        self.sent: list[tuple[str, str, Message]] = []
        self.outcomes: dict[int, Outcome] = {}
        self._handles = 0
        self._topologies = {datacenter: self._topology(datacenter) for datacenter in ("eu", "us")}
        for name in NAMES:
            self.start(name)
        self.settle(1)  # also until the fences are known

    # What a test does.

    def start(self, name: str) -> None:
        """Start a node, for the first time or after a crash."""
        here = self._eu_config if name[:2] == "eu" else self.config
        settings = NodeSettings(here, name[:2], name, self._topologies[name[:2]], self.incarnations[name])
        self.boot(settings, Random(name))
        for other in self._neighbors(name):
            self.step(name, PeerUp(other), Received(other, self._epoch(name), [MembersReply([])]))
            self.step(other, PeerUp(name))
        self.step(name, BusUp())

    def crash(self, name: str) -> None:
        """Stop a node; what it had not synced is lost, and what was under way to it and from it."""
        del self.cores[name]
        self.stores[name].crash()
        for other in NAMES:
            self.links.pop((name, other), None)
            self.links.pop((other, name), None)
        for handle in [handle for handle in self.pulled if handle[0] == name]:
            self.streams["us" if name[:2] == "eu" else "eu"].append(self.pulled.pop(handle))
        for other in self._neighbors(name):
            self.step(other, PeerDown(name))

    def lose_disk(self, name: str) -> None:
        """Stop a node, and replace its disk by an empty one."""
        self.crash(name)
        self.stores[name] = MemoryStore()
        self.incarnations[name] += len(NAMES)

    def ask(self, operation: str, amount: int, at: str, level: str = "ONE", timeout_ms: int = TIMEOUT_MS) -> Outcome:
        """Have a client ask a node; the outcome is filled in when it is known."""
        number = len(self.outcomes) + 1
        outcome = self.expect(number)
        request = MutateRequest(number, STOCK, operation, [amount], None, 0, level, timeout_ms)
        self.step(at, Received(CLIENT, 0, [request]))
        return outcome

    def expect(self, number: int) -> Outcome:
        """Return what will become of a client's request of this number."""
        outcome = self.outcomes[number] = Outcome(self.now_s)
        return outcome

    def do(self, operation: str, amount: int, at: str, level: str = "ONE", timeout_ms: int = TIMEOUT_MS) -> Outcome:
        """Have a client ask a node, and let everything arrive until it has its answer."""
        outcome = self.ask(operation, amount, at, level, timeout_ms)
        while outcome.answer is None:
            assert self.now_s < outcome.asked_at + 60, f"nobody ever answered {operation} {amount}"
            self.flow()
            if outcome.answer is None:
                self.wait(STEP_S)
        return outcome

    def settle(self, seconds: float) -> None:
        """Let everything arrive, while so much time passes."""
        until_s = self.now_s + seconds
        while self.now_s < until_s:
            self.flow()
            self.wait(STEP_S)
        self.flow()

    def wait(self, seconds: float) -> None:
        """Let time pass."""
        self.now_s += seconds
        self._redeliver()
        for name in list(self.cores):
            self.step(name)

    # What happens, one thing at a time.

    def deliver(self, sender: str, receiver: str) -> None:
        """Deliver the next message of a link, unless it loses that."""
        if frames := self._frames_of(sender, receiver, [self.links[sender, receiver].popleft()]):
            self.step(receiver, *frames)

    def deliver_bus(self, index: int) -> None:
        """Deliver a message of the bus; a cut loses it."""
        node, payload = self.bus.pop(index)
        if not self.is_cut and node in self.cores:
            self.step(node, BusMessage(payload, "eu" if node.startswith("us") else "us"))

    def _pullers(self, datacenter: str) -> list[str]:
        """Return the nodes that know another data center, and pull from its stream."""
        return [name for name in NAMES if name in self.cores and datacenter in self.cores[name].peers]

    def _is_pulled(self, datacenter: str) -> bool:
        return bool(self.streams[datacenter] and self._pullers(datacenter))

    def pull(self, datacenter: str, index: int) -> None:
        """Let some node of the other data center fetch a message of a stream."""
        pullers = self._pullers(datacenter)
        if not pullers:
            return
        payload, puller = self.streams[datacenter].pop(index), self.random.choice(pullers)
        self._handles += 1
        self.pulled[puller, self._handles] = payload
        self.step(puller, StreamMessage(datacenter, self._handles, payload))

    def break_link(self, one: str, other: str) -> None:
        """Break a link: what is under way on it is lost, both sides hear of it, and it stands again."""
        for here, there in ((one, other), (other, one)):
            self.links.pop((here, there), None)
        for here, there in ((one, other), (other, one)):
            self.step(here, PeerDown(there), PeerUp(there), Received(there, self._epoch(here), [MembersReply([])]))

    # What a test looks at.

    def stored(self, name: str, key: bytes = STOCK) -> Entry | None:
        """Return what a node holds."""
        encoded = self.stores[name].get(rows.data_row(storage_key_of(key)))
        return Entry.from_bytes(encoded) if encoded is not None else None

    def counter(self, name: str) -> BoundedCounter:
        """Return the counter as a node holds it."""
        entry = self.stored(name)
        state = entry.state if entry is not None else BoundedCounter()
        assert isinstance(state, BoundedCounter)
        return state

    def rights(self, at: str) -> dict[str, int]:
        """Return who has how many rights, as one node knows it."""
        counter = self.counter(at)
        return {owner.partition(".")[0]: counter.rights_of(owner) for owner in counter.holders()}

    def _deliver(self) -> bool:
        """Deliver all that is on the links; if they are empty, one message between the data centers."""
        links, self.links = self.links, {}
        for (sender, receiver), messages in links.items():
            for frame in self._frames_of(sender, receiver, messages):
                self.arrive(receiver, frame)
        if super()._deliver():
            return True
        if self.bus:
            self.deliver_bus(0)
        elif not self.is_cut and (pulled := [name for name in self.streams if self._is_pulled(name)]):
            self.pull(pulled[0], 0)
        else:
            return False
        return True

    def _redeliver(self) -> None:
        for datacenter, payload in self.late:
            self.streams[datacenter].append(payload)
        self.late = []

    def _frames_of(self, sender: str, receiver: str, messages: Iterable[Message]) -> list[Received]:
        kept = [one for one in messages if receiver in self.cores and not self.loses(sender, receiver, one)]
        return received(sender, b"".join(packed(self._epoch(sender), kept).frames)) if kept else []

    def _send(self, name: str, peer: Peer, messages: list[Message]) -> None:
        for message in messages:
            if isinstance(peer, int):
                outcome = self.outcomes[message.id]  # type: ignore[union-attr]
                assert outcome.answer is None, "a request is answered once"
                outcome.answer, outcome.took_s = message, self.now_s - outcome.asked_at
            elif not isinstance(message, (MembersPush, MembersReply)):
                self.sent.append((name, peer, message))
                self.links.setdefault((name, peer), deque()).append(message)

    def _send_bus(self, name: str, send: SendBus) -> None:
        self.bus.append((send.node, send.payload))

    def _publish(self, name: str, publish: Publish) -> None:
        self.streams[name[:2]].append(publish.payload)
        self.arrive(name, Published(publish.number, True))

    def _ack(self, name: str, ack: AckStream) -> None:
        payload = self.pulled.pop((name, ack.handle))
        if not ack.applied:
            self.late.append(("us" if name[:2] == "eu" else "eu", payload))

    def _propose(self, name: str, proposal: Proposal) -> None:
        """Change a topology document by compare-and-set."""
        if name not in self.unheard and self._topologies[name[:2]] == proposal.known:
            self._topologies[name[:2]] = proposal.wanted
            for node in self._watchers(name[:2]):
                self.arrive(node, TopologyChanged(proposal.wanted))

    def _watchers(self, datacenter: str) -> list[str]:
        """Return the nodes that hear of a new topology document."""
        return [name for name in self.cores if name[:2] == datacenter]

    def _topology(self, datacenter: str) -> Topology:
        topology = self.config.first_topology(datacenter)
        for node in topology.nodes:
            incarnation = f"{self.incarnations[node.name]:016x}"
            topology = topology.with_node(type(node)(node.name, node.host, node.port, node.zone, 1.0, incarnation))
        return topology

    def _epoch(self, name: str) -> int:
        return self._topologies[name[:2]].epoch

    def _neighbors(self, name: str) -> list[str]:
        return [other for other in NAMES if other[:2] == name[:2] and other != name and other in self.cores]


def owner_of(name: str) -> str:
    """Return the incarnation of a node."""
    return actor_name(name, _incarnation(name))


def _incarnation(name: str) -> int:
    return NAMES.index(name) + 1
