"""Golden scenarios: commands to three nodes, and everything they send, as text that reads like the protocol.

A scenario file holds commands (lines that begin with `> `), each followed by what it caused. Run with
`UPDATE_SCENARIOS=1` to write the files anew after a deliberate change, and read the difference.
"""

import os
from collections import deque
from pathlib import Path
from random import Random

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.config.loader import load
from crdtkv.config.model import CollectionConfig, GeoConfig, GossipConfig, RepairConfig
from crdtkv.crdt.causal import Event as Operation
from crdtkv.crdt.entry import Entry
from crdtkv.ids import actor_name, identity_of, parse_identity
from crdtkv.node.assembly import NodeSettings
from crdtkv.node.conditional.acceptor import proposal_from
from crdtkv.node.kernel.effects import AckStream, Effects, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import (
    BusMessage,
    BusUp,
    ConsumerIdle,
    Event,
    PeerDown,
    PeerUp,
    Published,
    Received,
    StreamMessage,
    TopologyChanged,
)
from crdtkv.ring.token import identity_in, storage_key_of
from crdtkv.ring.topology import Topology
from crdtkv.sim.world.expanded import expanded
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.rows import data_row
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.client_messages import GetRequest, MutateRequest
from crdtkv.wire.codec import decode_frame, encode_frame
from crdtkv.wire.compat.attempts import Attempt, attempt_id, offer_in
from crdtkv.wire.compat.repair import wanted_in
from crdtkv.wire.conditional_messages import RETRY_WITHIN_MS, ConditionalRequest
from crdtkv.wire.datacenter_messages import BusSender, GeoBatch
from crdtkv.wire.messages import Message
from crdtkv.wire.node_messages import (
    ClockReply,
    ClockRequest,
    DigestRead,
    DigestReply,
    GiveEntries,
    LeafReply,
    MembersPush,
    MembersReply,
    SegmentsRequest,
)
from tests.scripted_host import ScriptedHost, begin_at_zero, enrolled

FILES = sorted(Path(__file__).parent.glob("*.txt"))
# Replicas compare notes and gossip every hour, so that nothing but what a scenario tells about is going on.
CONFIG = load(Path(__file__).parents[2] / "datacenters.yaml").model_copy(
    update={
        "repair": RepairConfig(interval_s=3600, rebuild_s=36_000),
        "gossip": GossipConfig(interval_s=3600),
        "geo": GeoConfig(compare_interval_s=3000),
        "collection": CollectionConfig(interval_s=1e6),
    }
)
CLIENT = 1


