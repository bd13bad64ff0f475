"""`Fetching`: brings a conditional write that another data center has decided to this one, before it is acknowledged.

The client's next plain request is served here. Without the write, a read would miss it, and a delete or an expiry would
not act on it. The decider's answer shows the entry as readers see it, which must not be merged, so the entry is read
from there and stored at a majority here. If that fails, the client retries, and its write is recognized.
"""

from collections.abc import Callable
from functools import partial

from crdtkv.errors import CrdtkvError, StorageError, WriteTimeout
from crdtkv.node.conditional.round import lack_of_majority, voters_of
from crdtkv.node.geo_rpc.applying import Applier
from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.geo_rpc.remote_calls import RemoteRead
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.kernel.requester import Requester
from crdtkv.wire.conditional_messages import ConditionalReply, ConditionalRequest
from crdtkv.wire.messages import Message


class Fetching:
    """The answers to the conditional writes that one node has forwarded to other data centers."""

    def __init__(self, kernel: Kernel, keys: KeyCheck, bus: BusLink, applier: Applier) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._keys = keys
        self._bus = bus
        self._applier = applier

    def check_majority(self, key: PlacedKey) -> None:
        """Check that a put of a key could be acknowledged here, before it is forwarded.

        Otherwise each attempt would be applied and yet time out, and a lock would be taken for nobody.

        Raises:
            Unavailable: this data center serves the key, and too few of its replicas are alive.
        """
        if self._cluster.takes_requests(key.shard):
            homes = self._cluster.homes(key.shard)
            if (error := lack_of_majority(homes, voters_of(self._cluster, homes))) is not None:
                raise error

    def answered(
        self,
        decider: str,
        requester: Requester,
        request: ConditionalRequest,
        deadline_s: float,
        node: str,
        sent_s: float,
        answer: Message,
    ) -> None:
        """Pass on an answer: at once, unless the write was applied and this data center serves its bucket."""
        key, generations = self._served(request.identity), self._cluster.generations
        if key is None or not isinstance(answer, ConditionalReply) or not answer.revision:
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
            self._applier.apply(self._cluster.homes(key.shard), arrived, stored, failed, None, deadline_s)
        except CrdtkvError as error:
            failed(error)

    def _served(self, identity: bytes) -> PlacedKey | None:
        """Return a key as it is placed now, None if this data center takes no requests for it."""
        key = self._keys.from_peer(identity)
        return key if self._cluster.takes_requests(key.shard) else None
