"""The events of a node. A host passes all events that have arrived to `NodeCore.handle` as one step."""

from typing import Final, NamedTuple

from crdtkv.ring.topology import Topology
from crdtkv.wire.messages import Message

#: The other end of a link: a node's name, or the host's number for a client connection.
Peer = str | int


class Now:
    """The host's clocks at the start of a step: monotonic seconds for deadlines, Unix milliseconds for timestamps.

    `last_step_s` is the duration of the previous step. `slept_s` grows by the time for which the host was suspended.
    """

    __slots__ = ("last_step_s", "monotonic_s", "slept_s", "wall_ms")

    def __init__(self, monotonic_s: float, wall_ms: int, last_step_s: float = 0.0, slept_s: float = 0.0) -> None:
        self.monotonic_s = monotonic_s
        self.wall_ms = wall_ms
        self.last_step_s = last_step_s
        self.slept_s = slept_s


class Received(NamedTuple):
    """The messages of one frame from a peer, sent under the peer's `epoch`."""

    peer: Peer
    epoch: int
    messages: list[Message]


class PeerUp(NamedTuple):
    """The link to a node of this data center is established."""

    node: str


class PeerClock(NamedTuple):
    """The monotonic clock of a node of this data center is ahead of this node's by at least `clock_ahead_s`."""

    node: str
    clock_ahead_s: float


class PeerDown(NamedTuple):
    """The link to a node of this data center broke: requests in flight to it will not be answered."""

    node: str


class ClientNamed(NamedTuple):
    """A client has connected; `name` is a hash of what it calls itself at all nodes."""

    client: int
    name: int


class ClientGone(NamedTuple):
    """The link to this client is closed: the node may drop all state it keeps for it."""

    client: int


class Durable(NamedTuple):
    """All commits up to this number survive a power loss; the fsync took `took_s`."""

    commit: int
    took_s: float = 0.0


class Fetched(NamedTuple):
    """The host has read these rows of `Effects.fetch`; a value is None if there is no such row."""

    rows: list[bytes]
    values: list[bytes | None]


class BusUp(NamedTuple):
    """The connection to this data center's NATS is established, and its stream and consumers exist."""


class BusDown(NamedTuple):
    """The NATS of this data center cannot be used now; `reason` is for operators."""

    reason: str = ""


class Published(NamedTuple):
    """The stream stored (`ok`) or did not store the payload of the `Publish` effect with this number.

    If it did not, `reason` says why, for operators.
    """

    number: int
    ok: bool
    reason: str = ""


class StreamMessage(NamedTuple):
    """A message from another data center's stream; `handle` is the number under which the host acknowledges it.

    `sender` is the node to which its subject belongs, "" if the host does not know that.
    """

    datacenter: str
    handle: int
    payload: bytes
    sender: str = ""


class BusMessage(NamedTuple):
    """A message to this node from another data center: the one to which its subject belongs."""

    payload: bytes
    datacenter: str


class ConsumerIdle(NamedTuple):
    """Since `as_of` (monotonic seconds), a data center's consumer has no undelivered messages of our stream."""

    datacenter: str
    as_of: float


class TopologyChanged(NamedTuple):
    """The topology bucket holds this document."""

    topology: Topology


class DatacenterReached(NamedTuple):
    """The connection to the NATS of another data center is established, or broken."""

    datacenter: str
    is_reached: bool


class PeerTopology(NamedTuple):
    """The topology document of another data center."""

    topology: Topology


#: What is left of the space below the floor (`replica.reserve`).
SPENT: Final = 0
SCARCE: Final = 1
AMPLE: Final = 2


class DiskSpace(NamedTuple):
    """Whether the free space of the disk is above the floor, and how full the disk is, in percent.

    `reserve` matters only below the floor.
    """

    is_sufficient: bool
    used_percent: int = 0
    reserve: int = SPENT


class PositionRecorded(NamedTuple):
    """The commit position of this node that the topology bucket holds (`storage.positions`)."""

    position: bytes


class Stopping(NamedTuple):
    """The process will stop in order, once its clients and the other data centers have turned to other nodes."""


Event = (
    Received | PeerUp | PeerClock | PeerDown | ClientNamed | ClientGone | Durable | BusUp | BusDown | Published
    | StreamMessage | BusMessage | ConsumerIdle | TopologyChanged | DiskSpace | DatacenterReached | PeerTopology
    | PositionRecorded | Fetched | Stopping
)  # fmt: skip
