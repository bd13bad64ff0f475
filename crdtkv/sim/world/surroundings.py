"""What the host of a simulated node needs from the world around it."""

from collections.abc import Callable
from typing import Protocol, TypeVar

from crdtkv.node.kernel.effects import Proposal, Publish, SendBus
from crdtkv.ring.topology import Topology

Host_contra = TypeVar("Host_contra", contravariant=True)


class Bus(Protocol[Host_contra]):
    """The NATS servers, as a node uses them."""

    def publish(self, host: Host_contra, publish: Publish) -> None:
        """Publish a payload to the stream of the node's data center, and report whether the stream accepted it."""
        ...

    def send(self, host: Host_contra, send: SendBus) -> None:
        """Send a payload to a node of another data center."""
        ...

    def ack(self, host: Host_contra, handle: int, applied: bool, is_declined: bool) -> None:
        """Acknowledge or decline a stream message, or request its redelivery."""
        ...

    def propose(self, host: Host_contra, proposal: Proposal) -> None:
        """Replace the topology document by compare-and-set."""
        ...

    def refresh_topology(self, host: Host_contra) -> None:
        """Read the topology document soon."""
        ...

    def first_topology(self, host: Host_contra, stored: Topology | None) -> Topology:
        """Return the topology with which a node starts."""
        ...

    def starts_remembered(self, host: Host_contra) -> int | None:
        """Return the highest number of a start in the topology bucket, None if NATS is unreachable."""
        ...

    def position_recorded(self, host: Host_contra) -> bytes:
        """Return the node's commit position in the topology bucket, b"" if there is none or NATS is unreachable."""
        ...

    def note_start(self, host: Host_contra, starts: int) -> None:
        """Store the number of a start in the topology bucket, if NATS is reachable."""
        ...


class Surroundings(Protocol[Host_contra]):
    """The world around one node: the other ends of its links, and the supervisor of its process."""

    def deliver(self, receiver: str) -> Callable[[str, bytes], None]:
        """Return the method that receives the frames for a node or client."""
        ...

    def disk_failed(self, host: Host_contra) -> None:
        """Stop the process, and start it again later."""
        ...

    def halted(self, host: Host_contra, reason: str) -> None:
        """Stop a process that finds that it no longer belongs to the cluster."""
        ...
