"""`Tenure`: for how long this node has counted in the quorums of each shard without a break.

Records of operations and fences are not copied to a new replica. So its silence about an operation proves something
only if it has counted since before the operation began, in quorums of the same size. A restart begins a new tenure.

So does the end of the joint phase in which the node gained the shard: until the old replicas have all heard of that
phase, they decide without it. During the phase its tenure does no harm, because their majority must be silent as well.

So does each step of a bucket's move: this data center holds the shard while another one still decides.
"""

from crdtkv.node.kernel.kernel import Kernel
from crdtkv.ring.shards import Layout

#: What stays the same during a tenure: shard, replication factor, whether this node is joining, the bucket's layout.
Seat = tuple[int, int, bool, Layout | None]


class Tenure:
    """The tenures of one node."""

    def __init__(self, kernel: Kernel) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._epoch = -1
        self._was_quarantined = False
        #: By seat, monotonic.
        self._since_s: dict[Seat, float] = {}

    def follow(self) -> None:
        """Begin and end tenures; called in every step."""
        cluster = self._cluster
        if self._epoch == cluster.epoch and self._was_quarantined == cluster.is_quarantined:
            return
        self._epoch, self._was_quarantined = cluster.epoch, cluster.is_quarantined
        seats = [self._seat(shard) for shard in cluster.own_shards() if cluster.serves(shard)]
        self._since_s = {seat: self._since_s.get(seat, self._step.now.monotonic_s) for seat in seats}

    def of_ms(self, shard: int) -> int:
        """Return the tenure for a shard that this node serves."""
        self.follow()
        now_s = self._step.now.monotonic_s
        return int(1000 * (now_s - self._since_s.setdefault(self._seat(shard), now_s)))

    def _seat(self, shard: int) -> Seat:
        before = self._cluster.replica_set(shard).before
        return shard, len(before), self._cluster.node not in before, self._cluster.shards.layout_of(shard)
