"""`GivingWay`: a stale node refuses the polls of clients that do not read `Staleness`, so that they leave.

Such a client avoids the node for a second. If it then begins the same watch here again, it reaches no other replica, as
through a tunnel. It is served until the node's report changes, because some changes are better than none.
"""

from collections.abc import Sequence
from typing import Final

from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.watch.waiting_polls import Poll
from crdtkv.ring.partition_set import each_in

#: How long a node is stale before it refuses.
STALE_S: Final = 5.0
#: The time after a refusal in which a watch without another replica returns.
RETURNS_FROM_S: Final = 0.9
RETURNS_UNTIL_S: Final = 5.0


class GivingWay:
    """The refusals of one node."""

    def __init__(self, kernel: Kernel) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        #: By client: the first prefix, partitions and time of one refused poll; and when such a poll has returned.
        self._refused: dict[Peer, tuple[bytes, int, float]] = {}
        self._returned_s: dict[Peer, float] = {}

    def refuses(self, poll: Poll, placements: Sequence[int], is_new: bool) -> bool:
        """Decide whether to refuse a poll, which `is_new` if its cursor is not from this node."""
        now_s, since_s = self._step.now.monotonic_s, self._cluster.staleness_changed_s
        if poll.request.stays or not self._cluster.may_be_stale or now_s < since_s + STALE_S:
            return False
        if self._returned_s.get(poll.peer, since_s) > since_s or not self._has_current(placements, poll.mask):
            return False
        prefix, mask, refused_s = self._refused.get(poll.peer, (b"", 0, 0.0))
        if not mask or now_s > refused_s + RETURNS_UNTIL_S:
            self._refused[poll.peer] = poll.prefixes[0], poll.mask, now_s
        elif is_new and prefix == poll.prefixes[0] and mask & poll.mask and now_s >= refused_s + RETURNS_FROM_S:
            self._returned_s[poll.peer] = now_s
            return False
        return True

    def client_gone(self, client: int) -> None:
        """Forget a client."""
        self._refused.pop(client, None)
        self._returned_s.pop(client, None)

    def _has_current(self, placements: Sequence[int], mask: int) -> bool:
        """Return whether this node is stale for one of these partitions, and another replica is current."""
        cluster = self._cluster
        for shard in [first + partition for first in placements for partition in each_in(mask)]:
            if not cluster.answers_alone(shard) and cluster.current_instead(shard):  # the first is cached
                return True
        return False
