"""The effects of a step, grouped so that a host writes one frame per link and syncs once.

The durability rule: messages in `at_once` leave immediately. All held effects leave only when commit `after_commit`,
and with it all earlier commits, is durable. A part whose answer shows data that may not be durable yet puts the answer
into `held`; it has to do nothing else.
"""

from collections.abc import Sequence
from typing import Any, Final, NamedTuple

from crdtkv.node.kernel.events import Peer
from crdtkv.ring.topology import Topology
from crdtkv.wire.client_messages import BackupRequest
from crdtkv.wire.messages import Message
from crdtkv.wire.table import weight_of

#: The most bytes that a step sends to one peer before it refuses further reads of that peer.
CLIENT_BYTES_A_STEP: Final = 32 * 1024 * 1024
NODE_BYTES_A_STEP: Final = 64 * 1024 * 1024

Sends = dict[Peer, list[Message]]


class Publish(NamedTuple):
    """Send a payload to this data center's stream; answered by `Published`.

    `entries`, `first_key` and `mark` go into its headers. With a `receiver`, only that data center gets it.
    """

    number: int
    payload: bytes
    message_id: str
    entries: int
    first_key: str
    receiver: str = ""
    mark: str = ""


class SendBus(NamedTuple):
    """Send a payload to a node of another data center."""

    datacenter: str
    node: str
    payload: bytes


class AckStream(NamedTuple):
    """Acknowledge a stream message (`applied`), or request its redelivery after a pause.

    One that `is_declined` was not applied, and need not be redelivered: its sender will publish its rows again.
    """

    handle: int
    applied: bool
    is_declined: bool = False


class Proposal(NamedTuple):
    """Replace `known` by `wanted` in the topology bucket, by compare-and-set; `TopologyChanged` follows, or nothing."""

    known: Topology
    wanted: Topology


class OperatorEvent(NamedTuple):
    """Something that an operator may want to know; the host publishes it on NATS. The fields are plain JSON values."""

    kind: str
    fields: dict[str, Any]


class Wait(NamedTuple):
    """What a request has waited for: `queue`, or an answer of `node` to a `read`, a `write` or a `forward`.

    The times are monotonic. If `is_answered` is false, the node had not answered by then.
    """

    what: str
    node: str
    began_s: float
    ended_s: float
    is_answered: bool = True


class EndedRequest(NamedTuple):
    """A client's request that was slow, or belongs to a trace (`traceparent`, else "").

    `sync_s` is the longest fsync of this node that ended meanwhile, 0 if all were short.
    """

    operation: str
    level: str
    outcome: str
    identity: bytes
    began_s: float
    waits: list[Wait]
    sync_s: float
    traceparent: str


class Effects:
    """The effects of one step."""

    __slots__ = (
        "after_commit",
        "at_once",
        "backups",
        "client_bytes",
        "defers_sync",
        "ended",
        "events",
        "fetch",
        "held",
        "held_acks",
        "held_bus",
        "held_client_bytes",
        "held_ended",
        "held_proposal",
        "held_publishes",
        "new_incarnation",
        "node_bytes",
        "notes",
        "position",
        "refresh_topology",
        "stop",
        "topology",
        "weights",
    )  # fmt: skip

    def __init__(self, after_commit: int = 0) -> None:
        self.at_once: Sends = {}
        self.held: Sends = {}
        self.held_publishes: list[Publish] = []
        self.held_bus: list[SendBus] = []
        self.held_acks: list[AckStream] = []
        self.held_proposal: Proposal | None = None
        self.after_commit = after_commit
        #: Whether the step's commit need only survive the process, so that a later step may ask for its sync.
        self.defers_sync = False
        #: The commit position that this step reached, empty if it reached none (`storage.positions`).
        self.position = b""
        self.new_incarnation: int | None = None
        self.refresh_topology = False
        #: The topology document that this node adopted in this step, if any.
        self.topology: Topology | None = None
        #: The reason why this process must stop at once, if it must.
        self.stop: str | None = None
        #: What clients request of the backups on this node's disk; the host answers them.
        self.backups: list[tuple[Peer, BackupRequest]] = []
        #: Rows for the host to read in the background; answered by `Fetched`, in any order and grouping.
        self.fetch: list[bytes] = []
        self.notes: list[str] = []
        #: Requests to describe: those whose answer leaves at once, and those whose answer is held.
        self.ended: list[EndedRequest] = []
        self.held_ended: list[EndedRequest] = []
        self.events: list[OperatorEvent] = []
        #: Approximate bytes sent per peer. They bound what one frame of small requests can produce in a step.
        self.weights: dict[Peer, int] = {}
        #: Approximate bytes of the messages to all nodes, to all clients, and of the latter that are held.
        self.node_bytes = 0
        self.client_bytes = 0
        self.held_client_bytes = 0

    @property
    def holds_any(self) -> bool:
        """Whether any effect waits for the sync."""
        has_messages = bool(self.held or self.held_publishes or self.held_bus or self.held_acks)
        return has_messages or self.held_proposal is not None or bool(self.held_ended)

    @property
    def needs_release(self) -> bool:
        """Whether the host has anything to do when the step's commit is durable."""
        return bool(self.position) or self.holds_any

    def send(self, peer: Peer, message: Message) -> None:
        """Send a message when the step ends: no acknowledgement, and no answer, of what this node could still lose."""
        self.send_all(peer, [message], weight_of(message))

    def send_all(self, peer: Peer, messages: Sequence[Message], weight: int) -> None:
        """Send messages of this weight together (bytes) when the step ends, as `send` does."""
        self.weights[peer] = self.weights.get(peer, 0) + weight
        if isinstance(peer, int):
            self.client_bytes += weight
        else:
            self.node_bytes += weight
        queue = self.at_once.get(peer)
        if queue is None:
            self.at_once[peer] = [*messages]
        else:
            queue.extend(messages)

    def send_when_durable(self, peer: Peer, message: Message) -> None:
        """Send a message when everything this node has written so far is durable."""
        self.send_all_when_durable(peer, [message], weight_of(message))

    def send_all_when_durable(self, peer: Peer, messages: Sequence[Message], weight: int) -> None:
        """Send messages of this weight together (bytes) when everything this node has written so far is durable."""
        self.weights[peer] = self.weights.get(peer, 0) + weight
        if isinstance(peer, int):
            self.client_bytes += weight
            self.held_client_bytes += weight
        else:
            self.node_bytes += weight
        queue = self.held.get(peer)
        if queue is None:
            self.held[peer] = [*messages]
        else:
            queue.extend(messages)

    def charge(self, peer: Peer, weight: int) -> None:
        """Add bytes of work or answers to the weight of a peer."""
        self.weights[peer] = self.weights.get(peer, 0) + weight

    def has_room_for(self, peer: Peer) -> bool:
        """Return whether this step may do more work for a peer."""
        return self.weights.get(peer, 0) < (CLIENT_BYTES_A_STEP if isinstance(peer, int) else NODE_BYTES_A_STEP)
