"""`RequestRouter`: the first two phases of every client request: check it, and place it on the ring.

A node that does not answer for a key forwards the request to one that does; to another data center, if this one does
not hold the bucket.
"""

from typing import Final

from crdtkv.crdt.register import Register
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded, Unavailable
from crdtkv.node.attempts.forwarding import Forwardable, ForwardedRead, ForwardedWrite
from crdtkv.node.attempts.operations import Operations
from crdtkv.node.geo_rpc.remote_forwarding import RemoteForwarding
from crdtkv.node.kernel.holdings import FULL_TEXT, LARGE_BYTES
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.kernel.requester import Requester
from crdtkv.node.kernel.responsible import WriteQuorum
from crdtkv.node.kernel.standing import LEAVING
from crdtkv.node.quorum_calls.replica_selector import ReplicaSelector
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.quorum.level import ConsistencyLevel, level_named
from crdtkv.safety_windows import MAX_TIMEOUT_MS
from crdtkv.wire.client_messages import MutateRequest, ScanRequest, WaitRequest
from crdtkv.wire.conditional_messages import ConditionalRequest, is_withdrawal

MAX_LEVELS: Final = 256
UNKNOWN: Final = "unknown"


class RequestRouter:
    """The common checks of all client requests at one node."""

    def __init__(
        self,
        kernel: Kernel,
        keys: KeyCheck,
        selector: ReplicaSelector,
        operations: Operations,
        remote: RemoteForwarding,
        entries: StoredEntries,
        calls_max: int,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._calls = kernel.calls
        self._entries = entries
        self.keys = keys
        self._selector = selector
        self._operations = operations
        self._remote = remote
        self._calls_max = calls_max
        self._levels: dict[str, ConsistencyLevel] = {}

    def level(self, text: str) -> ConsistencyLevel:
        """Parse a consistency level; results are cached.

        Raises:
            InvalidRequest: there is no level of that name.
        """
        level = self._levels.get(text)
        if level is None:
            level = level_named(text)
            if len(self._levels) < MAX_LEVELS:
                self._levels[text] = level
        return level

    def label(self, text: str) -> str:
        """Return a level's name for the metrics, `unknown` if there is no such level."""
        try:
            return self.level(text).name
        except CrdtkvError:
            return UNKNOWN

    def check_load(self, spare: int = 0) -> None:
        """Check that this node may begin one more call, with `spare` ones beyond its limit.

        Raises:
            Overloaded: it has too many in flight.
        """
        if len(self._calls) >= self._calls_max + spare:
            raise Overloaded("the node has too many requests in flight: back off and retry")

    def hold_entry(self, requester: Requester, key: PlacedKey) -> None:
        """Count this node's entry of a key as held by a request, if it is large.

        Raises:
            Overloaded: other requests hold too much, and none of them holds this entry.
        """
        size = self._entries.size_of(key.storage_key) if self._cluster.serves(key.shard) else 0
        if size < LARGE_BYTES:
            return
        step, holdings = self._step, self._step.holdings
        is_full = holdings.request_bytes - holdings.size_of(requester) >= step.budget.request_bytes
        if is_full and not holdings.size_of(key.storage_key):
            raise Overloaded(FULL_TEXT)
        requester.hold(step, size, key.storage_key)

    def check_room_for_page(self) -> None:
        """Check that this node may begin to read a page.

        Raises:
            Overloaded: it has too many requests in flight, or they or their answers hold too much.
        """
        self.check_load()
        if self._step.awaits_sync or self._step.holdings.request_bytes >= self._step.budget.request_bytes:
            raise Overloaded(FULL_TEXT)

    def check_filled(self, required: int) -> None:
        """Check that a read here can see what was written: not while this data center is filled or removed.

        Raises:
            Unavailable: it cannot.
        """
        if not self._cluster.standing.reads:
            raise self._cluster.standing.refusal(required)

    def forward_elsewhere(
        self,
        requester: Requester,
        request: Forwardable | WaitRequest | ConditionalRequest,
        identity: bytes,
        shard: int,
        is_linearizable: bool = False,
    ) -> bool:
        """Forward a request for a key or prefix that this data center does not hold; return False if it does.

        Raises:
            InvalidRequest, Unavailable, Overloaded: it was not forwarded.
        """
        if self._cluster.takes_requests(shard):
            return False
        # Only the holders can tell what became of a write that was forwarded before the removal began.
        is_retry = isinstance(request, MutateRequest) and request.tried is not None
        if not self._cluster.standing.writes and not (is_retry and self._cluster.standing is LEAVING):
            raise self._cluster.standing.refusal(1)
        if not is_withdrawal(request):
            self.check_load()
        deadline_s = deadline_of(requester, request.timeout_ms)
        self._remote.forward(requester, request, identity, shard, is_linearizable, deadline_s)
        return True

    def forward(
        self, requester: Requester, request: Forwardable, shard: int, level: ConsistencyLevel, required: int
    ) -> bool:
        """Forward a request that other nodes answer for; return False if this node does.

        A read goes to the cheapest current home replica, a write to the first one, so that concurrent writes of a
        key meet at one coordinator. At a sloppy level a node that is no home replica answers itself if no home replica
        is alive and it is the first fallback replica, or if the request was forwarded to it as such.

        Raises:
            Unavailable, Overloaded: the request was not forwarded, and this node does not answer for it.
        """
        cluster = self._cluster
        if cluster.serves(shard):
            return False
        is_forwarded = isinstance(requester.peer, str) and requester.peer not in cluster.peer_of
        learners = cluster.ring.learners
        counted = cluster.replica_set(shard).counted
        nodes = [name for name in counted if name in cluster.alive and name not in learners]
        if not is_forwarded and not isinstance(request, MutateRequest):
            stale = cluster.stale_among(counted)
            nodes = sorted(self._selector.ordered(nodes, 1), key=lambda name: name in stale)
        if level.is_sloppy and not isinstance(request, ScanRequest) and (is_forwarded or not nodes):
            nodes = [name for name in cluster.fallbacks(shard) if cluster.is_alive(name)]
            if cluster.node in nodes and (is_forwarded or nodes[0] == cluster.node):
                return False
        if is_forwarded:
            # A forwarded request is not forwarded again: the rings of the two nodes differ until both use one epoch.
            raise Unavailable(required, 0)
        self.check_load()
        nodes, deadline_s = (
            [name for name in nodes if name in cluster.alive],
            deadline_of(requester, request.timeout_ms),
        )
        if not nodes:
            requester.refuse(self._step, Unavailable(required, 0))
        elif isinstance(request, MutateRequest):
            ForwardedWrite(self._kernel, requester, nodes[0], required).start(request, self._operations, deadline_s)
        else:
            ForwardedRead(self._kernel, requester, request, nodes, required, self._selector.latencies).start(deadline_s)
        return True

    def write_quorum(
        self, requester: Requester, request: MutateRequest, key: PlacedKey, level: ConsistencyLevel
    ) -> WriteQuorum | None:
        """Return the replicas of a write that this node coordinates, None if it was forwarded.

        Raises:
            InvalidRequest, Unavailable, Overloaded: it can neither be made here nor forwarded.
        """
        cluster = self._cluster
        if self.forward_elsewhere(requester, request, key.identity, key.shard, level.is_linearizable):
            return None
        if self.forward(requester, request, key.shard, level, level.write_quorum(cluster.factor(key.shard))):
            return None
        quorum = cluster.write_quorum(key.shard, level)
        # A fallback coordinator looks at each write who is alive. Other spellings of a level would fill the memory.
        if cluster.serves(key.shard) and request.level == level.to_wire():
            cluster.write_quorums[key.shard, request.level] = quorum
        return quorum


def check_linearizable(level: ConsistencyLevel, key: PlacedKey) -> None:
    """Check that a key may be used at a level.

    Raises:
        InvalidRequest: `LINEARIZABLE` is for registers only.
    """
    if level.is_linearizable and key.type_tag != Register.type_tag:
        raise InvalidRequest(f"LINEARIZABLE requires a register, not a {key.type_tag}: use LOCAL_QUORUM")


def deadline_of(requester: Requester, timeout_ms: int) -> float:
    """Return when a request ends, monotonic."""
    return requester.started_s + min(timeout_ms, MAX_TIMEOUT_MS) / 1000
