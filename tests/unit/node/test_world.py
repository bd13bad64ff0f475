"""In which order a step's effects are carried out, and which of them wait for its commit."""

import pytest

from crdtkv.errors import StorageError
from crdtkv.node.kernel.effects import AckStream, Effects, EndedRequest, OperatorEvent, Proposal, Publish, SendBus
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.world import carry_out, release
from crdtkv.ring.topology import Topology
from crdtkv.wire.client_messages import BackupRequest, StatusRequest, TopologyRequest
from crdtkv.wire.messages import Message

TOPOLOGY = Topology("shop", "eu", 1, 8, 1, ())
PUBLISH, SEND_BUS = Publish(1, b"rows", "id", 1, "key"), SendBus("us", "us-1", b"confirm")
PROPOSAL, ACK = Proposal(TOPOLOGY, TOPOLOGY), AckStream(1, True)
BACKUP = BackupRequest(3, "list")
EVENT = OperatorEvent("node_down", {"node": "eu-2"})
SLOW, HELD = (EndedRequest(kind, "ONE", "ok", b"", 0.0, [], 0.0, "") for kind in ("get", "put"))


class Recorded:
    """A `World` that records what it is asked to do."""

    def __init__(self) -> None:
        self.done: list[object] = []
        self.is_disk_broken = False

    def send(self, peer: Peer, messages: list[Message]) -> None:
        self.done.append((peer, *messages))

    def publish(self, publish: Publish) -> None:
        self.done.append(publish)

    def send_bus(self, send: SendBus) -> None:
        self.done.append(send)

    def propose(self, proposal: Proposal) -> None:
        self.done.append(proposal)

    def ack(self, ack: AckStream) -> None:
        self.done.append(ack)

    def note(self, text: str) -> None:
        self.done.append(text)

    def ended(self, request: EndedRequest) -> None:
        self.done.append(request)

    def save_incarnation(self, incarnation: int) -> None:
        if self.is_disk_broken:
            raise StorageError("no space left")
        self.done.append(("incarnation", incarnation))

    def follow_topology(self, topology: Topology) -> None:
        self.done.append(topology)

    def refresh_topology(self) -> None:
        self.done.append("refresh")

    def report(self, event: OperatorEvent) -> None:
        self.done.append(event)

    def back_up(self, peer: Peer, request: BackupRequest) -> None:
        self.done.append((peer, request))

    def fetch(self, rows: list[bytes]) -> None:
        self.done.append(rows)

    def note_position(self, position, is_durable):
        self.done.append((position, is_durable))

    def halt(self, reason: str) -> None:
        self.done.append(("halt", reason))


def everything() -> Effects:
    """One of each."""
    effects = Effects()
    wanted: dict[str, object] = {
        "at_once": {"eu-2": [StatusRequest(1)], 7: [StatusRequest(2)]},
        "held": {7: [TopologyRequest(3)], "eu-2": [TopologyRequest(4)]},
        "held_publishes": [PUBLISH],
        "held_bus": [SEND_BUS],
        "held_acks": [ACK],
        "held_proposal": PROPOSAL,
        "after_commit": 5,
        "new_incarnation": 9,
        "refresh_topology": True,
        "topology": TOPOLOGY,
        "position": b"position",
        "stop": "twice",
        "backups": [(8, BACKUP)],
        "fetch": [b"row"],
        "notes": ["a note"],
        "events": [EVENT],
        "ended": [SLOW],
        "held_ended": [HELD],
    }
    for name, value in wanted.items():
        setattr(effects, name, value)
    return effects


def names_in(effects: Effects) -> set[str]:
    return {name for name in dir(effects) if name[0] != "_" and not callable(getattr(effects, name))}


def test_every_effect_is_carried_out() -> None:
    """A new field of `Effects` has to be carried out in `world`, and to be named here."""
    not_carried_out = {"after_commit", "defers_sync", "weights", "client_bytes", "held_client_bytes", "node_bytes"}
    effects = everything()
    names = names_in(effects)
    assert len(names) == 25
    assert not [name for name in names - not_carried_out if not getattr(effects, name)]
    world = Recorded()
    carry_out(effects, world)
    release(effects, world)
    assert len(world.done) == 20


def test_what_waits_for_no_commit_is_carried_out_in_a_fixed_order_and_sent_last() -> None:
    """A new incarnation is kept before anything is sent under it."""
    world = Recorded()
    carry_out(everything(), world)
    assert world.done == [
        (b"position", False),
        "a note",
        EVENT,
        ("incarnation", 9),
        TOPOLOGY,
        "refresh",
        (8, BACKUP),
        ("halt", "twice"),
        [b"row"],
        ("eu-2", StatusRequest(1)),
        (7, StatusRequest(2)),
        SLOW,
    ]


def test_what_was_held_leaves_in_a_fixed_order_and_acknowledgements_to_streams_last() -> None:
    """A message that is acknowledged does not come again, so what followed from it has left before."""
    world = Recorded()
    release(everything(), world)
    assert world.done == [
        (b"position", True),
        (7, TopologyRequest(3)),
        ("eu-2", TopologyRequest(4)),
        HELD,
        PUBLISH,
        SEND_BUS,
        PROPOSAL,
        ACK,
    ]


def test_a_step_without_effects_does_nothing() -> None:
    world = Recorded()
    carry_out(Effects(), world)
    release(Effects(), world)
    assert world.done == []


def test_nothing_is_sent_under_an_incarnation_that_could_not_be_kept() -> None:
    world = Recorded()
    world.is_disk_broken = True
    with pytest.raises(StorageError):
        carry_out(everything(), world)
    assert world.done == [(b"position", False), "a note", EVENT]


def test_a_step_needs_a_release_exactly_if_that_does_something() -> None:
    """`GroupCommit` does not keep the other steps."""
    for name in names_in(everything()) - {"holds_any", "needs_release"}:
        effects, world = Effects(), Recorded()
        setattr(effects, name, getattr(everything(), name))
        release(effects, world)
        assert effects.needs_release == bool(world.done), name
