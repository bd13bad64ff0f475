"""`ReplicaProbe`: tells replicas that are down from those that only this client cannot reach."""

import math
from collections.abc import Sequence
from typing import Any, Final

from crdtkv.client.core.node_link import GRACE_S, NodeLink
from crdtkv.errors import CrdtkvError
from crdtkv.wire.client_messages import ScanRequest

EVERY_S: Final = 1.0
TIMEOUT_MS: Final = 2000


class ReplicaProbe:
    """Reads a row through another node, again and again. All reads have succeeded `since_s`."""

    def __init__(self) -> None:
        self.since_s = math.inf
        self._asked_s = -math.inf
        self._is_asking = False

    def ask(self, link: NodeLink, partition: int, prefixes: Sequence[bytes], now: float) -> None:
        """Read from a partition, if that is due."""
        if link.is_open and not self._is_asking and now >= self._asked_s + EVERY_S:
            self._is_asking, self._asked_s = True, now
            request = ScanRequest(link.next_id(), partition, [*prefixes], b"", 1, "ONE", TIMEOUT_MS)
            link.ask(request, self, TIMEOUT_MS / 1000 + GRACE_S)

    def answered(self, reply: Any) -> None:
        """Note that a replica is up."""
        self._is_asking, self.since_s = False, min(self.since_s, self._asked_s)

    def failed(self, error: CrdtkvError) -> None:
        """Note that all may be down."""
        self._is_asking, self.since_s = False, math.inf
