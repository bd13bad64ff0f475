"""`ConditionalRequests`: checks a client's conditional write, and takes it to its proposer.

That is the first live replica of the key, in the data center that decides the bucket. Any replica could propose, so
the preference only avoids duels. A retry is proposed where it arrives, because the preferred node may be what failed.
"""

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Final

from crdtkv.crdt.cutoffs import SET_EXPIRY
from crdtkv.errors import (
    CrdtkvError,
    GuardFailed,
    InsufficientStorage,
    InvalidRequest,
    StorageError,
    Unavailable,
    WriteTimeout,
)
from crdtkv.features import version_with
from crdtkv.node.attempts.forwarding import ForwardCall, begin_by_at
from crdtkv.node.attempts.operations import ID_BYTES
from crdtkv.node.conditional.deciders import pause_of, remote_decider
from crdtkv.node.conditional.key_queue import QueuedRequest
from crdtkv.node.conditional.proposer import Proposer
from crdtkv.node.conditional.round import lack_of_majority, voters_of
from crdtkv.node.geo_rpc.applying import Applier
from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.geo_rpc.remote_calls import RemoteRead, RemoteWrite
from crdtkv.node.geo_rpc.remote_forwarding import RemoteForwarding
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.kernel.requester import Requester, requester_of
from crdtkv.node.requests.router import UNKNOWN, RequestRouter, deadline_of
from crdtkv.node.write.mutation_flow import MAX_TTL_MS
from crdtkv.quorum.level import LINEARIZABLE, majority
from crdtkv.wire.client_messages import ErrorReply, MutateRequest
from crdtkv.wire.conditional_messages import (
    DELETE,
    GET,
    PUT,
    WITHDRAW,
    ConditionalReply,
    ConditionalRequest,
    withdrawal_of,
)
from crdtkv.wire.messages import Message


class Fetching:
    """Brings a conditional write that another data center has decided to this one, before it is acknowledged.

    The client's next plain request is served here. Without the write, a read would miss it, and a delete or an expiry
    would not act on it. The decider's answer shows the entry as readers see it, which must not be merged, so the entry
    is read from there and stored at a majority here. If that fails, the client retries, and its write is recognized.
    """

    def __init__(self, kernel: Kernel, keys: KeyCheck, bus: BusLink, applier: Applier) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._keys = keys
        self._bus = bus
        self._applier = applier

    def check_storable(self, key: PlacedKey, local: LocalCopy, operation: str, arguments: list[object]) -> None:
        """Check that a put of a key could be acknowledged here, before it is forwarded.

        Otherwise each attempt would be applied and yet time out, and a lock would be taken for nobody.

        Raises:
            Unavailable: this data center serves the key, and too few of its replicas are alive.
            InsufficientStorage: it does, and this node's disk is full. The client then tries another one.
        """
        if self._cluster.takes_requests(key.shard):
            local.check_disk_space(operation, arguments)
            homes = self._cluster.homes(key.shard)
            if (error := lack_of_majority(homes, voters_of(self._cluster, homes))) is not None:
                raise error

    def send_own(self, decider: str, identity: bytes, local: LocalCopy, deadline_s: float) -> None:
        """Send this node's entry of a key to the deciding data center, ahead of the stream."""
        key = self._served(identity)
        if key is not None and (entry := local.read(key)[0]) is not None:
            RemoteWrite(self._kernel, self._bus, key, entry, False, lambda *_: None).begin([decider], 1, deadline_s)

    def answered(
        self,
        decider: str,
        requester: Requester,
        request: ConditionalRequest | MutateRequest,
        deadline_s: float,
        node: str,
        sent_s: float,
        answer: Message,
    ) -> None:
        """Pass on an answer: after the entry, if it is served here and the write was applied or its guard failed."""
        key, generations = self._served(request.identity), self._cluster.generations
        is_refused = isinstance(answer, ErrorReply) and answer.code != GuardFailed.code
        if key is None or is_refused or (isinstance(answer, ConditionalReply) and not answer.revision):
            requester.pass_on(self._step, node, sent_s, answer)
            return

        def failed(error: CrdtkvError | None) -> None:
            unknown = WriteTimeout(1, 2, [self._cluster.datacenter])
            requester.refuse(self._step, error if isinstance(error, StorageError) else unknown)

        def read(answered: list[str], _: list[str]) -> None:
            if answered and generations == self._cluster.generations:
                stored = partial(requester.pass_on, self._step, node, sent_s, answer, False)
                self._store(request.identity, call.entries, deadline_s, stored, failed)
            else:
                failed(None)

        call = RemoteRead(self._kernel, self._bus, key, False, read)
        call.begin([decider], 1, deadline_s)

    def _store(
        self,
        identity: bytes,
        entries: list[bytes],
        deadline_s: float,
        stored: Callable[[], None],
        failed: Callable[[CrdtkvError], None],
    ) -> None:
        key = self._served(identity)
        if key is None or not entries:
            stored()
            return
        try:
            arrived = [self._applier.checked(key, entry) for entry in entries]
            self._applier.apply(self._cluster.homes(key.shard), arrived, stored, failed, deadline_s=deadline_s)
        except CrdtkvError as error:
            failed(error)

    def _served(self, identity: bytes) -> PlacedKey | None:
        """Return a key as it is placed now, None if this data center takes no requests for it."""
        key = self._keys.from_peer(identity)
        return key if self._cluster.takes_requests(key.shard) else None


