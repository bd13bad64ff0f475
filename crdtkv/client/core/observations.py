"""`Observations`: the timestamps and contexts that the calls of one caller have seen.

`newest` is the highest timestamp seen: later writes of the caller get higher ones. In a session, `seen` has the causal
context of every key that was read or written (`causality.seen`). A `generation` is that which the request named.
"""

from crdtkv.causality.context import EMPTY, CausalContext
from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import HybridTimestamp
from crdtkv.causality.seen import Seen
from crdtkv.client.core.forgetting import without
from crdtkv.client.core.routing import Routing
from crdtkv.wire.client_messages import MutateReply


class Observations:
    """The highest timestamp seen; in a session also the contexts by key, else `seen` is None."""

    __slots__ = ("newest", "seen")

    def __init__(self, seen: Seen | None = None, newest: HybridTimestamp = 0) -> None:
        self.seen = seen
        self.newest = max(newest, seen.newest) if seen is not None else newest

    def observe(self, timestamp: HybridTimestamp) -> None:
        """Note a timestamp; only the highest is kept."""
        self.newest = max(self.newest, timestamp)
        if self.seen is not None:
            self.seen.observe(timestamp)

    def enter_cluster(self, routing: Routing) -> None:
        """Note, in a session, which cluster the next request goes to."""
        if self.seen is not None and routing.views:
            self.seen.enter_cluster(routing.current.cluster_id)

    def written(self, identity: bytes, reply: MutateReply, generation: int | None = None) -> None:
        """Note an acknowledged write: its timestamp, and in a session its dot."""
        self.newest = max(self.newest, reply.timestamp)
        if self.seen is not None and self.seen.enter(identity, generation):
            self.seen.written(identity, Dot(reply.actor, reply.counter), reply.timestamp)

    def is_shown(self, identity: bytes, context: CausalContext, generation: int | None = None) -> bool:
        """Return whether an entry with this context has everything that the session has seen of the key."""
        return self.seen is None or (self.seen.enter(identity, generation) and self.seen.is_in(identity, context))

    def read(self, identity: bytes, context: CausalContext, generation: int | None = None) -> None:
        """Note, in a session, the context of an entry that was read."""
        if self.seen is not None and self.seen.enter(identity, generation):
            self.seen.read(identity, context)

    def context_of(self, identity: bytes) -> CausalContext:
        """Return what the session has seen of a key."""
        return EMPTY if self.seen is None else self.seen.contexts.get(identity, EMPTY)

    def forget(self, identity: bytes, forgotten: CausalContext) -> None:
        """Wait no longer for writes of a key whose tombstone was collected."""
        if self.seen is not None:
            self.seen.read(identity, without(self.seen.contexts.pop(identity, EMPTY), forgotten))

    def generation_of(self, identity: bytes) -> int:
        """Return the latest generation of the bucket of a key that the session has seen, else 0."""
        return 0 if self.seen is None else self.seen.generations.get(identity.partition(b"\0")[0], 0)

    def check_room(self, identity: bytes) -> None:
        """Check that a session has room for a key; call before the key is read or written.

        Raises:
            InvalidRequest: the session remembers the most keys already, and not this one.
        """
        if self.seen is not None:
            self.seen.check_room(identity)
