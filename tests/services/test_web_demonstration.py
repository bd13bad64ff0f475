"""`crdtkv demo --web`: a visitor cuts two data centers apart, writes on both sides, and sees them merge.

CRDTKV_PICTURES names a directory that gets a recording, `demo-web.gif`.
"""

import asyncio
import json
import os
import signal
import urllib.error
import urllib.request
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest
import pytest_asyncio

from tests.integration.browser import browse, picture
from tests.integration.conftest import DATACENTERS
from tests.integration.program import start
from tests.integration.waiting import eventually

pytestmark = pytest.mark.asyncio(loop_scope="session")


class Visitor:
    """Does what the page does when its buttons are pressed."""

    def __init__(self, address: str, frames: Path) -> None:
        self.address = address
        self._frames = frames
        self._recorded: list[Path] = []

    async def sees(self) -> Any:
        return json.loads(await asyncio.to_thread(self._read, urllib.request.Request(self.address + "state")))

    async def does(self, what: str, datacenter: str = "", value: str = "") -> None:
        context = (await self.sees())["datacenters"][datacenter]["context"] if datacenter else ""
        act = {"what": what, "datacenter": datacenter, "value": value, "context": context}
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(self.address + "do", json.dumps(act).encode(), headers)
        await asyncio.to_thread(self._read, request)

    async def is_recorded(self) -> None:
        """Take a picture of the page, if there shall be a recording."""
        if "CRDTKV_PICTURES" in os.environ:
            self._recorded.append(self._frames / f"{len(self._recorded)}.png")
            await picture(self.address, self._recorded[-1], 820, 640)

    def save(self, file: Path) -> None:
        """Save the pictures as one that moves."""
        image = pytest.importorskip("PIL.Image", reason="Pillow makes the recording: pip install '.[plot]'")
        first, *others = (image.open(path).convert("P", palette=1, colors=64) for path in self._recorded)
        first.save(file, save_all=True, append_images=others, duration=2500, loop=0, optimize=True)

    def _read(self, request: urllib.request.Request) -> bytes:
        with urllib.request.urlopen(request, timeout=20) as answer:
            content: bytes = answer.read()
            return content


@pytest_asyncio.fixture(loop_scope="session")
async def visitor(tmp_path: Path) -> AsyncIterator[Visitor]:
    process = await start("demo", "--web", "--config", DATACENTERS, cwd=tmp_path)
    assert process.stdout is not None
    try:
        async with asyncio.timeout(60):
            while b"http://" not in (line := await process.stdout.readline()):
                assert line, "the demonstration has ended"
        yield Visitor(line.decode().split()[1], tmp_path)
    finally:
        process.send_signal(signal.SIGINT)
        await process.communicate()
    assert process.returncode == 0


async def test_both_sides_of_a_cut_are_merged_when_it_heals(visitor: Visitor) -> None:
    await visitor.does("write", "eu", "Lunch at noon")
    await visitor.does("add", "eu", "bread")
    await visitor.does("like", "us")

    async def is_same() -> bool:
        eu, us = (await visitor.sees())["datacenters"].values()
        return {**eu, "context": ""} == {**us, "context": ""}

    await eventually(is_same, bool)
    await visitor.is_recorded()
    await visitor.does("cut")
    await visitor.does("write", "eu", "Lunch at one")
    await visitor.does("write", "us", "Lunch at two")
    await visitor.does("like", "eu")
    await visitor.does("like", "us")
    await visitor.does("add", "us", "cheese")
    await visitor.does("remove", "eu", "bread")
    seen = await visitor.sees()
    assert seen["is_cut"]
    assert [seen["datacenters"][name]["notes"] for name in ("eu", "us")] == [["Lunch at one"], ["Lunch at two"]]
    await visitor.is_recorded()
    await visitor.does("heal")
    await eventually(is_same, bool)
    eu = (await visitor.sees())["datacenters"]["eu"]
    assert (sorted(eu["notes"]), eu["likes"], eu["basket"]) == (["Lunch at one", "Lunch at two"], 3, ["cheese"])
    shown, errors = await browse(visitor.address)
    assert errors == ""
    assert "Written at the same time: both are kept." in shown
    await visitor.is_recorded()
    await visitor.does("write", "us", "Lunch at half past one")
    await eventually(is_same, bool)
    assert (await visitor.sees())["datacenters"]["eu"]["notes"] == ["Lunch at half past one"]
    await visitor.is_recorded()
    if directory := os.environ.get("CRDTKV_PICTURES"):
        visitor.save(Path(directory) / "demo-web.gif")


async def test_other_sites_can_do_nothing(visitor: Visitor) -> None:
    act = json.dumps({"what": "cut"}).encode()
    for headers in ({"Content-Type": "text/plain"}, {"Content-Type": "application/json", "Host": "evil.example"}):
        with pytest.raises(urllib.error.HTTPError, match="403"):
            await asyncio.to_thread(visitor._read, urllib.request.Request(visitor.address + "do", act, headers))
    assert not (await visitor.sees())["is_cut"]
