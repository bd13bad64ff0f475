"""`RemoteLiveness`: which nodes of other data centers are answering.

Gossip does not cross data centers, so liveness is measured on demand. While requests go to a data center, its nodes
are probed unless they have just answered. A node is suspected when another node of the same data center has answered
much more recently. Comparing nodes with each other needs no estimate of the round trip, and an idle or severed link
casts no suspicion on anyone. Suspicion only orders the candidates: a suspected node is tried last, not never.
"""

from typing import Final

PROBE_EVERY_S: Final = 0.2
SUSPECT_AFTER_S: Final = 0.4
_NEVER: Final = float("-inf")


class RemoteLiveness:
    """What one node has heard from remote nodes. Times are monotonic seconds."""

    def __init__(self) -> None:
        #: The data centers to probe at the end of this step.
        self.watched: set[str] = set()
        self._heard_s: dict[str, float] = {}
        self._probed_s: dict[str, float] = {}
        #: By data center: the last answer from any of its nodes.
        self._latest_s: dict[str, float] = {}

    def heard(self, datacenter: str, node: str, now_s: float) -> None:
        """Record that a node has served a request or answered a probe."""
        self._heard_s[node] = self._latest_s[datacenter] = now_s

    def heard_s(self, node: str) -> float:
        """Return when a node last served a request or answered a probe."""
        return self._heard_s.get(node, _NEVER)

    def is_suspected(self, datacenter: str, node: str) -> bool:
        """Return whether a node has stayed silent while others in its data center answered."""
        return self._heard_s.get(node, _NEVER) < self._latest_s.get(datacenter, _NEVER) - SUSPECT_AFTER_S

    def take_probe(self, node: str, now_s: float) -> bool:
        """Return whether a probe is due, and if so count it as sent."""
        if now_s - max(self._heard_s.get(node, _NEVER), self._probed_s.get(node, _NEVER)) < PROBE_EVERY_S:
            return False
        self._probed_s[node] = now_s
        return True
