"""What must not wake an idle node."""

import asyncio
from pathlib import Path
from types import SimpleNamespace

from starlette.applications import Starlette

from crdtkv.admin import http
from crdtkv.config.loader import load
from crdtkv.links.link import Link
from crdtkv.node.kernel.events import PeerClock
from crdtkv.server.node_links import NodeLinks
from crdtkv.wire.messages import Hello


async def test_a_heartbeat_is_an_event_only_if_it_changes_the_clock_of_its_node():
    config, events = load(Path(__file__).parents[2] / "datacenters.yaml"), []
    links = NodeLinks(config, "eu", "eu-2", None, events.append)
    links.core = SimpleNamespace(topology=SimpleNamespace(node=config.find_node))

    def linked(clock_ahead_s):
        link = Link(links, Hello(config.cluster, "eu", "node", "eu-2"), lambda: 0)
        link.hello, link.clock_ahead_s = Hello(config.cluster, "eu", "node", "eu-1"), clock_ahead_s
        links.greeted(link, link.hello)
        return link

    link = linked(5.0)
    for link.clock_ahead_s in (5.0, 5.0, 6.0, 6.0, 5.0):
        links.beat(link)
    links.beat(linked(-70.0))  # its host has restarted
    links.beat(link)
    assert [event.clock_ahead_s for event in events if type(event) is PeerClock] == [5.0, 6.0, 5.0, -70.0]


async def test_the_http_server_sleeps_until_its_next_tick_or_its_end(monkeypatch):
    ticks, ticked, on_tick = [], asyncio.Event(), http._Server.on_tick

    async def counted(server, counter):
        ticks.append(counter)
        ticked.set()
        return await on_tick(server, counter)

    monkeypatch.setattr(http._Server, "on_tick", counted)
    monkeypatch.setattr(http, "TICK_S", 3600.0)
    face = http.HttpFace("127.0.0.1", 0)
    serving = asyncio.create_task(face.serve(Starlette()))
    await ticked.wait()
    await asyncio.sleep(0.3)
    seen = [*ticks]
    face.stop()
    await asyncio.wait_for(serving, 30)
    assert seen == [0]
