"""`Intake` on real links: which clients are paused, and that each is resumed."""

import asyncio
from collections.abc import AsyncIterator

import pytest

from crdtkv.links.link import Link
from crdtkv.server import intake as intake_module
from crdtkv.server.intake import LARGE_FRAME_BYTES, READ_BYTES, Intake
from tests.contract.link_ends import PATIENCE_S, Listener, Raw

LIMIT = 3 * READ_BYTES


@pytest.fixture
async def links(listener: Listener, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[list[Link]]:
    """Four clients whose last frames were large."""
    monkeypatch.setattr(intake_module, "PAUSE_MAX_S", 3600)
    raws = [Raw(*await asyncio.open_connection("127.0.0.1", listener.port)) for _ in range(4)]
    for raw in raws:
        raw.greet()
    await listener.owner.until(lambda owner: len(owner.links) == 4)
    for link in listener.owner.links:
        link.frame_bytes = LARGE_FRAME_BYTES
    yield listener.owner.links
    for raw in raws:
        raw.close()


def reading(links: list[Link]) -> list[bool]:
    return [link._transport is not None and link._transport.is_reading() for link in links]


async def until_all_read(links: list[Link]) -> None:
    async with asyncio.timeout(PATIENCE_S):
        while not all(reading(links)):  # noqa: ASYNC110
            await asyncio.sleep(0)


async def test_a_few_links_are_paused_and_resumed_in_turn_even_without_steps(links: list[Link]) -> None:
    held = [LIMIT]
    intake = Intake(LIMIT, lambda: held[0])
    for link in links:
        intake.received(link)
    intake.look()
    assert reading(links) == [False, False, False, True]
    held[0] = 1
    intake.look()
    assert reading(links) == [True, False, False, True]
    await until_all_read(links)


async def test_small_frames_and_a_node_with_room_pause_nothing(links: list[Link]) -> None:
    links[0].frame_bytes = 100
    Intake(LIMIT, lambda: LIMIT).received(links[0])
    Intake(LIMIT, lambda: 0).received(links[1])
    assert all(reading(links))


async def test_without_relief_requests_are_read_again(links: list[Link], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(intake_module, "PAUSE_MAX_S", 0)
    held = [LIMIT]
    intake = Intake(LIMIT, lambda: held[0])
    intake.received(links[0])
    assert not all(reading(links))
    await until_all_read(links)
    intake.received(links[0])
    assert all(reading(links))
    held[0] = 0
    intake.look()
    held[0] = LIMIT
    intake.received(links[0])
    assert not all(reading(links))


async def test_a_client_that_reads_no_answers_stays_paused(links: list[Link]) -> None:
    links[0].pause(True)
    links[0].pause_writing()
    links[0].pause(False)
    assert not reading(links)[0]
    links[0].resume_writing()
    assert reading(links)[0]
