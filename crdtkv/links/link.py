"""`Link`: one TCP connection that carries frames.

After the handshake both sides send heartbeats; a link that is silent for too long is considered dead and closed, so a
black hole is detected as reliably as a reset. Nodes send each other one every half second, and must not be silent for
two seconds. A node may have thousands of clients, so their links carry one every 2.5 seconds, and a client may be
silent for ten. A client counts a node's two seconds from the first message that it has sent since it last heard from
the node, and the node follows whatever it receives with a message within half a second: an answer, or else a heartbeat.
Clients before wire version 3 count all silence, and get as many heartbeats as nodes. Later ones get the first
right after the handshake, and the node's time in each.

No queue is unbounded. Before the handshake a frame has at most 4 KiB. While a client does not read its answers, its
requests are not read either (they wait in its own socket). Large messages for which a link has no room are dropped, and
their requesters get an error (`crdtkv.wire.outgoing`). Links share a `Room`, which one message may exceed. A link on
which no byte leaves for ten seconds is closed.

Invariant: after `lost` was called nothing more is delivered from this link. A message that cannot be sent affects no
other one.
"""

import asyncio
import math
import os
import ssl
from collections.abc import Callable
from typing import Protocol, cast

from crdtkv.errors import CrdtkvError, Forbidden, Overloaded, ProtocolError
from crdtkv.links.room import Room
from crdtkv.runtime import clock
from crdtkv.security.principal import Principal
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.codec import Frame, decode_frame, frame_version
from crdtkv.wire.compat.versions import LEGACY_CLIENT, VersionMismatch
from crdtkv.wire.frames import HANDSHAKE_FRAME_BYTES, MAX_FRAME_BYTES, FrameSplitter
from crdtkv.wire.messages import BUS_VERSION, WIRE_VERSION, Beat, Hello, Message, ReadsVersion
from crdtkv.wire.outgoing import Outgoing, packed
from crdtkv.wire.table import weight_of

HEARTBEAT_S = 0.5
CLIENT_HEARTBEAT_S = 2.5
#: Heartbeats are sent at multiples of this: those of many links in one turn of the event loop.
HEARTBEAT_SLOT_S = 1 / 32
DEAD_AFTER_S = 2.0
#: From this wire version on, a client expects to hear from a node only after it has sent something.
PATIENT_CLIENTS_FROM = 3
#: From this wire version on, a client accepts a heartbeat with the time.
TIMED_BEATS_FROM = 3
#: A client process may be busy for longer, and nothing on the node waits for its messages.
CLIENT_DEAD_AFTER_S = 10.0
HANDSHAKE_S = 5.0
STALLED_S = 10.0
#: How long a refused link stays open, so that the other side can read the reason.
FAREWELL_S = 1.0
CLOCK_WINDOW_S = 30.0
#: How far messages that cannot be refused, such as acknowledgments, may exceed the room of a link, at least.
EXCESS_BYTES = 2 * MAX_FRAME_BYTES
HIGH_WATER_BYTES = 4 * 1024 * 1024
#: The transport of TLS passes whole pieces on, and stops when the one below has more than 64 KiB.
TLS_PIECE_BYTES = 64 * 1024
#: An incomplete frame up to this size is kept, and a link without a backlog sends this much, even if the room is full.
MODEST_BYTES = 64 * 1024


class LinkUser(Protocol):
    """The owner of links: the server or the client."""

    def greeted(self, link: "Link", hello: Hello) -> None:
        """Handle the other side's handshake.

        Raises:
            ProtocolError: the other side may not connect; the link is closed.
            Overloaded, Forbidden: there is no place for it, or it is denied; it gets the error, and the link is closed.
        """
        ...

    def frame(self, link: "Link", frame: Frame) -> None:
        """Handle a frame; called only after `greeted`."""
        ...

    def unsent(self, link: "Link", outgoing: Outgoing) -> None:
        """Handle messages that could not be sent; treat `returned` as answers of the other side."""
        ...

    def beat(self, link: "Link") -> None:
        """Handle a heartbeat, which updates the other side's clock (`Link.clock_ahead_s`)."""
        ...

    def lost(self, link: "Link", reason: str) -> None:
        """Handle that the link is lost; called once, also for a link that was never greeted."""
        ...


