"""`SessionRead`: a read whose result has everything that its session has seen of the key.

If an answer lacks a part of that, the read is repeated at `LOCAL_QUORUM`, or at the level of the read if that asks as
many replicas; then with growing pauses, until the data center has received the part or the deadline passes. So the
guarantees of a session hold at every level, at every node, in every data center and, by the token, in every process.

Each read names the generation of its bucket, so that the session forgets the keys of a dropped one (`causality.seen`).
It also forgets the writes whose tombstone was collected (`forgetting`).
"""

from functools import partial
from typing import Any

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.client.core.calls import Call, Owner
from crdtkv.client.core.forgetting import Forgetting
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.parts import ClientParts
from crdtkv.client.core.querying import QueryRead
from crdtkv.client.core.reading import Read
from crdtkv.client.core.retries import FIRST_PAUSE_S, LONGEST_PAUSE_S
from crdtkv.crdt.entry import Entry, parsed
from crdtkv.crdt.queries import Query
from crdtkv.errors import CrdtkvError, InvalidRequest, ReadTimeout, StaleReplica, Unavailable
from crdtkv.ids import parse_identity
from crdtkv.quorum.level import LOCAL_QUORUM, ConsistencyLevel
from crdtkv.wire.client_messages import QueryReply


class SessionRead(Call):
    """One read in a session; the result is that of `Read`, or with a `query` that of `QueryRead`.

    `is_repeated` is true after the first repetition.
    """

    _reading: Read

    def __init__(
        self,
        identity: bytes,
        level: ConsistencyLevel,
        timeout_s: float,
        observations: Observations,
        owner: Owner | None = None,
        query: Query | None = None,
    ) -> None:
        super().__init__(owner)
        self.identity = identity
        self.level = level
        self._query = query
        self._timeout_s = timeout_s
        self._observations = observations
        self._pause_s = FIRST_PAUSE_S
        self._forgetting: Forgetting | None = None
        self.is_repeated = False

    @property
    def view(self) -> Any:
        """The data center of the last attempt."""
        return self._reading.view

    @property
    def generation(self) -> int | None:
        """The generation that the last attempt has named."""
        return self._reading.generation

    def begin(self, parts: ClientParts) -> None:
        """Read at the requested level, if the session has room for the key."""
        self.parts = parts
        self._deadline_s = parts.step.now + self._timeout_s
        self._observations.enter_cluster(parts.routing)
        try:
            self._observations.check_room(self.identity)
        except InvalidRequest as error:
            self.end(error=error)
            return
        self._read(self.level, self._timeout_s)

    def part_ended(self, part: Call, result: Any, error: CrdtkvError | None) -> None:
        """End with an answer that is new enough; else repeat the read."""
        self.parts.routing.traces.pop(part, None)
        if self.is_over:
            return
        if error is not None:
            is_extra = self._reading.level != self.level
            if is_extra and isinstance(error, (Unavailable, ReadTimeout)):
                self._read(self.level, max(self._deadline_s - self.parts.step.now, FIRST_PAUSE_S))
            else:
                self.end(error=error)
            return
        context = parsed(CausalContext.from_wire, result.context) if type(result) is QueryReply else context_of(result)
        if self._observations.is_shown(self.identity, context, self.generation):
            self._observations.read(self.identity, context, self.generation)
            self.end(result)
        elif self.is_repeated:
            if self._forgetting is None:
                self._forgetting = Forgetting(self.identity, partial(self._observations.forget, self.identity))
            self._forgetting.ask(self.parts, self.view, self._observations.context_of(self.identity))
            pause_s = self._pause_s * self.parts.random.uniform(0.5, 1.0)
            self._pause_s = min(self._pause_s * 2, LONGEST_PAUSE_S)
            self.parts.timers.at(self.parts.step.now + pause_s, self._read_again)
        else:
            self._read_again()

    def cancel(self) -> None:
        """End the call and its read in flight."""
        if not self.is_over:
            super().cancel()
            self._reading.cancel()
            self.parts.routing.traces.pop(self._reading, None)

    def _read_again(self) -> None:
        """Repeat the read, at least at a quorum, or end with `StaleReplica` if the deadline is near."""
        if self.is_over:
            return
        left_s = self._deadline_s - self.parts.step.now
        if left_s <= self._pause_s:
            self.end(
                error=StaleReplica(
                    f"this data center has not received the version of {parse_identity(self.identity)!r} that the "
                    "session has seen: retry later, or read in the data center where it was written. If the "
                    "cluster was restored from a backup, start a new session"
                )
            )
            return
        self.is_repeated = True
        self._read(self._repeated_level(), left_s)

    def _repeated_level(self) -> ConsistencyLevel:
        """Return `LOCAL_QUORUM` if the level asks fewer replicas or is sloppy, else the level."""
        level, replicas = self.level, self.parts.routing.views[0].factor_of(self.identity)
        asks_fewer = level.reads_wanted(replicas) < LOCAL_QUORUM.reads_wanted(replicas)
        return LOCAL_QUORUM if asks_fewer or level.is_sloppy else level

    def _read(self, level: ConsistencyLevel, timeout_s: float) -> None:
        if self._query is None:
            self._reading = Read(self.identity, level, timeout_s, self)
        else:
            self._reading = QueryRead(self.identity, self._query, level, timeout_s, self)
        self._reading.generation = 0  # each attempt names that of its data center
        traces = self.parts.routing.traces
        if self in traces:
            traces[self._reading] = traces[self]
        self._reading.begin(self.parts)


def context_of(encoded: bytes | None) -> CausalContext:
    """Return the causal context of an encoded entry, an empty one for None."""
    return Entry.from_bytes(encoded).context if encoded is not None else EMPTY