class Stage(ScriptedHost):
    """Three nodes of eu and three of us; nothing moves unless a command says so."""

    asks_for_horizons = False

    def __init__(self) -> None:
        super().__init__({node.name: MemoryStore() for node in CONFIG.nodes})
        self.lines: list[str] = []
        self.links: dict[tuple[str, str], deque[Message]] = {}
        self.stream: dict[str, deque[bytes]] = {"eu": deque(), "us": deque()}
        self.bus: deque[tuple[str, bytes]] = deque()
        self.published: dict[str, int] = {}
        self.proposals: dict[str, Proposal] = {}
        self.request = 0
        for dc, dc_config in CONFIG.datacenters.items():
            for node in dc_config.nodes:
                settings = NodeSettings(CONFIG, dc, node.name, enrolled(CONFIG.first_topology(dc), lambda _: 0), 0)
                begin_at_zero(self.stores[node.name])
                self.boot(settings, Random(0))
        wall_ms = self._now().wall_ms
        clocks = ClockReply(int(self.now_s * 1000), wall_ms, wall_ms, True)
        for one in self.cores:
            for other in self.cores:
                if one != other and one[:2] == other[:2]:
                    self.step(one, PeerUp(other), Received(other, 1, [MembersReply([])]))
                    self.step(one, Received(other, 1, [clocks]))

    def do(self, command: str) -> list[str]:
        """Carry out one command; return what it caused."""
        self.lines = []
        verb, *words = command.split()
        getattr(self, f"do_{verb}")(*words)
        return self.lines

    def do_put(self, node: str, key: str, value: str, level: str, context: str = "") -> None:
        """Put; `seeing-nothing` hands in the context of a key that was never written."""
        self._ask(node, "put", key, [value.encode()], level, [[], []] if context == "seeing-nothing" else None)

    def do_old_client(self) -> None:
        """From now on, writes have no attempt IDs."""
        self.adds_ids = False

    def do_attempt(self, node: str, key: str, value: str, number: str, *tried: str) -> None:
        """Make an attempt of a put as today's client does by default; the value serves as the operation id."""
        self.request += 1
        request = MutateRequest(self.request, _identity(key), "put", [value.encode()], None, 0, "LOCAL_QUORUM", 5000)
        operation_id = attempt_id(value.encode().ljust(16), int(number), 0)
        self._request(node, request._replace(operation_id=operation_id, tried=[*tried] or None))

    def do_claim(self, node: str, key: str, value: str) -> None:
        """Put if the key is absent."""
        self.request += 1
        first_attempt = value.encode().ljust(16), 1, int(self.now_s * 1000) + RETRY_WITHIN_MS
        write = _identity(key), "put", value.encode(), [], 0, 5000, None, False
        self._request(node, ConditionalRequest(self.request, *write, *first_attempt))

    def do_bucket(self, node: str, action: str, name: str) -> None:
        self.request += 1
        self._request(node, BucketRequest(self.request, action, name, b"{}", node, self.cores[node].topology.epoch))

    def do_agree(self, node: str, *followers: str) -> None:
        """Accept the topology document that a node has proposed, and tell it to that node and some others."""
        topology = self.proposals.pop(node).wanted
        for name in (node, *followers):
            self.step(name, TopologyChanged(topology))

    def do_stored(self, key: str, *nodes: str) -> None:
        for node in nodes:
            entry = self.stores[node].get(data_row(storage_key_of(_identity(key))))
            self.lines.append(f"{node} stores {_entry(entry)}")

    def do_delete(self, node: str, key: str, level: str) -> None:
        self._ask(node, "delete", key, [], level)

    def do_get(self, node: str, key: str, level: str) -> None:
        self.request += 1
        self._request(node, GetRequest(self.request, [_identity(key)], level, 5000))

    def do_sync(self, *nodes: str) -> None:
        """Let the fsyncs of some nodes (all) finish."""
        for node in nodes or self.cores:
            self.sync(node)

    def do_deliver(self, sender: str, receiver: str) -> None:
        """Deliver everything under way on a link."""
        messages = list(self.links.pop((sender, receiver), []))
        epoch = self.cores[sender].topology.epoch
        self.step(receiver, Received(sender, epoch, decode_frame(encode_frame(epoch, messages)).messages))

    def do_drop(self, sender: str, receiver: str) -> None:
        self.links.pop((sender, receiver), None)

    def do_down(self, one: str, other: str) -> None:
        """Break a link: what is under way is lost, both sides hear of it."""
        for pair in ((one, other), (other, one)):
            self.links.pop(pair, None)
            self.step(pair[0], PeerDown(pair[1]))

    def do_wait(self, seconds: str) -> None:
        self.now_s += float(seconds)
        for name in self.cores:
            self.step(name)

    def do_bus(self, node: str) -> None:
        """Connect a node to its NATS."""
        self.step(node, BusUp())

    def do_taken(self, node: str) -> None:
        """Let the stream acknowledge a node's last batch."""
        self.step(node, Published(self.published[node], True))

    def do_pull(self, node: str, datacenter: str) -> None:
        """Let a node fetch the next message of another data center's stream."""
        self.step(node, StreamMessage(datacenter, 1, self.stream[datacenter].popleft()))

    def do_confirm(self) -> None:
        """Carry the next confirmation to the node it is for."""
        node, payload = self.bus.popleft()
        self.step(node, BusMessage(payload, "eu" if node.startswith("us") else "us"))

    def do_carry(self) -> None:
        """Carry all messages between data centers that are under way."""
        for _ in range(len(self.bus)):
            self.do_confirm()

    def do_miss(self, node: str, key: str) -> None:
        """Let a node hold an entry that neither stream nor link will carry."""
        placed = self.cores[node].parts.keys.from_peer(_identity(key))
        event = Operation(Dot(actor_name("eu-9", 0), 1), 1_600_000_000_000 << 16)
        entry = Entry.empty("register").delta("put", [b"Ada"], event, None, None, 0)
        self.cores[node].parts.replica.merge(placed, entry)
        self.step(node)

    def do_lose(self, what: str) -> None:
        """Lose everything in a stream, or all confirmations under way."""
        (self.bus if what == "confirmations" else self.stream[what]).clear()

    def do_idle(self, node: str, datacenter: str) -> None:
        """Tell a node that a data center's consumer has nothing left."""
        self.step(node, ConsumerIdle(datacenter, self.now_s))

    def do_outbox(self, node: str) -> None:
        self.lines.append(f"{node} has {len(self.cores[node].parts.outbox)} rows in its outbox")

    def _ask(
        self,
        node: str,
        operation: str,
        key: str,
        arguments: list[object],
        level: str,
        context: list[object] | None = None,
    ) -> None:
        self.request += 1
        self._request(node, MutateRequest(self.request, _identity(key), operation, arguments, context, 0, level, 5000))

    def _request(self, node: str, request: Message) -> None:
        self.step(node, Received(CLIENT, 1, [request]))

    def step(self, node: str, *events: Event) -> Effects:
        effects = super().step(node, *events)
        waits = sum(map(len, effects.held.values())) + len(effects.held_publishes) + len(effects.held_acks)
        if waits and effects.after_commit:
            self.lines.append(f"{node} holds {waits} until commit {effects.after_commit} is durable")
        return effects

    def _note(self, node: str, text: str) -> None:
        self.lines.append(f"{node} notes: {text}")

    def _propose(self, node: str, proposal: Proposal) -> None:
        self.proposals[node] = proposal
        self.lines.append(f"{node} proposes {_catalog(proposal.wanted)}")

    def _publish(self, node: str, publish: Publish) -> None:
        self.stream[node[:2]].append(publish.payload)
        self.published[node] = publish.number
        self.lines.append(f"{node} publishes {publish.entries} entries, the first {publish.first_key}")

    def _send_bus(self, node: str, send: SendBus) -> None:
        self.bus.append((send.node, send.payload))
        messages = decode_frame(send.payload).messages
        if isinstance(messages[0], BusSender):
            self.lines.append(f"{node} ⇒ {send.node}: {_shown(messages[1])}")
        else:
            self.lines.append(f"{node} confirms to {send.node}")

    def _ack(self, node: str, ack: AckStream) -> None:
        self.lines.append(f"{node} {'acknowledges' if ack.applied else 'asks again for'} the stream's message")

    def _send(self, node: str, peer: str | int, messages: list[Message]) -> None:
        for message in messages:
            if isinstance(message, (MembersPush, MembersReply, ClockRequest)):
                continue  # gossip and clocks have tests of their own
            receiver = "client" if isinstance(peer, int) else peer
            self.lines += [f"{node} → {receiver}: {_shown_digests(one) or _shown(one)}" for one in expanded([message])]
            if isinstance(peer, str):
                self.links.setdefault((node, peer), deque()).append(message)


