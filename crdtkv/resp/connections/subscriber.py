"""`Subscriber`: the subscriptions of one connection, and the commands that change them."""

from collections.abc import Callable
from functools import partial

from crdtkv.errors import InvalidRequest
from crdtkv.resp.connections.commands import Commands
from crdtkv.resp.protocol.replies import Pushes, Reply
from crdtkv.resp.protocol.table import Arguments, Command, Table
from crdtkv.resp.pubsub.channels import Channels

#: The most subscriptions of a connection, and the most bytes of a channel or pattern in one.
SUBSCRIPTIONS_MAX = 100_000
NAME_BYTES_MAX = 1024


class Subscriber:
    """The `Listener` of one connection; `user` returns the commands of the user that it has now."""

    def __init__(
        self,
        channels: Channels,
        user: Callable[[], Commands],
        push: Callable[[Pushes], None],
        hang_up: Callable[[], None],
    ) -> None:
        self.push = push
        self.hang_up = hang_up
        self.source: object = None
        #: The number of channels and patterns.
        self.count = 0
        self._channels = channels
        self._user = user
        #: Channels, and patterns.
        self._names: tuple[dict[bytes, None], dict[bytes, None]] = {}, {}
        self.table: Table = {
            "subscribe": Command(partial(self._subscribe, False), -2),
            "psubscribe": Command(partial(self._subscribe, True), -2),
            "unsubscribe": Command(partial(self._unsubscribe, False), -1),
            "punsubscribe": Command(partial(self._unsubscribe, True), -1),
        }

    def clear(self) -> None:
        """End all subscriptions."""
        for is_pattern in (False, True):
            for name in [*self._names[is_pattern]]:
                self._remove(name, is_pattern)

    async def _subscribe(self, is_pattern: bool, names: Arguments) -> Reply:
        if self.count + len(names) > SUBSCRIPTIONS_MAX or max(map(len, names)) > NAME_BYTES_MAX:
            raise InvalidRequest(
                f"a connection may have {SUBSCRIPTIONS_MAX:,} subscriptions, to names of at most {NAME_BYTES_MAX} bytes"
            )
        user = self._user()
        await user.relay.listen()
        self.source = user.relay
        confirmations = Pushes([])
        for name in names:
            self.count += name not in self._names[is_pattern]
            self._names[is_pattern][name] = None
            self._channels.add(self, name, is_pattern)
            confirmations.notices.append([b"psubscribe" if is_pattern else b"subscribe", name, self.count])
        user.census.changed()
        return confirmations

    async def _unsubscribe(self, is_pattern: bool, names: Arguments) -> Reply:
        confirmations = Pushes([])
        kind = b"punsubscribe" if is_pattern else b"unsubscribe"
        for name in names or [*self._names[is_pattern]]:
            if name in self._names[is_pattern]:
                self._remove(name, is_pattern)
            confirmations.notices.append([kind, name, self.count])
        return confirmations if confirmations.notices else Pushes([[kind, None, self.count]])

    def _remove(self, name: bytes, is_pattern: bool) -> None:
        del self._names[is_pattern][name]
        self.count -= 1
        self._channels.remove(self, name, is_pattern)
        self._user().census.changed()
