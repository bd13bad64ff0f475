"""`RemoteBuses`: a node's connections to the NATS servers of all other data centers, as these come and go."""

import asyncio
import itertools
from collections.abc import Callable, Mapping

from crdtkv.bus.connection import canceled
from crdtkv.bus.remote import RemoteBus
from crdtkv.config.model import ClusterConfig
from crdtkv.node.kernel.effects import AckStream, SendBus
from crdtkv.node.kernel.events import Event
from crdtkv.ring.topology import PeerDatacenter
from crdtkv.security.certificates import Certificates

__all__ = ["RemoteBuses", "canceled"]

_Task = asyncio.Task[None]


class RemoteBuses:
    """The connections of one node. `ended` is called with the task of each that has ended."""

    def __init__(
        self,
        config: ClusterConfig,
        datacenter: str,
        node: str,
        put: Callable[[Event], None],
        ended: Callable[[_Task], None],
        certificates: Certificates | None = None,
    ) -> None:
        self._config = config
        self._datacenter = datacenter
        self._node = node
        self._put = put
        self._ended = ended
        self._certificates = certificates
        self._handles = itertools.count(1)
        #: By data center: the connection, and the task that pulls from its stream.
        self._remotes: dict[str, tuple[RemoteBus, _Task]] = {}
        self._leaving: set[_Task] = set()

    @property
    def problems(self) -> dict[str, str]:
        """By data center: why this node cannot consume its stream or send to its nodes."""
        return {name: remote.problem for name, (remote, _) in self._remotes.items() if remote.problem}

    def follow(self, peers: Mapping[str, PeerDatacenter]) -> None:
        """Connect to these data centers, at their present addresses, and to no others."""
        for name, (remote, pull) in list(self._remotes.items()):
            if name not in peers or remote.url != peers[name].nats_url:
                del self._remotes[name]
                leaving = asyncio.create_task(_closed(remote, pull))
                self._leaving.add(leaving)
                leaving.add_done_callback(self._leaving.discard)
        for name, peer in peers.items():
            if name not in self._remotes:
                remote = RemoteBus(
                    self._config, self._datacenter, self._node, name, peer.nats_url, self._put, self._handles,
                    self._certificates,
                )  # fmt: skip
                pull = asyncio.create_task(remote.pull())
                pull.add_done_callback(self._ended)
                self._remotes[name] = remote, pull

    def send(self, send: SendBus) -> None:
        """Send a payload to a node of another data center; drop it if that one was removed meanwhile."""
        if send.datacenter in self._remotes:
            self._remotes[send.datacenter][0].send(send.node, send.payload)

    def ack(self, ack: AckStream) -> None:
        """Acknowledge a message of a stream, or request its redelivery."""
        for remote, _ in self._remotes.values():
            if remote.owns(ack.handle):
                remote.ack(ack.handle, ack.applied or ack.is_declined)

    async def close(self) -> None:
        """Close all connections."""
        self.follow({})
        await asyncio.gather(*self._leaving)


async def _closed(remote: RemoteBus, pull: _Task) -> None:
    await canceled([pull])
    await remote.close()
