"""`ExpiryWindows`: when the writes of this node that leave a trace (`crdt.traces`) have really expired.

An entry records when a write expires, but not its time to live, so it cannot tell an expiry from a jump of the clock.
A row supplies that for all writes of one key that expire within one *window* of wall time.
"""

from typing import Final, NamedTuple

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp, wall_ms_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.expiries import NEVER, Expiries
from crdtkv.crdt.traces import TRACED, expiring_writes
from crdtkv.node.kernel.step import Step
from crdtkv.node.replica.expiry_queue import ExpiryQueue
from crdtkv.node.replica.writes import Write
from crdtkv.storage import rows
from crdtkv.storage.store import Store

_NEVER_MS: Final = 1 << 60


class Window(NamedTuple):
    """The writes of a key, from dot `first_counter` on, that expire in the window that ends at `until_ms`.

    All their times to live have passed at the running time `ends_ms`.
    """

    until_ms: int
    storage_key: bytes
    ends_ms: int
    first_counter: int


class ExpiryWindows:
    """The windows of one store, each as long as the margin of its `queue`. None ends before `first_ms`."""

    def __init__(self, store: Store, step: Step, queue: ExpiryQueue) -> None:
        self._store = store
        self._step = step
        self._queue = queue
        self.first_ms = 0
        #: Where `due` continues; None between passes.
        self._next_row: bytes | None = None

    @property
    def is_empty(self) -> bool:
        """Whether it is known that there is no window."""
        return self.first_ms == _NEVER_MS

    @property
    def is_in_pass(self) -> bool:
        """Whether `due` has more to return at once."""
        return self._next_row is not None

    def writing(self, storage_key: bytes, before: Entry | None, write: Write, ttl_ms: int) -> None:
        """Note a write with a time to live. This reads the store, so it precedes `put`."""
        if not self._queue.is_kept or write.delta.type_tag not in TRACED:
            return
        delta, first = write.delta, write.event.dot
        written = expiring_writes(delta, first.actor)
        untils_ms = {self._until_ms(at) for dot, at in written.items() if dot.counter >= first.counter}
        if not untils_ms:
            return
        # An increment carries on the earlier ones of its slot, which may have been made before a jump of the clock.
        now_ms, expiries = self._step.now.wall_ms, NEVER if before is None else before.own_expiries
        replaced = {
            self._until_ms(expiries[dot])
            for dot in _replaced(expiries, delta)
            if dot.actor == first.actor and wall_ms_of(expiries[dot]) > now_ms
        }
        known = [self._get(until_ms, storage_key) for until_ms in sorted(replaced | untils_ms)]
        for until_ms in sorted(untils_ms):
            earlier = [one for one in known if one is not None and one.until_ms <= until_ms]
            left_ms = max(ttl_ms, until_ms - self._queue.margin_ms - now_ms)
            ends_ms = max([self._queue.running.now_ms + left_ms, *(one.ends_ms for one in earlier)])
            counter = min([first.counter, *(one.first_counter for one in earlier if one.until_ms == until_ms)])
            value = ends_ms.to_bytes(8, "big") + counter.to_bytes(8, "big")
            self._store.put(rows.window_row(until_ms, storage_key), value)
            self.first_ms = min(self.first_ms, until_ms)
        self._queue.running.save(self._queue.margin_ms)

    def covers(self, window: Window, dot: Dot, expires_at: HybridTimestamp) -> bool:
        """Return whether a window speaks for a write of this node."""
        return self._until_ms(expires_at) == window.until_ms and dot.counter >= window.first_counter

    def due(self, until_ms: int, limit: int) -> list[Window]:
        """Return the next windows that end by a wall time. A pass returns each once; the next one begins again."""
        found = self._store.scan(self._next_row or rows.window_row(self.first_ms, b""), rows.EXPIRY_RANGE[1], limit)
        windows = [_parsed(row, value) for row, value in found]
        if self._next_row is None:
            self.first_ms = windows[0].until_ms if windows else _NEVER_MS
        windows = [window for window in windows if window.until_ms <= until_ms]
        self._next_row = found[-1][0] + b"\0" if len(windows) == limit else None
        return windows

    def again_from(self, window: Window) -> None:
        """Let `due` continue with a window that it has returned."""
        self._next_row = rows.window_row(window.until_ms, window.storage_key)

    def is_current(self, window: Window) -> bool:
        """Return whether no write has changed a window since it was read."""
        return self._get(window.until_ms, window.storage_key) == window

    def remove(self, window: Window) -> None:
        """Delete a window, in the store's current batch."""
        self._store.delete(rows.window_row(window.until_ms, window.storage_key))

    def _until_ms(self, expires_at: HybridTimestamp) -> int:
        width_ms = self._queue.margin_ms
        return (wall_ms_of(expires_at) // width_ms + 1) * width_ms

    def _get(self, until_ms: int, storage_key: bytes) -> Window | None:
        row = rows.window_row(until_ms, storage_key)
        value = self._store.get(row)
        return None if value is None else _parsed(row, value)


def _replaced(expiries: Expiries, delta: Entry) -> list[Dot]:
    """Return the expiring dots that a delta replaces."""
    return [dot for dot in expiries if dot in delta.context and dot not in delta.own_expiries]


def _parsed(row: bytes, value: bytes) -> Window:
    return Window(*rows.window_in(row), int.from_bytes(value[:8], "big"), int.from_bytes(value[8:], "big"))
