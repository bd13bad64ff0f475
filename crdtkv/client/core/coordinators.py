"""`Coordinators`: the few nodes to which a client sends its requests.

Any home replica may coordinate a request. If what one client sends at once goes to few nodes, it makes fewer and larger
messages, and so does what these send to the others: all of them need less CPU. So each client has its own order of all
nodes, and prefers the first home replica in that order. The orders of many clients together spread the load evenly. A
client with many requests in flight uses more nodes, because one could not keep up.

Keys of some types, and buckets with fewer replicas than others, stay with their first home replica in the order of the
ring, which is the same for all clients (`Routing`).

Source of the order: Thaler and Ravishankar, "Using Name-Based Mappings to Increase Hit Rates" (1998).
"""

from crdtkv.client.core.node_link import NodeLink
from crdtkv.hashing import token_hash

#: So many requests in flight may go to one node, before a client uses one more.
IN_FLIGHT_A_NODE = 128
#: The greatest number of requests in flight counts for one to two periods.
PERIOD_S = 10.0


class Coordinators:
    """The order of one client, which follows from `seed`, and the number of nodes that it uses now."""

    def __init__(self, seed: bytes) -> None:
        self._seed = seed
        #: How many home replicas of a partition may be its first choice.
        self.number = 1
        self._most_before = self._most_lately = 0
        self._period_ends_at = 0.0

    def order(self, partition: int, homes: list[NodeLink], number: int) -> list[NodeLink]:
        """Return the home replicas of a partition in the order in which this client prefers them.

        The first one is one of the first `number` that are not slow, so that partitions are spread over these.
        """
        if not homes:
            return homes
        ordered = sorted(homes, key=lambda link: token_hash(self._seed + link.node.encode()))
        fast = [link for link in ordered if not link.is_slow] or ordered
        first = fast[partition % min(number, len(fast))]
        return [first, *[link for link in ordered if link is not first]]

    def counted(self, in_flight: int, now_s: float) -> bool:
        """Note the number of requests in flight; return whether this changes the first choices."""
        if now_s >= self._period_ends_at:
            self._period_ends_at = now_s + PERIOD_S
            self._most_before, self._most_lately = self._most_lately, 0
        self._most_lately = max(self._most_lately, in_flight)
        before, most = self.number, max(self._most_before, self._most_lately)
        self.number = max(1, -(-most // IN_FLIGHT_A_NODE))
        return self.number != before
