"""`Mutation`: one operation of a client, checked and placed."""

from collections.abc import Sequence
from typing import Protocol

from crdtkv.causality.context import CausalContext
from crdtkv.crdt.causal import Event
from crdtkv.crdt.entry import Entry
from crdtkv.crdt.guards import terms_in
from crdtkv.crdt.registry import EXCLUSIVE
from crdtkv.errors import CrdtkvError, Unavailable
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.requester import Requester
from crdtkv.node.kernel.responsible import WriteQuorum
from crdtkv.node.kernel.step import Step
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
        "has_waited",
        "key",
        "quorum",
        "read_first",
        "request",
        "requester",
        "seen",
        "terms",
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
        ttl_ms: int | None,
        deadline_s: float,
        attempt: Attempt,
    ) -> None:
        self.requester = requester
        self.request = request
        self.key = key
        self.seen = seen
        self.guard = guard
        self.terms = None if guard is None else terms_in(guard)
        #: Whether it has waited for a turn (`turns`).
        self.has_waited = False
        self.quorum = quorum
        self.read_first = read_first
        self.ttl_ms = ttl_ms
        self.deadline_s = deadline_s
        self.attempt = attempt

    def has_same_replicas(self, cluster: ClusterView) -> bool:
        """Return whether the live replicas of the key are still those on which the operation was placed."""
        return cluster.write_quorums.get((self.key.shard, self.request.level)) is self.quorum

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


class RemotePart(Protocol):
    """The part of a write that waits for other data centers; the write ends when both parts have."""

    def here(self) -> None:
        """Note that enough replicas of this data center have the write."""
        ...

    def failed(self, error: CrdtkvError) -> None:
        """Answer with an error, unless the write has ended."""
        ...


class ClientWrite:
    """An operation of a client that this node has carried out, on its way to the other replicas.

    The entry that other replicas must merge, the dot and timestamp of the write (`event`), and who waits for it.

    `record` is what replicas store of the operation (`node.attempts.operations`), b"" if it has no id. They drop
    versions older than `supersede_before`; 0 stands for none. `value` is the number that the operation has produced, as
    CBOR. `remote` is set if the write waits for other data centers, too. If it `is_tentative`, this node does not
    store it before another replica has, and `record` is an offer (`wire.compat.attempts`). `combined` are the later
    operations that the same entry carries out; they succeed or fail with this one (`adds`).
    """

    __slots__ = (
        "combined", "deadline_s", "entry", "event", "is_stranded", "is_tentative", "key", "record", "remote",
        "requester", "supersede_before", "value",
    )  # fmt: skip

    def __init__(
        self,
        requester: Requester,
        key: PlacedKey,
        entry: Entry,
        event: Event,
        record: bytes,
        supersede_before: int,
        deadline_s: float,
        value: bytes | None,
        remote: RemotePart | None,
        is_tentative: bool,
    ) -> None:
        self.requester = requester
        self.key = key
        self.entry = entry
        self.event = event
        self.record = record
        self.supersede_before = supersede_before
        self.deadline_s = deadline_s
        self.value = value
        self.remote = remote
        self.is_tentative = is_tentative
        #: Whether it builds on a tentative write that has failed, so that it is not worth sending again.
        self.is_stranded = False
        self.combined: Sequence[ClientWrite] = ()

    @property
    def is_exclusive(self) -> bool:
        """Whether other nodes may have the write only when it is durable here.

        It uses up rights of this node: if a power loss took it, the node would use the same rights again.
        """
        return self.key.type_tag in EXCLUSIVE

    def may_precede_fsync(self, cluster: ClusterView, is_between_homes: bool = True) -> bool:
        """Return whether the write may be sent to a replica before it is durable here.

        A write from or to a fallback replica may not: its hint is the only path to an outbox.
        """
        return is_between_homes and cluster.features.sends_while_syncing and not self.is_exclusive


class Writer(Protocol):
    """The part that answers the clients."""

    def accepted(self, writes: Sequence[ClientWrite], numbers: list[int], missed: Sequence[str]) -> bool:
        """Store tentative writes that another replica has stored, with hints for the `missed` replicas.

        Return whether this node holds them all. If so, the calls `numbers` get its `ReplicaWritten` after the fsync.
        """
        ...

    def stored(self, writes: Sequence[ClientWrite]) -> None:
        """Answer writes that enough replicas have stored; this node's own commit may not be durable yet."""
        ...

    def failed(self, write: ClientWrite, error: CrdtkvError) -> None:
        """Answer a write that too few replicas have stored."""
        ...
