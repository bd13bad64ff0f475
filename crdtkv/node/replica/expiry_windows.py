"""`ExpiryWindows`: when the writes of this node that leave a trace (`crdt.traces`) have really expired.

An entry records when a write expires, but not its time to live, so it cannot tell an expiry from a jump of the clock.
A row supplies that for all writes of one key that expire within one *window* of wall time.
"""

from typing import NamedTuple

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp, wall_ms_of
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.expiries import NEVER, Expiries
from crdtkv.crdt.traces import TRACED, expiring_writes
from crdtkv.node.kernel.step import Step
from crdtkv.node.replica.due_rows import DueRows, Item
from crdtkv.node.replica.expiry_queue import ExpiryQueue
from crdtkv.node.replica.writes import Write
from crdtkv.storage import rows
from crdtkv.storage.store import Store


class Window(NamedTuple):
    """The writes of a key, from dot `first_counter` on, that expire in the window that ends at `until_ms`.

    All their times to live have passed at the running time `ends_ms`.
    """

    until_ms: int
    storage_key: bytes
    ends_ms: int
    first_counter: int


class ExpiryWindows:
    """The windows of one store, each as long as the margin."""

    def __init__(self, store: Store, step: Step, expiring: ExpiryQueue) -> None:
        self._step = step
        self._expiring = expiring
        self.queue = DueRows(store, rows.WINDOWS)

    def writing(self, storage_key: bytes, before: Entry | None, write: Write, ttl_ms: int) -> None:
        """Note a write with a time to live. This reads the store, so it precedes `put`."""
        if not self._expiring.is_kept or write.delta.type_tag not in TRACED:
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
            left_ms = max(ttl_ms, until_ms - self._expiring.margin_ms - now_ms)
            ends_ms = max([self._expiring.running.now_ms + left_ms, *(one.ends_ms for one in earlier)])
            counter = min([first.counter, *(one.first_counter for one in earlier if one.until_ms == until_ms)])
            value = ends_ms.to_bytes(8, "big") + counter.to_bytes(8, "big")
            self.queue.put(Item(until_ms, storage_key, value))
        self._expiring.running.save(self._expiring.margin_ms)

    def covers(self, window: Window, dot: Dot, expires_at: HybridTimestamp) -> bool:
        """Return whether a window speaks for a write of this node."""
        return self._until_ms(expires_at) == window.until_ms and dot.counter >= window.first_counter

    def _until_ms(self, expires_at: HybridTimestamp) -> int:
        width_ms = self._expiring.margin_ms
        return (wall_ms_of(expires_at) // width_ms + 1) * width_ms

    def _get(self, until_ms: int, storage_key: bytes) -> Window | None:
        item = self.queue.get(until_ms, storage_key)
        return None if item is None else window_in(item)


def _replaced(expiries: Expiries, delta: Entry) -> list[Dot]:
    """Return the expiring dots that a delta replaces."""
    dots = delta.context.few(len(expiries)) or expiries
    return [dot for dot in dots if dot in expiries and dot in delta.context and dot not in delta.own_expiries]


def window_in(item: Item) -> Window:
    """Parse a row."""
    until_ms, storage_key, value = item
    return Window(until_ms, storage_key, int.from_bytes(value[:8], "big"), int.from_bytes(value[8:], "big"))
