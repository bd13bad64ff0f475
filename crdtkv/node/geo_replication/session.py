"""`Session` and `Turns`: what is left to compare with another data center, and with which node (`anti_entropy`)."""

from collections.abc import Sequence

from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.repair.exchange import Findings
from crdtkv.node.replica.comparison_marks import EXCHANGE, GIVE, ComparisonMarks

#: How long a node that did not answer is passed over in favor of others, unless it is heard from.
SKIP_S = 30.0


class Session:
    """One comparison of everything with the nodes of a data center; `left` are the shards to compare with each."""

    def __init__(
        self, marks: ComparisonMarks, datacenter: str, nodes: Sequence[str], shards: Sequence[int], epoch: int
    ) -> None:
        kind = marks.kind(datacenter)
        assert kind is not None
        self.kind = kind
        self.times_set = marks.times_set(datacenter)
        self.began_for = epoch, marks.fills_begun(datacenter)
        self.left = {node: set(shards) for node in nodes}
        #: By shard: the nodes there that may be replicas, and those that hold all that this node held.
        self._replicas = dict.fromkeys(shards, len(nodes))
        self._holders = dict.fromkeys(shards, 0)
        self._not_given = set(shards)
        #: The nodes that have still to say which shards they could fill this one with (`filling`).
        self.unasked = set(nodes) if kind == EXCHANGE else set[str]()
        self._is_answered = False

    @property
    def seeks_sources(self) -> bool:
        """Whether some nodes there were not asked yet, or none has answered."""
        return bool(self.unasked) or not self._is_answered

    @property
    def is_done(self) -> bool:
        """Whether the mark may be cleared."""
        return self.is_given and (self.kind == GIVE or not any(self.left.values()))

    @property
    def is_in_vain(self) -> bool:
        """Whether the nodes there do not hold all shards: they may not know yet that they should."""
        return not self.is_given and not any(self.left.values())

    @property
    def is_given(self) -> bool:
        """Whether every shard was compared with a majority of its replicas there."""
        return not self._not_given

    def note(self, findings: Findings) -> None:
        """Note the result of an exchange. A shard is given when a majority of its replicas there holds it."""
        self.unasked.discard(findings.peer)
        self._is_answered = self._is_answered or findings.is_answered
        left = self.left[findings.peer]
        for shard in left & findings.unheld:
            self._replicas[shard] -= 1
        for shard in left & findings.compared:
            self._holders[shard] += 1
        left -= findings.compared | findings.unheld
        self._not_given = {shard for shard in self._not_given if self._holders[shard] <= self._replicas[shard] // 2}


class Turns:
    """The order in which one node asks the nodes of another data center."""

    def __init__(self, cluster: ClusterView, nodes: Sequence[str]) -> None:
        self._nodes = nodes
        # The nodes of a data center begin with different nodes of the other one.
        siblings = sorted(cluster.ring.replicas_of(0))
        self._turn = siblings.index(cluster.node) if cluster.node in siblings else 0
        #: By node: when it was last asked, if it has been silent since.
        self._unanswered_s: dict[str, float] = {}

    def asked(self, node: str, now_s: float) -> None:
        """Record that a node owes an answer."""
        self._unanswered_s[node] = now_s

    def heard(self, node: str) -> None:
        """Record that a node is alive."""
        self._unanswered_s.pop(node, None)

    def next_node(self, session: Session | None, now_s: float) -> str:
        """Return the next node in turn, preferring those that answer; in a session one that is not done."""
        since_s = now_s - SKIP_S
        wanted = [node for node in self._nodes if session is None or session.left[node]] or [*self._nodes]
        wanted = [node for node in wanted if session is not None and node in session.unasked] or wanted
        candidates = [node for node in wanted if self._unanswered_s.get(node, since_s) <= since_s] or wanted
        while True:
            node = self._nodes[self._turn % len(self._nodes)]
            self._turn += 1
            if node in candidates:
                return node
