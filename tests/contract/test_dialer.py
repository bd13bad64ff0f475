"""`Dialer` over real TCP on loopback: connecting and reconnecting."""

import asyncio
import socket
from functools import partial

import pytest

from crdtkv.links.dialer import Dialer, connect
from crdtkv.links.link import Link
from crdtkv.local.ports import free_ports
from crdtkv.wire.codec import Frame
from crdtkv.wire.messages import Beat, Hello
from crdtkv.wire.outgoing import Outgoing
from tests.contract.link_ends import (
    CLIENT,
    EPOCH,
    NODE,
    Listener,
    Owner,
)


class Kept:
    """An owner whose links a dialer keeps."""

    def __init__(self, port: int) -> None:
        self.owner = Owner()
        self.dialer = Dialer(lambda: Link(self, CLIENT, lambda: 0), "127.0.0.1", port)

    def greeted(self, link: Link, hello: Hello) -> None:
        self.owner.greeted(link, hello)

    def frame(self, link: Link, frame: Frame) -> None:
        self.owner.frame(link, frame)

    def unsent(self, link: Link, outgoing: Outgoing) -> None:
        self.owner.unsent(link, outgoing)

    def beat(self, link: Link) -> None:
        self.owner.beat(link)

    def lost(self, link: Link, reason: str) -> None:
        self.owner.lost(link, reason)
        self.dialer.lost()

    async def stop(self) -> None:
        await self.dialer.stop()
        for link in self.owner.links:
            link.close("stopped")


async def test_connecting_where_nobody_listens_is_an_os_error() -> None:
    with pytest.raises(OSError, match=r".+"):
        await connect(lambda: Link(Owner(), CLIENT, lambda: 0), "127.0.0.1", free_ports(1)[0])


async def test_a_dialer_keeps_trying_until_somebody_listens() -> None:
    listener = Listener(free_ports(1)[0], Owner())
    kept = Kept(listener.port)
    kept.dialer.start()
    await asyncio.sleep(0.2)
    assert kept.owner.greetings == []
    await listener.open()
    await kept.owner.until(lambda owner: owner.greetings == [NODE])
    await kept.stop()
    await listener.close()


def greeted(count: int, owner: Owner) -> bool:
    return len(owner.greetings) == count


def lost(count: int, owner: Owner) -> bool:
    return len(owner.reasons) == count


async def test_a_dialer_connects_again_when_the_link_breaks() -> None:
    listener = Listener(free_ports(1)[0], Owner())
    await listener.open()
    kept = Kept(listener.port)
    kept.dialer.start()
    for count in range(1, 4):
        await kept.owner.until(partial(greeted, count))
        await listener.owner.until(partial(greeted, count))
        listener.owner.links[-1].close("kicked")
        await kept.owner.until(partial(lost, count))
    await kept.owner.until(lambda owner: len(owner.greetings) == 4)
    await kept.stop()
    await listener.close()


async def test_a_dialer_connects_again_when_the_listener_was_restarted() -> None:
    listener = Listener(free_ports(1)[0], Owner())
    await listener.open()
    kept = Kept(listener.port)
    kept.dialer.start()
    await kept.owner.until(lambda owner: len(owner.greetings) == 1)
    await listener.close()
    await kept.owner.until(lambda owner: len(owner.reasons) == 1)
    await listener.open()
    await kept.owner.until(lambda owner: len(owner.greetings) == 2)
    assert kept.owner.links[-1].is_open
    await kept.stop()
    await listener.close()


async def test_a_dialer_keeps_one_link_at_a_time(listener: Listener) -> None:
    kept = Kept(listener.port)
    kept.dialer.start()
    await kept.owner.until(lambda owner: len(owner.greetings) == 1)
    await asyncio.sleep(0.3)  # several times its first pause between attempts
    assert len(listener.made) == 1
    await kept.stop()


async def test_a_stopped_dialer_leaves_the_port_alone(listener: Listener) -> None:
    kept = Kept(listener.port)
    kept.dialer.start()
    await kept.owner.until(lambda owner: len(owner.greetings) == 1)
    await kept.stop()
    await kept.owner.until(lambda owner: len(owner.reasons) == 1)
    await asyncio.sleep(0.3)
    assert len(listener.made) == 1


@pytest.mark.parametrize("loop", ["asyncio", "uvloop"])
def test_a_link_whose_connect_is_canceled_as_it_opens_is_lost_once(loop):
    """A paused node's connect timed out at that moment, and its next write to the link stopped the node."""

    async def main():
        owner = Owner()
        link = Link(owner, NODE, lambda: EPOCH, opened=lambda _: connecting.cancel())
        with socket.create_server(("127.0.0.1", 0)) as server:
            connecting = asyncio.create_task(connect(lambda: link, *server.getsockname()))
            await asyncio.wait([connecting])
            link.send([Beat(1)])
            await owner.until(lambda owner: owner.reasons)
        return link.is_open, owner.reasons

    is_open, reasons = pytest.importorskip(loop).run(main())
    assert (is_open, len(reasons)) == (False, 1)
