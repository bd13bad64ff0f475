"""The two ends of a link, as tests hold them."""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field

from crdtkv.errors import Overloaded, ProtocolError
from crdtkv.links.link import Link
from crdtkv.links.room import Room
from crdtkv.wire.codec import Frame, decode_frame
from crdtkv.wire.messages import WIRE_VERSION, Hello, Message, ReadsVersion
from crdtkv.wire.outgoing import Outgoing, packed

NODE = Hello("shop", "eu", "node", "eu-1")
CLIENT = Hello("shop", "eu", "client", "python-1")
EPOCH = 7
#: What each side sends first.
GREETING: list[Message] = [NODE, ReadsVersion(WIRE_VERSION)]
PATIENCE_S = 20.0


def frames_for(epoch: int, messages: list[Message]) -> bytes:
    return b"".join(packed(epoch, messages).frames)


def timeless(message: Message) -> Message:
    """Return a message without the clock of its sender."""
    return message._replace(clock_ms=0) if isinstance(message, Hello) else message


def frame_in(payload: bytes) -> Frame:
    frame = decode_frame(payload)
    return frame._replace(messages=[timeless(message) for message in frame.messages])


class Owner:
    """A `LinkUser` that records its calls."""

    def __init__(self, refuses: bool = False) -> None:
        self.refuses = refuses
        self.is_full = False
        self.links: list[Link] = []
        self.greetings: list[Hello] = []
        self.frames: list[Frame] = []
        self.reasons: list[str] = []
        self.outgoing: list[Outgoing] = []
        self.close_at_first_frame = False
        self.beats = 0
        self._changed = asyncio.Event()

    def greeted(self, link: Link, hello: Hello) -> None:
        if self.refuses:
            raise ProtocolError("not you")
        if self.is_full:
            raise Overloaded("no place")
        self.links.append(link)
        self.greetings.append(hello._replace(clock_ms=0))
        self._changed.set()

    def frame(self, link: Link, frame: Frame) -> None:
        self.frames.append(frame)
        if self.close_at_first_frame:
            link.close("enough")
        self._changed.set()

    def unsent(self, link: Link, outgoing: Outgoing) -> None:
        self.outgoing.append(outgoing)
        self._changed.set()

    def beat(self, link: Link) -> None:
        self.beats += 1
        self._changed.set()

    def lost(self, link: Link, reason: str) -> None:
        self.reasons.append(reason)
        self._changed.set()

    @property
    def messages(self) -> list[Message]:
        return [message for frame in self.frames for message in frame.messages]

    async def until(self, is_so: Callable[["Owner"], bool]) -> None:
        """Wait until something was told that makes it so."""
        async with asyncio.timeout(PATIENCE_S):
            while not is_so(self):
                self._changed.clear()
                await self._changed.wait()


@dataclass
class Listener:
    """A port whose connections become links of one owner."""

    port: int
    owner: Owner
    hello: Hello = NODE
    made: list[Link] = field(default_factory=list)
    room: Room = field(default_factory=Room)
    server: asyncio.Server | None = None

    async def open(self) -> None:
        self.server = await asyncio.get_running_loop().create_server(self._accept, "127.0.0.1", self.port)

    async def close(self) -> None:
        for link in self.made:
            link.close("the listener closes")
        if self.server is not None:
            self.server.close()
            await self.server.wait_closed()
            self.server = None

    def _accept(self) -> Link:
        self.made.append(Link(self.owner, self.hello, lambda: EPOCH, self.room))
        return self.made[-1]


class Raw:
    """The other side of a link, byte by byte."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self.reader = reader
        self.writer = writer

    def write(self, data: bytes) -> None:
        self.writer.write(data)

    def greet(self, hello: Hello = CLIENT) -> None:
        self.write(frames_for(0, [hello]))

    async def payload(self) -> bytes:
        """Return the next frame's payload, empty for a heartbeat."""
        async with asyncio.timeout(PATIENCE_S):
            length = int.from_bytes(await self.reader.readexactly(4), "big")
            return await self.reader.readexactly(length)

    async def ended(self) -> bool:
        """Wait until the other side has closed."""
        async with asyncio.timeout(PATIENCE_S):
            try:
                while await self.reader.read(65536):
                    pass
            except ConnectionError:
                pass
            return True

    def close(self) -> None:
        self.writer.close()
