"""`Recorder`: surveys the cluster in the background, so that the dashboard has a past when it is opened.

Every node records the whole cluster. So the past of a node that has just died can be seen on any other one, and nodes
of older versions are recorded too. The samples survive a restart (`history_file`); the events do not.
"""

import asyncio
import logging
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from crdtkv.admin.event_log import EventLog, RecentEvents
from crdtkv.admin.history import History
from crdtkv.admin.history_file import HistoryFile
from crdtkv.admin.snapshot import Snapshot
from crdtkv.node.kernel.effects import OperatorEvent

#: The wait before the first survey: until a node is linked, the others would look down.
FIRST_S = 5.0

#: Returns the document of a survey (`node.admin.requests`).
Survey = Callable[[bytes], Awaitable[bytes]]

log = logging.getLogger("crdtkv.node")


class Recorder:
    """The history and the events that one node keeps."""

    def __init__(self, survey: Survey) -> None:
        self.survey = survey
        self.history = History()
        self.events = EventLog()
        self._own = RecentEvents()

    def report(self, event: OperatorEvent) -> None:
        """Remember an event of this node."""
        self._own.add(event, _now_ms())

    @property
    def own_events(self) -> list[dict[str, Any]]:
        """The latest events of this node, for its status."""
        return self._own.until(_now_ms())

    async def look(self) -> Snapshot:
        """Survey the cluster now, and log what is new. If cancelled, nothing is logged.

        Raises:
            TimeoutError: this node is too busy.
        """
        snapshot = Snapshot.of(await self.survey(b""), _now_ms())
        self.events.observe(snapshot)
        return snapshot

    async def run(self, directory: Path) -> None:
        """Take samples until cancelled, and keep them in a directory. One that fails only leaves a gap."""
        file = HistoryFile(directory)
        self.history.resume(await asyncio.to_thread(file.read), _now_ms())
        await asyncio.sleep(FIRST_S)
        while True:
            began_s = time.monotonic()
            try:
                self.history.add(await self.look())
                await asyncio.to_thread(file.save, self.history.samples)
            except TimeoutError:
                pass
            except Exception:
                log.exception("the dashboard could not take a sample")
            await asyncio.sleep(self.history.step_s - (time.monotonic() - began_s))


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
