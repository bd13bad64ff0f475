"""`LeafQueue`: the requests of other nodes for leaves and pages that wait for a later step.

One answer scans at most a page, but another node sends hundreds of requests in a frame. So a step answers them only
for one slice (`kernel.pace`), and on a slow disk only until it has scanned a page.

A request is dropped if the queue is full, or if the topology or the standing of this node changes while it waits. Its
exchange then times out and counts no shard as compared.
"""

from collections import deque
from collections.abc import Callable
from typing import Final

from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.pace import Job

WAITING_MAX: Final = 16_384


class LeafQueue:
    """The waiting answers, oldest first. `takes_long` says whether so many rows are enough for one step."""

    def __init__(self, cluster: ClusterView, takes_long: Callable[[int], bool], job: Job) -> None:
        self.job = job
        self._cluster = cluster
        self._takes_long = takes_long
        self._waiting: deque[tuple[tuple[int, bool, bool] | None, Callable[[], None]]] = deque()
        #: The rows that comparisons have scanned in this step.
        self.scanned = 0

    @property
    def has_waiters(self) -> bool:
        """Whether another step is needed."""
        return bool(self._waiting)

    def add(self, answer: Callable[[], None], checks_itself: bool = False) -> None:
        """Answer a request now, or in its turn; one that `checks_itself` even if the standing has changed."""
        if not self._waiting and self._has_time():
            answer()
        elif len(self._waiting) < WAITING_MAX:
            self._waiting.append((None if checks_itself else self._standing(), answer))

    def end_step(self) -> None:
        """Answer the waiting requests for which this step has time.

        Raises:
            CrdtkvError: one of them is malformed.
        """
        while self._waiting and self._has_time():
            standing, answer = self._waiting.popleft()
            if standing is None or standing == self._standing():
                answer()
        self.scanned = 0

    def _has_time(self) -> bool:
        return (not self.scanned or not self._takes_long(self.scanned)) and self.job.may_answer()

    def _standing(self) -> tuple[int, bool, bool]:
        return self._cluster.epoch, self._cluster.counts, self._cluster.is_quarantined