class Link(asyncio.Protocol):
    """One connection, from either side. `hello` is the other side's handshake, None before it.

    With TLS, `principal` is the node, client or operator of the other side's certificate; its handshake must agree.
    """

    def __init__(
        self,
        user: LinkUser,
        own_hello: Hello,
        epoch: Callable[[], int],
        room: Room | None = None,
        opened: Callable[["Link"], None] | None = None,
        agreed_time: Callable[[], tuple[int, bool]] | None = None,
    ) -> None:
        """Prepare; `opened` is called when the connection is established, with TLS after its handshake.

        `agreed_time` returns what a node adds to a `Beat` for a client.
        """
        self._agreed_time = agreed_time
        self._user = user
        self._opened = opened
        self._own_hello = own_hello
        self._epoch = epoch
        #: The last heartbeat of the other side, and its epoch.
        self.peer_beat = Beat(0)
        self.peer_epoch = 0
        self._shared_room = room or Room()
        self._held_bytes = 0
        self._splitter = FrameSplitter(HANDSHAKE_FRAME_BYTES)
        self._transport: asyncio.Transport | None = None
        self._reason = "closed by the other side"
        #: Since when the other side's silence counts.
        self._silent_since = clock.monotonic_s()
        #: Whether this side has sent something since it last received anything.
        self._has_sent_last = False
        self._timer: clock.Timer | None = None
        self._opened_at = self._beat_due_at = self._silent_since
        self._beat_again_at = 0.0
        self._beat_epoch = 0
        self._written_bytes = 0
        self._passed_bytes = 0
        self._passing_at = self._silent_since
        #: The wire version of what this side sends; the other side may be older.
        self._version = BUS_VERSION
        self._peer_version: int | None = None
        self.hello: Hello | None = None
        self.principal: Principal | None = None
        #: When the certificate of the other side ends, in seconds since 1970.
        self.certificate_expires_s = math.inf
        self.is_open = False
        self.number = 0
        #: The size of the frame that was received last.
        self.frame_bytes = 0
        self._is_paused = self._is_backlogged = False
        #: A lower bound of how far the other side's monotonic clock is ahead of this one's.
        self.clock_ahead_s = 0.0
        self._ahead_before = self._ahead_lately = -math.inf
        self._clock_until = 0.0

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Send the handshake, and start the timer of heartbeats."""
        self._transport = cast(asyncio.Transport, transport)
        self._transport.set_write_buffer_limits(high=min(HIGH_WATER_BYTES, self._shared_room.link_bytes // 2))
        self.is_open = True
        if self._opened is not None:
            self._opened(self)
        self.send([self._own_hello._replace(clock_ms=int(clock.monotonic_s() * 1000)), ReadsVersion(WIRE_VERSION)])
        self._beat_soon(clock.monotonic_s())

    def connection_lost(self, exc: Exception | None) -> None:
        """Report the loss to the owner, once."""
        self.is_open = False
        if self._timer is not None:
            self._timer.cancel()
        self._hold(0)
        if isinstance(exc, ssl.SSLError) and self.hello is None:
            self.refused(exc)
        else:
            self._user.lost(self, str(exc) if exc else self._reason)

    def interrupted(self) -> None:
        """Note that connecting was canceled at its very end. uvloop then drops the transport without a report."""
        if self.is_open and self._transport is not None and not self._transport.is_closing():
            self._reason = "connecting was interrupted"
            self.connection_lost(None)

    def refused(self, error: ssl.SSLError) -> None:
        """Report that the two sides do not accept each other's certificates."""
        reason = getattr(error, "verify_message", None) or error.reason or str(error)
        if "_ALERT_" in reason and ("CERTIFICATE" in reason or "UNKNOWN_CA" in reason):
            reason = f"the peer rejects this certificate: {reason.partition('_ALERT_')[2]}"
        self._user.lost(self, f"protocol error: TLS: {reason.lower().replace('_', ' ')}")

    def data_received(self, data: bytes) -> None:
        """Decode received data; malformed data ends the link."""
        self._silent_since, self._has_sent_last = clock.monotonic_s(), False
        try:
            for payload in self._splitter.feed(data):
                self.frame_bytes = len(payload)
                frame = decode_frame(payload)
                if self.hello is None:
                    frame = self._greeting(frame, frame_version(payload))
                elif frame.messages and type(frame.messages[0]) is Beat:
                    self._learn_clock(frame.messages[0].clock_ms)
                    self.peer_beat, self.peer_epoch = frame.messages[0], frame.epoch
                    self._user.beat(self)
                    continue
                if self.is_open and (frame.messages or frame.skipped):
                    self._user.frame(self, frame)
                if not self.is_open:
                    return
            if self._splitter.buffered_bytes or self._held_bytes:
                self._note_held()
                self._check_incomplete()
        except VersionMismatch as mismatch:
            self._refuse_version(mismatch)
        except ProtocolError as error:
            self.close(f"protocol error: {error}")
        except (Overloaded, Forbidden) as error:
            self._turn_away(error, str(error))

    def abandon(self) -> None:
        """Give up the connection in a process that was forked, unnoticed by the other side and the parent process.

        The descriptor stays open, on nothing: a destructor closes it later.
        """
        socket = self._transport.get_extra_info("socket") if self._transport is not None else None
        if socket is not None and socket.fileno() >= 0:
            nothing = os.open(os.devnull, os.O_RDWR)
            os.dup2(nothing, socket.fileno())
            os.close(nothing)

    def send(self, messages: list[Message]) -> None:
        """Send messages as one frame (several if they are large); drop them if the link is lost.

        The owner gets the messages that could not be sent (`LinkUser.unsent`).
        """
        if self._transport is None or not self.is_open:
            return
        outgoing = self._packed(messages)
        if outgoing.frames and not self._has_sent_last:
            self._has_sent_last = True
            if self._own_hello.role == "client":
                self._silent_since = clock.monotonic_s()
        for frame in outgoing.frames:
            self._written_bytes += len(frame)
            self._write(frame)
        unsent_bytes = self._unsent_bytes()
        if unsent_bytes or self._held_bytes:
            self._note_held()
        if outgoing.returned or outgoing.unsendable or outgoing.held_back:
            self._user.unsent(self, outgoing)
        if unsent_bytes > self._shared_room.link_bytes + max(self._shared_room.link_bytes, EXCESS_BYTES):
            self.close("the peer is reading too slowly")

    def _packed(self, messages: list[Message]) -> Outgoing:
        """Pack messages into the room of this link. Without a backlog, one may be larger than that."""
        if self._held_bytes:
            self._note_held()
        room, unsent_bytes = self._shared_room, self._unsent_bytes()
        room_bytes = min(room.link_bytes - unsent_bytes, room.left_bytes)
        if not unsent_bytes:
            room_bytes = max(room_bytes, MODEST_BYTES)
        outgoing = packed(self._epoch(), messages, room_bytes, self._version)
        # Peers are few, and must not depend on each other.
        if outgoing.held_back and not unsent_bytes and (room.left_bytes > 0 or not self._is_with_client):
            largest = max([weight_of(message) for message in messages])
            if 2 * largest > room_bytes:
                return packed(self._epoch(), messages, room_bytes + largest, self._version)
        return outgoing

    def join(self, room: Room) -> None:
        """Use another room from now on."""
        self._hold(0)
        self._shared_room = room

    def pause(self, is_paused: bool) -> None:
        """Stop reading, or go on."""
        self._is_paused = is_paused
        self._regulate_reading()

    def _write(self, frame: bytes) -> None:
        """Write a frame, with TLS in pieces: what TLS has passed on is not counted as unsent, but never is much."""
        assert self._transport is not None
        if len(frame) <= TLS_PIECE_BYTES or self._transport.get_extra_info("sslcontext") is None:
            self._transport.write(frame)
            return
        view = memoryview(frame)
        for start in range(0, len(frame), TLS_PIECE_BYTES):
            self._transport.write(view[start : start + TLS_PIECE_BYTES])

    def close(self, reason: str) -> None:
        """Close at once; `reason` is for the log."""
        self._reason = reason
        self.is_open = False
        self._hold(0)
        if self._transport is not None and not self._transport.is_closing():
            self._transport.abort()

    def pause_writing(self) -> None:
        """Stop reading requests from a client that does not read its answers."""
        self._is_backlogged = self._is_with_client
        self._regulate_reading()

    def resume_writing(self) -> None:
        """Read requests again."""
        self._is_backlogged = False
        self._note_held()
        self._regulate_reading()

    def _regulate_reading(self) -> None:
        if self._transport is None or self._transport.is_closing():
            return
        if self._is_paused or self._is_backlogged:
            self._transport.pause_reading()
        elif not self._transport.is_reading():
            self._transport.resume_reading()
            self._silent_since = clock.monotonic_s()

    @property
    def address(self) -> str:
        """The address of the other side, for the log."""
        peer = self._transport.get_extra_info("peername") if self._transport is not None else None
        return str(peer[0]) if peer else ""

    @property
    def _is_with_client(self) -> bool:
        return self.hello is not None and self.hello.role == "client"

    def _unsent_bytes(self) -> int:
        """Return how many bytes wait in this process."""
        assert self._transport is not None
        return self._transport.get_write_buffer_size()

    def _note_held(self) -> None:
        """Count the bytes that this link holds."""
        self._hold(self._unsent_bytes() + (self._splitter.buffered_bytes if self._is_with_client else 0))

    def _check_incomplete(self) -> None:
        """Close a client with a large incomplete frame if the room is exceeded by more than the largest frame."""
        is_large = self._is_with_client and self._splitter.buffered_bytes > MODEST_BYTES
        if is_large and self._shared_room.left_bytes < -MAX_FRAME_BYTES:
            self.close("too many large requests at once")

    def _hold(self, held_bytes: int) -> None:
        self._shared_room.held_bytes += held_bytes - self._held_bytes
        self._held_bytes = held_bytes

    def _greeting(self, frame: Frame, version: int) -> Frame:
        if frame.messages and isinstance(frame.messages[0], ErrorReply) and frame.messages[0].code == Forbidden.code:
            raise ProtocolError("TLS: the peer rejects this certificate as revoked")
        if not frame.messages or not isinstance(frame.messages[0], Hello):
            raise ProtocolError("the first message on a link must be the handshake")
        hello = frame.messages[0]
        assert self._transport is not None
        if self._transport.get_extra_info("ssl_object") is not None:
            certificate = self._transport.get_extra_info("peercert") or {}
            self.principal = Principal.in_certificate(certificate)
            self.certificate_expires_s = float(ssl.cert_time_to_seconds(certificate["notAfter"]))
            self.principal.check(hello)
        messages = frame.messages[1:]
        self._peer_version = version
        if messages and isinstance(messages[0], ReadsVersion):
            self._peer_version = messages[0].version
            self._version = min(max(BUS_VERSION, messages[0].version), WIRE_VERSION)
            messages = messages[1:]
        elif version == BUS_VERSION:
            if hello.role == "node":
                raise VersionMismatch(f"node {hello.name!r:.80} must be upgraded")
            self._version = LEGACY_CLIENT
        self._learn_clock(hello.clock_ms)
        self._user.greeted(self, hello)
        self.hello = hello
        self._splitter.limit_bytes = MAX_FRAME_BYTES
        beat = self._own_beat()
        if beat.time_ms is not None:
            self.send([beat])
        return frame._replace(messages=messages)

    def _refuse_version(self, mismatch: VersionMismatch) -> None:
        """Close the link with a reason that names both versions. A client is sent the reason."""
        error = mismatch.explained(self._own_hello.role, self._peer_version)
        if self._is_with_client:
            self._turn_away(error, f"protocol error: {error}")
        else:
            self.close(f"protocol error: {error}")

    def _turn_away(self, error: CrdtkvError, reason: str) -> None:
        """Send the error under id 0, which means the link itself, and close after a moment."""
        self.send([ErrorReply.of(0, error)])
        self._reason = reason
        self.is_open = False
        if self._transport is not None:
            self._transport.close()
            if self._timer is not None:
                self._timer.cancel()
            self._timer = clock.call_later(asyncio.get_running_loop(), FAREWELL_S, self._transport.abort)

    def _learn_clock(self, clock_ms: int) -> None:
        """Update the lower bound of the other clock from a received time, which is old by the delay of its message.

        The best value of the last minute counts. So a delayed message has no effect for long, and clocks may drift.
        """
        now = clock.monotonic_s()
        ahead_s = clock_ms / 1000 - now
        if now >= self._clock_until:
            self._clock_until = now + CLOCK_WINDOW_S
            self._ahead_before, self._ahead_lately = self._ahead_lately, ahead_s
        self._ahead_lately = max(self._ahead_lately, ahead_s)
        self.clock_ahead_s = max(self._ahead_before, self._ahead_lately)

    def _beat(self) -> None:
        now = clock.monotonic_s()
        assert self._transport is not None
        if now - self._beat_due_at > HEARTBEAT_S:
            self._silent_since = now  # this process was paused: messages that arrived meanwhile are not read yet
        dead_after_s = CLIENT_DEAD_AFTER_S if self._is_with_client else DEAD_AFTER_S
        is_expecting = self._has_sent_last or self.hello is None or self._own_hello.role != "client"
        if self.hello is None and now - self._opened_at > HANDSHAKE_S:
            self.close("no handshake")
        elif is_expecting and now - self._silent_since > dead_after_s and self._transport.is_reading():
            self.close(f"silent for {dead_after_s:g} s")
        elif self._is_stalled(now):
            self.close("the peer is reading too slowly")
        else:
            if self.hello is not None and (now >= self._beat_again_at or self._owes_beat()):
                self.send([self._own_beat()])
                self._beat_again_at, self._beat_epoch = now + CLIENT_HEARTBEAT_S - HEARTBEAT_S / 2, self._epoch()
            self._beat_soon(now)

    def _own_beat(self) -> Beat:
        clock_ms = int(clock.monotonic_s() * 1000)
        if self._agreed_time is None or not self._is_with_client or self._version < TIMED_BEATS_FROM:
            return Beat(clock_ms)
        time_ms, is_sure = self._agreed_time()
        return Beat(clock_ms, time_ms, is_sure)

    def _owes_beat(self) -> bool:
        """Return whether the other side needs a heartbeat before the next regular one of a client's link."""
        assert self._transport is not None
        if self._own_hello.role == "client":
            return False
        if not self._is_with_client or self._version < PATIENT_CLIENTS_FROM:
            return True
        # A node that does not read cannot know whether the client has sent something.
        return not self._has_sent_last or not self._transport.is_reading() or self._beat_epoch != self._epoch()

    def _beat_soon(self, now: float) -> None:
        if self.hello is not None and self.hello.role == self._own_hello.role == "node":
            self._beat_due_at = (round(now / HEARTBEAT_S) + 1) * HEARTBEAT_S  # one wake-up for all peers
        else:
            self._beat_due_at = (int((now + HEARTBEAT_S) / HEARTBEAT_SLOT_S) + 1) * HEARTBEAT_SLOT_S
        self._timer = clock.call_later(asyncio.get_running_loop(), self._beat_due_at - now, self._beat)

    def _is_stalled(self, now: float) -> bool:
        """Return whether bytes have waited for `STALLED_S`, and none of them has left."""
        assert self._transport is not None
        unsent_bytes = self._unsent_bytes()
        passed_bytes = self._written_bytes - unsent_bytes
        # With TLS more bytes wait than were written, so only a higher number is progress.
        if not unsent_bytes or passed_bytes > self._passed_bytes:
            self._passed_bytes = passed_bytes
            self._passing_at = now
        return now - self._passing_at > STALLED_S
