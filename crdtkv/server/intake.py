"""`Intake`: stops reading from clients that send large requests faster than the node completes them.

The requests then wait in the client, and are not refused and sent again. A paused link may hold a part of its next
frame, so only a limited number are paused; and none stays paused if the node gets no relief. In both cases the requests
are read, and the core refuses those that it has no room for (`Admission`).
"""

import asyncio
from collections.abc import Callable

from crdtkv.links.link import Link

#: Only a frame of this size pauses its link.
LARGE_FRAME_BYTES = 32 * 1024
#: What a link is expected to deliver at a time: the size of one read.
READ_BYTES = 256 * 1024
PAUSE_MAX_S = 1.0


class Intake:
    """`held_bytes` returns the size of the requests in the node; the core refuses more from `limit_bytes` on."""

    def __init__(self, limit_bytes: int, held_bytes: Callable[[], int]) -> None:
        # A write that begins also holds the entry that it replaces.
        self._pause_bytes = limit_bytes // 3
        self._links_max = max(1, limit_bytes // READ_BYTES)
        self._held_bytes = held_bytes
        self._paused: dict[Link, None] = {}
        self._has_given_up = False
        self._timer: asyncio.TimerHandle | None = None

    def received(self, link: Link) -> None:
        """Pause a client whose last frame was large, if the node holds enough."""
        if link.frame_bytes < LARGE_FRAME_BYTES or self._held_bytes() < self._pause_bytes:
            return
        if self._has_given_up or len(self._paused) >= self._links_max:
            return
        self._paused[link] = None
        link.pause(True)
        if self._timer is None:
            self._timer = asyncio.get_running_loop().call_later(PAUSE_MAX_S, self._give_up)

    def look(self) -> None:
        """Resume as many links as there is room for, the oldest first; call it after each step."""
        if not self._paused and not self._has_given_up:
            return
        free_bytes = self._pause_bytes - self._held_bytes()
        if free_bytes <= 0:
            return
        self._has_given_up = False
        self._resume(1 + free_bytes // READ_BYTES)
        if self._paused:
            loop = asyncio.get_running_loop()
            self._timer = loop.call_later(PAUSE_MAX_S, self._give_up)
            loop.call_soon(self._look_again)

    def _look_again(self) -> None:
        """Go on without a step: the links that were resumed may have had nothing more to send."""
        asyncio.get_running_loop().call_soon(self.look)  # behind their reads

    def _give_up(self) -> None:
        self._has_given_up = True
        self._resume(len(self._paused))

    def _resume(self, count: int) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        for link in [*self._paused][:count]:
            del self._paused[link]
            link.pause(False)
