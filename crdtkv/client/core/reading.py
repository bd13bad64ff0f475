"""`Read`: a read of one key, retried until its deadline. The result is the bytes of the entry, or None.

Reads of a hot key share their requests (`SharedRead`): however many callers in this process wait for it, one request at
a time and node is enough.
"""

from copy import copy
from typing import Any

from crdtkv.client.core.calls import RoutedCall
from crdtkv.client.core.node_link import NodeLink, Reader
from crdtkv.client.core.retries import Retries
from crdtkv.errors import CrdtkvError, ReadTimeout


class Read(RoutedCall):
    """A read of one key without the guarantees of a session. It names a generation if it is begun with one."""

    __slots__ = ("_link",)

    _link: NodeLink

    def send(self, link: NodeLink) -> None:
        """Add the read to the batch of this step, or wait until the window of the link has room."""
        if self.generation is not None:
            self.name_generation()
        if link.is_slow and self._retries is None:
            link = self.parts.routing.instead_of_slow(self.identity, self.level, link)
        hot_reads = self.parts.routing.hot_reads
        if hot_reads.until_s and self._retries is None and hot_reads.includes(self.identity, self.parts.step.now):
            self._share(link)
        elif link.window.is_full:
            self._link = link
            link.window.wait(self, self.deadline_s)
        elif self._retries is None:
            self.send_first(link)
        else:
            self.send_late(link, self)

    def cancel(self) -> None:
        """End the read; an unsent shared request gives up its place with its last reader."""
        was_waiting = not self.is_over and self.view is not None
        super().cancel()
        shared = self.parts.routing.hot_reads.unsent.get(self._kind()) if was_waiting else None
        if shared is not None and shared.is_over:
            shared.link.window.leave(shared)
            shared.close()

    @property
    def question(self) -> object:
        """What the read asks of the key; None for the whole entry."""
        return None

    def send_first(self, link: NodeLink) -> None:
        """Send the first attempt, with the full timeout."""
        link.read(self, self.level.to_wire(), int(self.timeout_s * 1000) or 1, self.generation)

    def placed(self) -> None:
        """Send the read: the window of the link has room."""
        try:
            self.send_late(self._link, self)
        except CrdtkvError as error:
            self.failed(error)

    def answered(self, entry: Any) -> None:
        """End with the entry as the result."""
        self.end(entry)

    def answered_late(self, reply: Any) -> None:
        """End with the answer to an earlier attempt, unless the data center or the generation has changed since."""
        if self._retries is not None and self._retries.asked == {(self.view, self.generation)}:
            self.answered(reply)

    def failed(self, error: CrdtkvError) -> None:
        """Note where the attempt has gone, and retry."""
        self._retries = self._retries or Retries()
        self._retries.asked.add((self.view, self.generation))
        super().failed(error)

    def no_answer(self) -> CrdtkvError:
        """Return `ReadTimeout` with no answers."""
        return ReadTimeout(0, self.level.reads_wanted(self.parts.routing.views[0].factor_of(self.identity)))

    def send_late(self, link: NodeLink, reader: Reader) -> None:
        """Send a request with the time that is left for this read; `reader` gets the answer."""
        # Rounded, so that reads with nearly equal deadlines are sent in one message.
        left_s = self.deadline_s - self.parts.step.now
        link.read(reader, self.level.to_wire(), max(1, int(left_s * 10) * 100), self.generation)

    def _kind(self) -> tuple[bytes, str, float, object]:
        return self.identity, self.level.to_wire(), self.timeout_s, (self.question, self.generation)

    def _share(self, link: NodeLink) -> None:
        """Join a read of the same key, level, timeout and question that is not sent yet, or begin one."""
        routing, kind = self.parts.routing, self._kind()
        shared = routing.hot_reads.unsent.get(kind)
        if shared is not None:
            shared.readers.append(self)
            routing.hot_reads.keep_hot(self.identity, self.parts.step.now)
            return
        shared = SharedRead(self, routing.spread(self.identity, link), kind)
        if shared.link.window.is_full:
            shared.link.window.wait(shared, self.deadline_s)
        else:
            shared.placed()


class SharedRead:
    """One request of a hot key for all reads that begin before it is sent, so that each sees all earlier writes."""

    def __init__(self, first: Read, link: NodeLink, kind: tuple[bytes, str, float, object]) -> None:
        self.identity = first.identity
        self.readers = [first]
        self.link = link
        self._kind = kind
        self._unsent = first.parts.routing.hot_reads.unsent
        self._unsent[kind] = self

    @property
    def is_over(self) -> bool:
        """Whether no caller waits any more."""
        return all(reader.is_over for reader in reversed(self.readers))

    def placed(self) -> None:
        """Send the request at the end of this step; until then further reads may join."""
        first = self.readers[0]
        first.parts.step.at_end.append(self.close)
        try:
            first.send_late(self.link, self)
        except CrdtkvError as error:
            self.failed(error)

    def answered(self, entry: Any) -> None:
        """End all reads with the entry."""
        for reader in self.readers:
            reader.answered(entry)

    def answered_late(self, reply: Any) -> None:
        """Pass the answer to the reads, which have continued alone."""
        for reader in self.readers:
            reader.answered_late(reply)

    def failed(self, error: CrdtkvError) -> None:
        """Let each read continue alone."""
        self.close()
        for reader in self.readers:
            reader.failed(copy(error))

    def close(self) -> None:
        """Let no further read join."""
        if self._unsent.get(self._kind) is self:
            del self._unsent[self._kind]
