"""`GuardedWrites`: takes a guarded write to the one node that checks the guards of its key.

That is the first live replica, in the deciding data center if the write names it (`guards.Terms`). Its client has read
the key here, so the guard holds only if both data centers agree about what it has read. If it fails, they exchange
their entries before the client reads again.
"""

from functools import partial

from crdtkv.crdt.guards import Terms
from crdtkv.errors import GuardFailed, Overloaded, StaleReplica
from crdtkv.node.attempts.forwarding import ForwardedWrite
from crdtkv.node.attempts.operations import Operations
from crdtkv.node.conditional.deciders import remote_decider
from crdtkv.node.conditional.requests import Fetching
from crdtkv.node.conditional.round import voters_of
from crdtkv.node.geo_rpc.remote_forwarding import RemoteForwarding
from crdtkv.node.handoff.local_copy import LocalCopy
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import PlacedKey
from crdtkv.node.kernel.requester import Requester
from crdtkv.node.replica.entry_limits import only_removes
from crdtkv.node.requests.router import RequestRouter, deadline_of
from crdtkv.node.write.turns import Turns
from crdtkv.quorum.level import majority
from crdtkv.wire.client_messages import ErrorReply, MutateRequest
from crdtkv.wire.compat.attempts import FIRST_LABEL, Attempt
from crdtkv.wire.messages import Message


class GuardedWrites:
    """The guarded writes that arrive at one node."""

    def __init__(
        self,
        kernel: Kernel,
        router: RequestRouter,
        local: LocalCopy,
        operations: Operations,
        remote: RemoteForwarding,
        fetching: Fetching,
        turns: Turns,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._router = router
        self._local = local
        self._operations = operations
        self._remote = remote
        self._fetching = fetching
        self._turns = turns

    def forwards(self, requester: Requester, request: MutateRequest, key: PlacedKey, terms: Terms | None) -> bool:
        """Forward a write, or return False if it is placed like any other. An error means that it was not sent."""
        if terms is None or not terms.decider:
            # A retry stays where it arrives, because the first replica may be what has failed.
            return request.tried is None and self._to_first_replica(requester, request, key)
        decider = remote_decider(self._cluster, requester.peer, key)
        if terms.decider != (decider or self._cluster.datacenter):  # another one would not know its earlier attempts
            raise Overloaded("the conditional_datacenter of the bucket has changed: retry")
        if decider is None:
            return self._to_first_replica(requester, request, key)
        attempt = Attempt(request.operation_id)
        if attempt.number and attempt.ring_version < FIRST_LABEL:
            raise StaleReplica("a tentative write must name the ring of the deciding data center: retry")
        self._router.check_load()
        self._router.hold_entry(requester, key)
        self._fetching.check_storable(key, self._local, request.operation, request.arguments)
        answered = partial(self._answered, requester, request, key, terms)
        deadline_s = deadline_of(requester, request.timeout_ms)
        self._remote.forward_to(decider, requester, request, key.shard, deadline_s, answered)
        return True

    def _to_first_replica(self, requester: Requester, request: MutateRequest, key: PlacedKey) -> bool:
        """Pass on a write from another data center, which has sent it to any node."""
        cluster = self._cluster
        if requester.peer not in cluster.peer_of or not cluster.takes_requests(key.shard):
            return False
        voters = voters_of(cluster, cluster.replica_set(key.shard))
        if not only_removes(request.operation, request.arguments):  # clients here also go on to the next replica
            voters = [name for name in voters if not cluster.is_full(name)]
        if not voters or voters[0] == cluster.node:
            return False
        self._router.check_load()
        call = ForwardedWrite(self._kernel, requester, voters[0], majority(cluster.factor(key.shard)))
        call.start(request, self._operations, deadline_of(requester, request.timeout_ms))
        return True

    def _answered(
        self,
        requester: Requester,
        request: MutateRequest,
        key: PlacedKey,
        terms: Terms,
        node: str,
        sent_s: float,
        answer: Message,
    ) -> None:
        deadline_s = deadline_of(requester, request.timeout_ms)
        has_lost = isinstance(answer, ErrorReply) and answer.code == GuardFailed.code
        self._turns.tried(key.storage_key, terms, has_lost)  # the writes of this data center fail the guard too
        if has_lost:
            self._fetching.send_own(terms.decider, key.identity, self._local, deadline_s)
        self._fetching.answered(terms.decider, requester, request, deadline_s, node, sent_s, answer)
