"""`Tenure`: for how long this node has counted in the quorums of each shard without a break.

Records of operations are not copied to a new replica. So its silence about an operation proves something only if it
has counted since before the operation began, in quorums of the same size. A restart begins a new tenure.
"""

from crdtkv.node.kernel.kernel import Kernel


class Tenure:
    """The tenures of one node."""

    def __init__(self, kernel: Kernel) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._epoch = -1
        self._was_quarantined = False
        #: By shard and replication factor, monotonic.
        self._since_s: dict[tuple[int, int], float] = {}

    def follow(self) -> None:
        """Begin and end tenures; called in every step."""
        cluster = self._cluster
        if self._epoch == cluster.epoch and self._was_quarantined == cluster.is_quarantined:
            return
        self._epoch, self._was_quarantined = cluster.epoch, cluster.is_quarantined
        served = [(shard, cluster.factor(shard)) for shard in cluster.own_shards() if cluster.serves(shard)]
        self._since_s = {one: self._since_s.get(one, self._step.now.monotonic_s) for one in served}

    def of_ms(self, shard: int) -> int:
        """Return the tenure for a shard that this node serves."""
        self.follow()
        now_s = self._step.now.monotonic_s
        return int(1000 * (now_s - self._since_s.setdefault((shard, self._cluster.factor(shard)), now_s)))
