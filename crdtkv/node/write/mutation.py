"""`Mutation`: one operation of a client, checked and placed."""

from crdtkv.causality.context import CausalContext
from crdtkv.errors import CrdtkvError, Unavailable
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.requester import Requester
from crdtkv.node.kernel.step import Step
from crdtkv.node.kernel.write_quorum import WriteQuorum
from crdtkv.wire.client_messages import MutateRequest
from crdtkv.wire.compat.attempts import Attempt


class Mutation:
    """The request, its requester, and how it is carried out.

    `read_first` is how many replicas to read before the write, 0 for none; `deadline_s` is monotonic. `seen` is the
    causal context that the client has read, and `guard` what must hold instead; a blind write has neither.
    """

    __slots__ = (
        "attempt",
        "deadline_s",
        "guard",
        "key",
        "quorum",
        "read_first",
        "request",
        "requester",
        "seen",
        "ttl_ms",
    )

    def __init__(
        self,
        requester: Requester,
        request: MutateRequest,
        key: PlacedKey,
        seen: CausalContext | None,
        guard: list[object] | None,
        quorum: WriteQuorum,
        read_first: int,
        ttl_ms: int,
        deadline_s: float,
        attempt: Attempt,
    ) -> None:
        self.requester = requester
        self.request = request
        self.key = key
        self.seen = seen
        self.guard = guard
        self.quorum = quorum
        self.read_first = read_first
        self.ttl_ms = ttl_ms
        self.deadline_s = deadline_s
        self.attempt = attempt

    def is_expired(self, now_s: float) -> bool:
        """Return whether it is too late to begin the write."""
        return now_s > self.deadline_s or 0 < self.request.begin_by_ms < now_s * 1000

    def refuse(self, step: Step, error: CrdtkvError) -> None:
        """Answer with an error."""
        self.requester.refuse(step, error)

    def refuse_unread(self, step: Step, error: CrdtkvError) -> None:
        """Answer that a read before the write has failed: nothing was written, and the client may retry."""
        required = self.read_first or getattr(error, "required", self.quorum.required)
        self.requester.refuse(step, Unavailable(required, getattr(error, "received", 0)))
