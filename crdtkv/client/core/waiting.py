"""`Wait` and `Restore`: requests that any home replica may carry out, and that may be repeated."""

from abc import abstractmethod
from typing import Any

from crdtkv.client.core.calls import RoutedCall
from crdtkv.client.core.failures import NoAnswer
from crdtkv.client.core.node_link import GRACE_S, NodeLink
from crdtkv.errors import CrdtkvError, WriteTimeout
from crdtkv.quorum.level import LOCAL_QUORUM
from crdtkv.wire.bulk_messages import RestoreEntries
from crdtkv.wire.client_messages import WaitRequest
from crdtkv.wire.datacenter_messages import GeoWrite, GeoWritten
from crdtkv.wire.messages import Message


class _Repeatable(RoutedCall):
    """One request, which is retried until its deadline; the result is the answer."""

    __slots__ = ("_link",)

    _link: NodeLink

    def __init__(self, identity: bytes, timeout_s: float) -> None:
        super().__init__(identity, LOCAL_QUORUM, timeout_s)

    def send(self, link: NodeLink) -> None:
        """Send the request, or wait until the window of the link has room."""
        if link.window.is_full:
            self._link = link
            link.window.wait(self, self.deadline_s)
        else:
            self._send_now(link)

    def placed(self) -> None:
        """Send the request: the window of the link has room."""
        try:
            self._send_now(self._link)
        except CrdtkvError as error:
            self.failed(error)

    def answered(self, reply: Any) -> None:
        """End with the answer."""
        self.end(reply)

    @abstractmethod
    def request(self, number: int, timeout_ms: int) -> Message:
        """Return the request."""

    def _send_now(self, link: NodeLink) -> None:
        left_s = self.deadline_s - self.parts.step.now
        link.ask(self.request(link.next_id(), max(1, int(left_s * 1000))), self, left_s + GRACE_S)


class Wait(_Repeatable):
    """Waits until an earlier write is in other data centers; the result is the `MutateReply` that names them."""

    __slots__ = ("_actor", "_counter", "_datacenters")

    def __init__(self, identity: bytes, dot: tuple[str, int], datacenters: list[str], timeout_s: float) -> None:
        super().__init__(identity, timeout_s)
        self._actor, self._counter = dot
        self._datacenters = datacenters

    def request(self, number: int, timeout_ms: int) -> Message:
        """Return the request."""
        return WaitRequest(number, self.identity, self._actor, self._counter, [*self._datacenters], timeout_ms)

    def no_answer(self) -> CrdtkvError:
        """Return `WriteTimeout`: no data center has confirmed."""
        return WriteTimeout(0, len(self._datacenters), self._datacenters)


class Restore(_Repeatable):
    """Merges an entry of a backup into what a majority of the home replicas hold."""

    __slots__ = ("_entry",)

    def __init__(self, identity: bytes, entry: bytes, timeout_s: float) -> None:
        super().__init__(identity, timeout_s)
        self._entry = entry

    def request(self, number: int, timeout_ms: int) -> Message:
        """Return the request."""
        return GeoWrite(number, self.identity, self._entry, False, timeout_ms)

    def answered(self, reply: GeoWritten) -> None:
        """End, or ask another node if this one could not reach a majority."""
        if reply.is_stored:
            self.end()
        else:
            self.failed(NoAnswer())

    def no_answer(self) -> CrdtkvError:
        """Return `WriteTimeout`: fewer than a majority have confirmed."""
        return WriteTimeout(0, self.level.writes_wanted(self.parts.routing.views[0].factor_of(self.identity)))


class RestorePage(_Repeatable):
    """Merges entries of a backup that are in the shard of `identity`; the result is the `EntriesRestored`."""

    __slots__ = ("_rows",)

    def __init__(self, identity: bytes, rows: list[object], timeout_s: float) -> None:
        super().__init__(identity, timeout_s)
        self._rows = rows

    def request(self, number: int, timeout_ms: int) -> Message:
        """Return the request."""
        return RestoreEntries(number, self._rows, timeout_ms)

    def no_answer(self) -> CrdtkvError:
        """Return `WriteTimeout`: fewer than a majority have confirmed."""
        return WriteTimeout(0, self.level.writes_wanted(self.parts.routing.views[0].factor_of(self.identity)))