def _identity(key: str) -> bytes:
    """Return the identity of a register: `key`, or `bucket/key`."""
    bucket, _, name = key.rpartition("/")
    return identity_of(bucket or "default", "register", name)


def _catalog(topology: Topology) -> str:
    shown = [f"epoch {topology.epoch}"]
    for bucket in topology.buckets:
        stale = " ".join(bucket.holding(topology.datacenter).stale) or "no node"
        state = "defined" if bucket.options else "dropped"
        shown.append(f"{bucket.name} is {state}, generation {bucket.generation}; {stale} may have old entries")
    return ": ".join(shown)


def _shown_attempt(name: str, value: object) -> list[str]:
    """Show a field of the protocols for retries and conditional writes."""
    if name == "record" and value and offer_in(value):
        return [f"offer of attempt {offer_in(value).attempt}"]
    if name == "operation_id" and Attempt(value).number:
        return [f"for attempt {Attempt(value).number}"]
    if name == "revision":
        return ["applied" if value else "not applied"]
    return [_entry(proposal_from(one).entry) for one in value[1::2]] if name == "proposals" else []


def _shown_digests(message: Message) -> str:
    """Show a digest read or its answer, "" for another message."""
    if isinstance(message, DigestRead):
        keys = (parse_identity(identity) for identity in message.rows[::2])  # type: ignore[arg-type]
        return f"DigestRead({', '.join(f'{key!r} …' for key in keys)})"
    if isinstance(message, DigestReply):
        return f"DigestReply({f'{len(message.different)} different' if message.different else 'all the same'})"
    return ""


def _shown(message: Message) -> str:
    """Show what matters of a message: keys, entries, figures; not its numbers."""
    assert not isinstance(message, GeoBatch)
    parts = []
    for name, value in message._asdict().items():
        if name == "identity":
            parts.append(repr(parse_identity(value)))
        elif name == "entry":
            parts.append(_entry(value))
        elif name == "entries" and isinstance(message, LeafReply | GiveEntries):
            parts += [f"{_key(storage_key)}: {_entry(entry)}" for storage_key, entry in value]
        elif name == "entries":
            parts += [_entry(entry) for entry in value]
        elif name == "trees":
            parts += [f"shard {shard}" for shard, _ in value]
        elif name == "digests" and not isinstance(message, SegmentsRequest):
            parts += [f"{_key(storage_key)} …" for storage_key, _ in value]
        elif name == "wanted" and value:
            keys, spans = wanted_in(message)
            parts.append("wants " + ", ".join([*map(_key, keys), *["a span"] * len(spans)]))
        elif name == "shards":
            parts.append(f"{len(value)} shards")
        elif name in ("code", "fields"):
            parts.append(str(value))
        elif name == "supersede_before" and value:
            parts.append("superseding what is older")
        else:
            parts += _shown_attempt(name, value)
    return f"{type(message).__name__}({', '.join(parts)})"


def _key(storage_key: bytes) -> str:
    return repr(parse_identity(identity_in(storage_key)))


def _entry(encoded: bytes | None) -> str:
    if encoded is None:
        return "nothing"
    entry = Entry.from_bytes(encoded)
    values = " ".join(version.value.decode() for version in entry.state.siblings()) or "deleted"  # type: ignore[attr-defined]
    return f"{values} {entry.context}".replace(".0000000000000000", "")


@pytest.mark.parametrize("path", FILES, ids=[path.stem for path in FILES])
def test_the_scenario_goes_as_written(path: Path) -> None:
    stage = Stage()
    written = path.read_text()
    happened: list[str] = []
    for line in written.splitlines():
        if line.startswith("> "):
            happened += [line, *stage.do(line[2:])]
        elif not line or line.startswith("#"):
            happened.append(line)
    text = "\n".join(happened) + "\n"
    if os.environ.get("UPDATE_SCENARIOS"):
        path.write_text(text)
    assert text == written or os.environ.get("UPDATE_SCENARIOS")