#: A forwarded request is given up when its proposer has answered none for this long.
SILENT_S: Final = 1.25
#: It also gets the time of this many of this node's fsyncs, two for each phase: all disks may be slow.
SILENT_SYNCS: Final = 6
SLOW_SYNC_S: Final = 0.1
_CANNOT_PROPOSE: Final = (Unavailable.code, InsufficientStorage.code)
_KINDS: Final = {GET: "get", PUT: "put_if", SET_EXPIRY: "put_if", DELETE: "delete_if", WITHDRAW: "withdraw"}
#: Of a client that disconnects, at most so many requests are withdrawn: the last ones. So many withdrawals may also
#: exceed the limit of calls in flight.
OPEN_MAX: Final = 4096


class ConditionalRequests:
    """The conditional writes that arrive at one node."""

    def __init__(
        self,
        kernel: Kernel,
        router: RequestRouter,
        local: LocalCopy,
        remote: RemoteForwarding,
        proposer: Proposer,
        fetching: Fetching,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._router = router
        self._local = local
        self._remote = remote
        self._proposer = proposer
        self._fetching = fetching
        #: By node: when it last answered a forwarded request, monotonic.
        self._heard_s: dict[str, float] = {}
        #: By client: its requests from the oldest one that may be unanswered, and their withdrawals.
        self._open: dict[Peer, deque[tuple[Requester, ConditionalRequest]]] = {}

    def begin(self, peer: Peer, request: ConditionalRequest) -> None:
        """Propose, forward or refuse a request."""
        kind = _KINDS.get(request.operation, UNKNOWN)
        requester = requester_of(self._step, peer, request.id, kind, LINEARIZABLE.name, request.identity)
        if self._step.arrived_bytes:
            requester.hold(self._step, self._step.arrived_bytes)
        try:
            key = self._router.keys.from_client(request.identity)
            self._cluster.check_generation(key.identity, request.generation)
            self._check(key, request)
            if request.operation == WITHDRAW:
                self._router.check_load(spare=OPEN_MAX)
            else:
                self._router.check_load()
                self._router.hold_entry(requester, key)
            self._place(requester, request, key)
        except CrdtkvError as error:
            requester.refuse(self._step, error)
            return
        if not isinstance(peer, str) and request.operation != WITHDRAW:
            requests = self._open.setdefault(peer, deque(maxlen=OPEN_MAX))
            while requests and requests[0][0].held is None:
                requests.popleft()
            requests.append((requester, withdrawal_of(request, request.id)))

    def client_gone(self, client: Peer) -> None:
        """Withdraw the unanswered requests of a client that has disconnected."""
        requests = self._open.pop(client, None)
        if requests is not None and self._cluster.features.withdrawals:
            self._step.arrived_s, self._step.arrived_bytes = self._step.now.monotonic_s, 0
            for requester, withdrawal in requests:
                if requester.held is not None:
                    self.begin(client, withdrawal)

    def _check(self, key: PlacedKey, request: ConditionalRequest) -> None:
        if not self._cluster.features.conditional_writes:
            needed, version = version_with("conditional_writes"), self._cluster.ring.topology.cluster_version
            raise InvalidRequest(
                f"conditional writes need cluster version {needed}, but the cluster is at version {version}: "
                "upgrade all nodes, then run `crdtkv upgrade`"
            )
        if key.type_tag not in ("register", "lww"):
            raise InvalidRequest(f"a conditional write requires a register or an lww, not a {key.type_tag}")
        if request.operation not in _KINDS or (request.operation == PUT) != (request.value is not None):
            raise InvalidRequest("a conditional operation must be put with a value, or delete, set_expiry or get")
        if request.operation == SET_EXPIRY and not request.expected:
            raise InvalidRequest(f"a conditional {SET_EXPIRY} must expect a value")
        if len(request.operation_id) != ID_BYTES or not 0 < request.attempt < 1 << 32:
            raise InvalidRequest(f"a conditional write needs an operation id of {ID_BYTES} bytes and an attempt from 1")
        if len(request.turn) > ID_BYTES or (request.turn_ms and not request.turn):
            raise InvalidRequest(f"a turn must be named by 1 to {ID_BYTES} bytes")
        if (request.ttl_ms or 0) > MAX_TTL_MS:
            raise InvalidRequest(f"a time to live must be at most {MAX_TTL_MS // 1000} seconds")
        self._local.check_arguments(request.operation, [request.value])

    def _place(self, requester: Requester, request: ConditionalRequest, key: PlacedKey) -> None:
        cluster, peer = self._cluster, requester.peer
        name = key.identity.partition(b"\0")[0].decode()
        bucket = cluster.buckets[name]
        deadline_s = deadline_of(requester, request.timeout_ms)
        if (decider := remote_decider(cluster, peer, key)) is not None:
            if request.operation in (PUT, SET_EXPIRY):  # a delete may free a lock, and is worth an unknown outcome
                self._fetching.check_storable(key, self._local, request.operation, [])
            answered = partial(self._fetching.answered, decider, requester, request, deadline_s)
            self._remote.forward_to(decider, requester, request, key.shard, deadline_s, answered)
            return
        if self._router.forward_elsewhere(requester, request, key.identity, key.shard, is_linearizable=True):
            return
        voters = voters_of(cluster, cluster.replica_set(key.shard))
        if isinstance(peer, str) and peer not in cluster.peer_of:
            voters = [name for name in voters if name == cluster.node]  # it is not forwarded again
        elif request.attempt > 1 and voters and not self._is_disk_slow:
            first = voters.index(cluster.node) if cluster.node in voters else (request.attempt - 1) % len(voters)
            voters = voters[first:] + voters[:first]
        ttl_ms = int(bucket.ttl_s * 1000) if request.ttl_ms is None else request.ttl_ms
        self._hand_to(voters, key, QueuedRequest(requester, request, ttl_ms, deadline_s))

    @property
    def _is_disk_slow(self) -> bool:
        """Whether this node would be no faster than a silent proposer; its ballot would only end that one's rounds."""
        return self._step.times.longest_sync_s(self._step.now.monotonic_s - SILENT_S) >= SLOW_SYNC_S

    def _hand_to(self, proposers: list[str], key: PlacedKey, queued: QueuedRequest) -> None:
        """Give a request to the first of these nodes, and to the next if that one cannot propose."""
        required = majority(self._cluster.factor(key.shard))
        if not proposers:
            queued.requester.refuse(self._step, self._cluster.standing.refusal(required))
        elif proposers[0] == self._cluster.node and queued.request.operation == WITHDRAW:
            self._proposer.withdraw(key, queued.request)
            queued.requester.reply(self._step, ConditionalReply(queued.request.id, 0, None), is_durable=True)
        elif proposers[0] == self._cluster.node:
            self._proposer.add(key, queued)
        else:
            otherwise = partial(self._hand_on, proposers[1:], key, queued) if len(proposers) > 1 else None
            call = _Forward(self._kernel, queued.requester, proposers[0], required, self._heard_s, otherwise)
            call.start(queued.request, queued.deadline_s)

    def _hand_on(self, proposers: list[str], key: PlacedKey, queued: QueuedRequest) -> None:
        """Go on after a refusal. The bucket may have been dropped, moved or paused meanwhile."""
        try:
            key = self._router.keys.from_client(key.identity)
            if (pause := pause_of(self._cluster, key.identity)) is not None:
                raise pause
        except CrdtkvError as error:
            queued.requester.refuse(self._step, error)
        else:
            self._hand_to(proposers, key, queued)


class _Forward(ForwardCall):
    """A request at its proposer. If that node cannot propose it, `otherwise` goes on.

    One without an answer is never sent again: the client retries it as a new attempt.
    """

    def __init__(
        self,
        kernel: Kernel,
        requester: Requester,
        target: str,
        required: int,
        heard_s: dict[str, float],
        otherwise: Callable[[], None] | None,
    ) -> None:
        super().__init__(kernel, requester, target, required)
        self._heard_s = heard_s
        self._otherwise = otherwise

    def start(self, request: ConditionalRequest, deadline_s: float) -> None:
        """Send the request."""
        self.enter(deadline_s)
        self.set_timer(self._sent_s + SILENT_S * request.attempt, "silence")
        begin_by_ms = begin_by_at(request.begin_by_ms, self._cluster.clocks_ahead_s.get(self._target, 0.0))
        self._step.effects.send(self._target, request._replace(id=self.number, begin_by_ms=begin_by_ms))

    def pass_on(self, answer: Message) -> None:
        """Answer the requester, unless another node may do better."""
        self._heard_s[self._target] = self._step.now.monotonic_s
        if self._otherwise is not None and isinstance(answer, ErrorReply) and answer.code in _CANNOT_PROPOSE:
            self._otherwise()
        else:
            super().pass_on(answer)

    def timer(self, purpose: str) -> None:
        """Fail at the deadline, or if the proposer is silent."""
        silent_s = SILENT_S + SILENT_SYNCS * self._step.times.longest_sync_s(self._sent_s)
        silent_at_s = max(self._sent_s, self._heard_s.get(self._target, 0.0)) + silent_s
        if purpose == "silence" and silent_at_s > self._step.now.monotonic_s:
            self.set_timer(silent_at_s, purpose)
        else:
            super().timer(purpose)
