"""`Stepper`: the loop around a `NodeCore`, and the fsyncs for which its held effects wait.

Events collect in an inbox; one step is scheduled after all callbacks that are ready in the event loop now, so events
that arrived together are handled together. `GroupCommit` decides which effects may leave and when to sync; the stepper
runs each fsync, in a worker thread. If the disk fails, no more effects leave, and the node stops. So it does after an
error that nobody expected: the rest of the step is lost, and another start is safer than to go on without it.
"""

import asyncio
import logging
import time
from collections.abc import Callable

from crdtkv.errors import CrdtkvError, StorageError
from crdtkv.node.core import NodeCore
from crdtkv.node.kernel.events import Durable, Event, Fetched, Now
from crdtkv.node.kernel.world import GroupCommit, World, carry_out, release
from crdtkv.runtime.suspension import slept_s
from crdtkv.server.sync_thread import SyncThread
from crdtkv.storage.store import Store

log = logging.getLogger("crdtkv.node")


def clock(last_step_s: float = 0.0) -> Now:
    """Read the clocks."""
    return Now(time.monotonic(), time.time_ns() // 1_000_000, last_step_s, slept_s())


class Stepper:
    """Feeds one core."""

    def __init__(
        self,
        core: NodeCore,
        store: Store,
        world: World,
        failed: Callable[[CrdtkvError], None],
        stepped: Callable[[], None] | None = None,
    ) -> None:
        self._core = core
        self._world = world
        self._failed = failed
        self._stepped = stepped
        self._loop = asyncio.get_running_loop()
        self._inbox: list[Event] = []
        self._scheduled: asyncio.Handle | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._timer_at = 0.0
        self._group = GroupCommit()
        self._is_stopped = False
        self._last_step_s = 0.0
        #: The time left of the running step, integrated over time. Its rate is the mean wait of a request for a step.
        self.wait_integral = 0.0
        self._disk = SyncThread(store.sync, self._after_sync)
        self._sync_began = 0.0
        self._synced = asyncio.Event()

    def put(self, event: Event) -> None:
        """Add an event for the core; from the loop's thread only."""
        self._inbox.append(event)
        if self._scheduled is None and not self._is_stopped:
            self._scheduled = self._loop.call_soon(self._step)

    def hurry(self) -> None:
        """Make the scheduled step now, before the inbox grows any more; never from within a step."""
        if self._scheduled is not None:
            self._scheduled.cancel()
            self._step()

    def fetched(self, result: Fetched | Exception) -> None:
        """Add the result of a background read. An error stops the node, as it does in a step."""
        if isinstance(result, Fetched):
            self.put(result)
        elif not self._is_stopped:
            self._fail(result if isinstance(result, StorageError) else StorageError(str(result)))

    async def stop(self) -> None:
        """Make no more steps, and wait until commits in progress are durable."""
        self._is_stopped = True
        if self._timer is not None:
            self._timer.cancel()
        while self._group.is_syncing:
            self._synced.clear()
            await self._synced.wait()
        self._disk.stop()

    def _step(self) -> None:
        self._scheduled = None
        if self._is_stopped:
            return
        events, self._inbox = self._inbox, []
        now = clock(self._last_step_s)
        try:
            effects = self._core.handle(events, now)
            self._last_step_s = time.monotonic() - now.monotonic_s
            carry_out(effects, self._world)
        except StorageError as error:
            self._fail(error)
            return
        except Exception as error:
            log.exception("a step failed")
            self._fail(CrdtkvError(f"unexpected {type(error).__name__}: this is a bug in crdtkv; start the node again"))
            return
        effects.at_once = {}  # the effects may be kept until an fsync
        for ready in self._group.stepped(effects):
            release(ready, self._world)
        self._sync()
        self._arm()
        if self._stepped is not None:
            self._stepped()
        pace = self._core.parts.kernel.step.pace
        if pace.has_clients and not pace.has_had_slice:  # more nodes would not shorten a background slice
            took_s = time.monotonic() - now.monotonic_s
            self.wait_integral += took_s * took_s / 2

    def _sync(self) -> None:
        if not self._group.begin_sync():
            return
        self._sync_began = time.perf_counter()
        self._disk.begin()

    def _after_sync(self, error: Exception | None) -> None:
        self._synced.set()
        for ready in self._group.sync_ended(is_durable=error is None):
            release(ready, self._world)
        if error is not None:
            self._fail(error if isinstance(error, StorageError) else StorageError(str(error)))
            return
        took_s = time.perf_counter() - self._sync_began
        self._core.stats.commits.observe(took_s)
        if self._core.awaits_commit:
            self.put(Durable(self._group.durable, took_s))
        else:
            self._inbox.append(Durable(self._group.durable, took_s))
        self._sync()

    def _arm(self) -> None:
        at_s = self._core.next_timer()
        if at_s is None:
            return
        if self._timer is not None:
            if self._timer_at <= at_s:
                return
            self._timer.cancel()
        self._timer_at = at_s
        self._timer = self._loop.call_later(max(0.0, at_s - time.monotonic()), self._wake)

    def _wake(self) -> None:
        self._timer = None
        if self._scheduled is None:
            self._step()

    def _fail(self, error: CrdtkvError) -> None:
        self._is_stopped = True
        self._group.fail()
        log.critical("the node is stopping: %s", error)
        self._failed(error)
