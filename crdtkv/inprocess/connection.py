"""`Connection`: a client's end of the link to a node in this process.

Calls of the client go straight to the node. What the node sends is posted to the client's event loop, in order.
"""

import asyncio
import contextlib
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from crdtkv.client.core.events import LinkDown, LinkUp, Returned
from crdtkv.client.host import ClientHost
from crdtkv.inprocess.node import Node, carried
from crdtkv.node.kernel.events import ClientGone, ClientNamed
from crdtkv.runtime import clock, native
from crdtkv.wire.codec import Frame
from crdtkv.wire.messages import Hello, Message

if TYPE_CHECKING:
    from crdtkv.inprocess.cluster import InProcessCluster


class Connection:
    """A `NodeConnection` from a client in `datacenter`. It is open whenever the client can reach `node`."""

    def __init__(
        self, cluster: "InProcessCluster", host: ClientHost, link: int, datacenter: str, node: Node | None
    ) -> None:
        self.datacenter = datacenter
        self.node = node
        self._cluster = cluster
        self._driver = cluster.driver
        self._host = host
        self._link = link
        self._loop = asyncio.get_running_loop()
        self._thread_id = native.thread_id()
        #: The client's number at the node, as the node and as the client know it now; 0 while the link is down.
        self._at_node = self._at_client = 0
        self._is_closed = False

    # In the client's event loop:

    def start(self) -> None:
        """See `NodeConnection`."""
        self._driver.run(self._cluster.attach, self)

    def send(self, messages: list[Message]) -> None:
        """See `NodeConnection`."""
        frames, returned = carried(0, messages)
        self._driver.run(self._arrived, frames)
        if returned:
            self._loop.call_soon(self._host.step, [Returned(self._link, returned)])

    def drop(self, reason: str) -> None:
        """See `NodeConnection`."""
        self._driver.run(self.cut)
        self.start()

    async def close(self) -> None:
        """See `NodeConnection`."""
        self._is_closed = True
        self._driver.run(self._cluster.detach, self)

    def abandon(self) -> None:
        """See `NodeConnection`: there is no socket."""

    def _opened(self, number: int, hello: Hello) -> None:
        self._at_client = number
        self._host.cluster_clock.follow(self._driver.wall_s)
        self._host.step([LinkUp(self._link, hello, self._driver.ahead_s)])

    def _lost(self) -> None:
        self._at_client = 0
        self._host.step([LinkDown(self._link)])

    def _received(self, frame: Frame) -> None:
        core, ahead_s = self._host.core, self._driver.ahead_s
        self._host.carry_out(core.received(self._link, frame.epoch, frame.messages, ahead_s, clock.monotonic_s()))

    # Under the driver's lock:

    def open(self, number: int, cluster: str) -> None:
        """Open the link under a new number, unless it is open."""
        assert self.node is not None
        if not self._at_node:
            self._at_node = number
            self.node.links[number] = self.deliver
            self._post(self._opened, number, Hello(cluster, self.node.datacenter, "node", self.node.name))
            self.node.put(ClientNamed(number, number))

    def cut(self) -> None:
        """Break the link, if it is open."""
        if self._at_node and self.node is not None:
            del self.node.links[self._at_node]
            self.node.put(ClientGone(self._at_node))
            self._at_node = 0
            self._post(self._lost)

    def deliver(self, frame: Frame) -> None:
        """Pass a frame to the client, with the present time of the cluster."""
        if self._at_node:
            self._post(self._received, frame)

    def _arrived(self, frames: list[Frame]) -> None:
        if self.node is not None and self._at_client == self._at_node != 0:
            for frame in frames:
                self.node.received(self._at_node, frame)

    def _post(self, act: Callable[..., None], *arguments: Any) -> None:
        is_here = self._thread_id == native.thread_id() and self._loop.is_running()
        with contextlib.suppress(RuntimeError):  # the loop is closed
            (self._loop.call_soon if is_here else self._loop.call_soon_threadsafe)(self._call, act, arguments)

    def _call(self, act: Callable[..., None], arguments: tuple[Any, ...]) -> None:
        if not self._is_closed:
            act(*arguments)
