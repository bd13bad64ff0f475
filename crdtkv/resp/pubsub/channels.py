"""`Channels`: the subscribers of one gateway, by channel and by pattern."""

import secrets
from collections.abc import Callable
from typing import Protocol

from crdtkv.resp.protocol.patterns import Matcher, matcher
from crdtkv.resp.protocol.replies import Pushes


class Listener(Protocol):
    """A connection with subscriptions. `source` is the relay of its user."""

    source: object
    push: Callable[[Pushes], None]
    hang_up: Callable[[], None]


class Channels:
    """The subscriptions of all connections. `gateway` tells this process from the other gateways of the cluster."""

    def __init__(self) -> None:
        self.gateway = secrets.token_hex(8)
        self.by_name: dict[bytes, dict[Listener, None]] = {}
        self.by_pattern: dict[bytes, dict[Listener, None]] = {}
        self._matchers: dict[bytes, Matcher] = {}

    def add(self, listener: Listener, name: bytes, is_pattern: bool) -> None:
        """Subscribe."""
        if is_pattern and name not in self._matchers:
            self._matchers[name] = matcher(name)
        (self.by_pattern if is_pattern else self.by_name).setdefault(name, {})[listener] = None

    def remove(self, listener: Listener, name: bytes, is_pattern: bool) -> None:
        """End a subscription that exists."""
        table = self.by_pattern if is_pattern else self.by_name
        del table[name][listener]
        if not table[name]:
            del table[name]
            if is_pattern:
                del self._matchers[name]

    def deliver(self, channel: bytes, message: bytes, source: object) -> int:
        """Send a message to the listeners of one source; return the number of matching subscriptions of all sources.

        Other users get it through their own relays, so that the nodes check their permissions.
        """
        notices = [(one, Pushes([[b"message", channel, message]])) for one in self.by_name.get(channel, ())]
        for pattern, matches in self._matchers.items():
            if matches(channel):
                notices += [
                    (one, Pushes([[b"pmessage", pattern, channel, message]])) for one in self.by_pattern[pattern]
                ]
        for listener, notice in notices:
            if listener.source is source:
                listener.push(notice)
        return len(notices)

    def counts(self, is_pattern: bool, source: object = None) -> dict[bytes, int]:
        """Return the numbers of listeners of one source, or of all, by channel or pattern."""
        table = self.by_pattern if is_pattern else self.by_name
        counts = {name: sum(source in (None, one.source) for one in listeners) for name, listeners in table.items()}
        return {name: count for name, count in counts.items() if count}

    def hang_up(self, source: object) -> None:
        """Close the connections that listen to a source."""
        for table in (self.by_name, self.by_pattern):
            for listener in {one: None for listeners in table.values() for one in listeners if one.source is source}:
                listener.hang_up()
