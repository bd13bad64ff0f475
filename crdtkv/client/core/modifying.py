"""`Modify`: a read, then conditional writes until one is applied, in turn with other callers.

The caller's function runs outside the core, so each request is a call of its own, and `then` makes the next one. They
share one deadline and one turn (`node.conditional.key_queue`). A caller that gives up cancels its last call, even if
that has ended, and so passes the turn on.
"""

from typing import ClassVar, Final

from crdtkv.client.core.conditional import Condition, ConditionalWrite, Decided
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.parts import ClientParts
from crdtkv.errors import Overloaded
from crdtkv.wire.conditional_messages import GET, PUT, TURN_MAX_MS, writes_in

#: How long other callers wait for this one's write at first; it doubles each time that was too short.
FIRST_TURN_MS: Final = 100


class Modify(ConditionalWrite):
    """One request of a `modify`, at first its read. The result is `Decided`; with a revision, the `modify` is done."""

    __slots__ = ("_until_s",)

    has_turn: ClassVar[bool] = True

    def __init__(
        self, identity: bytes, ttl_ms: int | None, keeps_ttl: bool, timeout_s: float, observations: Observations
    ) -> None:
        read = Condition(GET, None, [], ttl_ms, keeps_ttl, b"", FIRST_TURN_MS)
        super().__init__(identity, read, timeout_s, observations)
        #: The deadline of the whole `modify`, None until its read has begun.
        self._until_s: float | None = None

    def then(self, decided: Decided, value: bytes) -> "Modify":
        """Return the call that writes `value` in place of the entry with which this one has ended."""
        last = self._condition
        write = Modify(self.identity, last.ttl_ms, last.keeps_ttl, self.timeout_s, self._observations)
        expected = writes_in(None if decided.entry is None else decided.entry.state)
        turn_ms = min(2 * last.turn_ms, TURN_MAX_MS)
        write._condition = Condition(PUT, value, expected, last.ttl_ms, last.keeps_ttl, last.turn, turn_ms)
        write._until_s, write._place = self._until_s, self._place
        return write

    def begin(self, parts: ClientParts) -> None:
        """Send the request, with the time that is left."""
        if self._until_s is None:
            self._until_s = parts.step.now + self.timeout_s
            self._condition = self._condition._replace(turn=parts.random.randbytes(8))
        self.parts, self.timeout_s = parts, self._until_s - parts.step.now
        if self.timeout_s > 0:
            super().begin(parts)
        else:
            self._withdraw()
            self.end(error=Overloaded("modify ran out of time before it could write: it was not applied"))
