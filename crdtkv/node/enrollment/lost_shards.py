"""`LostShards`: keeps a learner out of quorums while one of its shards has no intact replica.

If every replica of a shard has lost data, the learners agree with each other and would report acknowledged keys as
absent. So they stay learners, and requests fail, until a node of another data center shows that it holds the shard, or
an operator accepts the loss. A remote node shows that by answering a `RootsRequest`, which only members do.
Its bucket catalog comes first, because that says which shards there are.
"""

from collections.abc import Callable
from typing import Final

from crdtkv.hashing import DIGEST_BYTES
from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.held_shards import without_intact_replica
from crdtkv.wire.node_messages import RootsReply, RootsRequest

ASK_EVERY_S: Final = 1.0


class LostShards:
    """The shards of one node that no intact replica is known to hold; `request_id` must differ at every start.

    `has_catalog_of` is `CatalogExchange.catch_up_with`.
    """

    def __init__(self, kernel: Kernel, bus: BusLink, has_catalog_of: Callable[[str], bool], request_id: int) -> None:
        self._has_catalog_of = has_catalog_of
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._bus = bus
        self._request_id = request_id
        self._epoch = 0
        #: The shards without an intact replica in this data center, and those of them that are still unaccounted for.
        self._lost_here: list[int] = []
        self._lost: list[int] = []
        self._ask_at = 0.0
        self._is_reported = False

    @property
    def shards(self) -> list[int]:
        """The shards that prevent this node's promotion."""
        cluster = self._cluster
        if self._epoch != cluster.epoch:
            self._epoch = cluster.epoch
            lost = without_intact_replica(cluster) if cluster.node in cluster.ring.learners else []
            if lost != self._lost_here:
                resolved = set(self._lost_here).difference(self._lost)
                self._lost_here, self._lost = lost, [shard for shard in lost if shard not in resolved]
                self._request_id += 1
                self._is_reported = False
        return self._lost

    def accept(self) -> None:
        """Let this node serve the shards with whatever their replicas still hold."""
        if shards := self.shards:
            self._step.effects.notes.append(f"an operator accepted the loss of data in {len(shards)} shards")
            self._step.report("loss_accepted", shards=len(shards))
            self._lost = []

    def search(self) -> None:
        """Report the loss once, and ask the other data centers for the shards at intervals."""
        now_s, shards = self._step.now.monotonic_s, self.shards
        if now_s < self._ask_at:
            return
        self._ask_at = now_s + ASK_EVERY_S
        if not self._is_reported:
            self._is_reported = True
            self._step.report("shards_lost", shards=len(shards))
            self._step.effects.notes.append(
                f"{len(shards)} shards have no intact replica in this data center: requests fail until another data "
                "center supplies them, or until you run `crdtkv accept-loss`"
            )
        request = RootsRequest(self._request_id, [*shards], bytes(DIGEST_BYTES * len(shards)))
        for datacenter in sorted({name for shard in shards for name in self._cluster.holders(shard)}):
            if self._has_catalog_of(datacenter):
                for node in self._bus.nodes_of(datacenter):
                    self._bus.send(node, request)

    def answered(self, reply: RootsReply) -> bool:
        """Note the shards that a remote member holds; return False if the reply is for another request."""
        shards = self.shards
        if reply.id != self._request_id:
            return False
        if not reply.is_being_filled:
            unheld = {shard for shard in reply.unheld if type(shard) is int}
            self._lost = [shard for shard in shards if shard in unheld]
        return True
