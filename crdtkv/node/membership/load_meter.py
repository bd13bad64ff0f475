"""`LoadMeter`: measures the load of this node, for the figures it gossips."""

from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.membership.gossip import Load

#: The weight of the commits since the last `read` in the moving average of their time.
_WEIGHT = 0.25
#: What remains of that average at a `read` without commits; otherwise one slow fsync would mark an idle node for good.
_IDLE_DECAY = 0.95
#: Above this many requests a second, background work yields to clients (`kernel.pace`).
NOTICED_PER_S = 10


class LoadMeter:
    """Requests per second since the last `read`, calls in flight, the latest commit times, and how full the disk is.

    `commit_s` is the moving average of the time of a commit, which is mostly its fsync.
    """

    def __init__(self, kernel: Kernel) -> None:
        self._step = kernel.step
        self._calls = kernel.calls
        #: The number of requests of other nodes that were carried out so far.
        self.served = 0
        #: The messages since the last `read` with which other nodes have read or written for their clients.
        self.for_other_clients = 0
        self._read_at = kernel.step.now.monotonic_s
        self._requests_before = self._served_before = 0
        self._commits_before = (0, 0.0)
        self.commit_s = 0.0
        self.disk_used_percent = 0

    def read(self) -> Load:
        """Return the load of this node since the last call, and note whether it `has_clients`."""
        stats, now_s = self._step.stats, self._step.now.monotonic_s
        requests = sum(histogram.count for histogram in stats.requests.values())
        seconds = max(now_s - self._read_at, 1e-3)
        of_clients = requests - self._requests_before
        rate = round((of_clients + self.served - self._served_before) / seconds)
        self._step.pace.has_clients = of_clients + self.for_other_clients > NOTICED_PER_S * seconds
        self.for_other_clients = 0
        self._read_at, self._requests_before, self._served_before = now_s, requests, self.served
        commits, (count_before, sum_before_s) = stats.commits, self._commits_before
        count = commits.count
        if count > count_before:
            lately_s = (commits.sum_s - sum_before_s) / (count - count_before)
            self.commit_s += (_WEIGHT if self.commit_s else 1.0) * (lately_s - self.commit_s)
            self._commits_before = count, commits.sum_s
        else:
            self.commit_s *= _IDLE_DECAY
        return Load(max(0, rate), len(self._calls), round(self.commit_s * 1e6), self.disk_used_percent)
