"""`Connection`: the client's side of the link to one address; it reconnects whenever the link breaks.

It passes events (`core.events`) to the host and sends the messages of the host. The core tracks the requests in flight,
and decides about them when the link breaks.
"""

from typing import TYPE_CHECKING

from crdtkv.client.core.effects import Dial
from crdtkv.client.core.events import LinkDown, LinkUp, Resumed, Returned
from crdtkv.errors import ProtocolError
from crdtkv.links.dialer import Dialer
from crdtkv.links.link import Link
from crdtkv.runtime import clock
from crdtkv.security.certificates import Certificates
from crdtkv.wire.codec import Frame
from crdtkv.wire.messages import Hello, Message
from crdtkv.wire.outgoing import Outgoing

if TYPE_CHECKING:
    from crdtkv.client.host import ClientHost

#: A running process closes a link after less silence than this, and a node only after more (`links.link`).
PAUSED_S = 6.5


class Connection:
    """The link to one address, identified by the number from the core's `Dial`."""

    def __init__(self, host: "ClientHost", dial: Dial, hello: Hello, certificates: Certificates | None = None) -> None:
        self._host = host
        self._number = dial.link
        self._address = f"{dial.host}:{dial.port}"
        self._hello = hello
        self._dialer = Dialer(self._make_link, dial.host, dial.port, certificates)
        self._link: Link | None = None
        #: By the wall clock, because the monotonic one stands still while the host is suspended.
        self._heard_at = 0.0

    def start(self) -> None:
        """Start connecting in the background."""
        self._dialer.start()

    def send(self, messages: list[Message]) -> None:
        """Send one frame. Without a link it is dropped; the core gets a `LinkDown` event for that link."""
        if self._link is not None:
            self._link.send(messages)

    def drop(self, reason: str) -> None:
        """Close the link. The dialer reconnects, unless it was stopped."""
        if self._link is not None:
            self._link.close(reason)

    async def close(self) -> None:
        """Close the link and do not reconnect."""
        await self._dialer.stop()
        self.drop("the client is closing")

    def abandon(self) -> None:
        """Give up the link in a process that was forked."""
        if self._link is not None:
            self._link.abandon()

    # Callbacks of the link (`LinkUser`):

    def greeted(self, link: Link, hello: Hello) -> None:
        """Start to use a new link.

        Raises:
            ProtocolError: the other side is not a node, or belongs to another cluster.
        """
        if hello.role != "node":
            raise ProtocolError(f"{self._address} is not a node")
        if self._hello.cluster and hello.cluster != self._hello.cluster:
            raise ProtocolError(f"{self._address} belongs to cluster {hello.cluster!r}, not {self._hello.cluster!r}")
        self._link, self._heard_at = link, clock.wall_s()
        self._host.step([LinkUp(self._number, hello, link.clock_ahead_s)])

    def frame(self, link: Link, frame: Frame) -> None:
        """Pass a frame to the core."""
        self._notice_pause()
        core, now = self._host.core, clock.monotonic_s()
        self._host.carry_out(core.received(self._number, frame.epoch, frame.messages, link.clock_ahead_s, now))

    def unsent(self, link: Link, outgoing: Outgoing) -> None:
        """Fail requests that could not be sent, as if the node had refused them."""
        self._host.step([Returned(self._number, outgoing.returned)])

    def beat(self, link: Link) -> None:
        """Pass on the time, and a new epoch, so that an idle client follows changes; the link detects silence."""
        self._notice_pause()
        self._note_time(link)
        known = self._host.core.routing.links.get(self._number)
        if known is not None and link.peer_epoch > known.epoch:
            self.frame(link, Frame(link.peer_epoch, [], 0))

    def lost(self, link: Link, reason: str) -> None:
        """Report the loss of the link to the core, and reconnect."""
        refused = None
        if reason.startswith("protocol error"):
            refused = ProtocolError(f"{self._address}: {reason.removeprefix('protocol error: ')}")
        if self._link is link:
            self._notice_pause()
        if self._link in (None, link):
            self._link = None
            self._host.step([LinkDown(self._number, refused)])
            self._dialer.lost()

    def _note_time(self, link: Link) -> None:
        """Set the clock by the data center in use, whose nodes judge this client's expiries."""
        beat, node, routing = link.peer_beat, link.hello, self._host.core.routing
        if beat.time_ms is None or node is None or (routing.views and node.datacenter != routing.current.name):
            return
        # The heartbeat may have waited behind large replies, or for a busy event loop.
        waited_s = clock.monotonic_s() + link.clock_ahead_s - beat.clock_ms / 1000
        self._host.cluster_clock.heard(node.name, beat.time_ms / 1000 + waited_s, bool(beat.is_sure))

    def _notice_pause(self) -> None:
        before, self._heard_at = self._heard_at, clock.wall_s()
        if self._heard_at - before > PAUSED_S and self._link is not None:
            self._host.step([Resumed()])

    def _make_link(self) -> Link:
        return Link(self, self._hello, lambda: 0)
