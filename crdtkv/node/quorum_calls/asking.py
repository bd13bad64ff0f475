"""`AskingCall`: a read that asks as many replicas as its level requires, and others if those are lost or slow.

`replica_selector` decides which replicas are asked first, `Hedging` when to ask one more. The time that each replica
took, or was waited for in vain, goes to `Latencies`.
"""

from abc import abstractmethod
from collections.abc import Collection, Iterable
from typing import ClassVar, Generic, TypeVar

from crdtkv.errors import Overloaded
from crdtkv.node.kernel.calls import Call
from crdtkv.node.kernel.effects import Wait
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.quorum_calls.replica_selector import Latencies, ReplicaSelector
from crdtkv.node.replica.disk_gate import DISK_RETRY_MS, DISK_TEXT
from crdtkv.quorum.read_call import ReadQuorum
from crdtkv.wire.outgoing import CONGESTED

#: Bounds of the time a read waits. It waits the longest while there are too few samples.
SHORTEST_S = 0.002
LONGEST_S = 0.05
#: The hedges that each read earns, and the most that are saved.
SHARE = 0.05
SAVED_MAX = 50.0


class Hedging:
    """Decides when a waiting read asks one more replica, and bounds the number of such reads.

    A read waits for the time within which the fastest replicas answer 99 of 100 reads. After that its replica is
    probably blocked, and another one answers sooner. The 99th percentile of the asked replica itself would be a bad
    guide when that replica turns slow, or is asked only to measure whether it still is.

    A second request does not help when the whole cluster is slow: it would add load. Every read earns a small part of a
    hedge. Unused hedges are saved for the moment when a replica hangs with many reads in flight to it. A read that may
    not hedge checks again after the same time.

    Source: Dean and Barroso, "The Tail at Scale" (2013), section "Within Request Short-Term Adaptations".
    """

    def __init__(self, latencies: Latencies) -> None:
        self._latencies = latencies
        self._saved = SAVED_MAX

    def earn(self) -> None:
        """Add the share of a read that could hedge."""
        self._saved = min(SAVED_MAX, self._saved + SHARE)

    def spend(self) -> bool:
        """Take one hedge; return False if none is saved."""
        if self._saved < 1:
            return False
        self._saved -= 1
        return True

    def wait_s(self, others: Iterable[str], needed: int) -> float:
        """Return how long a read that needs `needed` of these nodes waits before it asks one more."""
        usual = [self._latencies.p99_s(name) for name in others]
        known = sorted(seconds for seconds in usual if seconds is not None)
        if len(known) < max(1, needed):
            return LONGEST_S
        return min(max(known[max(1, needed) - 1], SHORTEST_S), LONGEST_S)


#: The latency of a request that was refused, or lost with its link, unless it took longer.
LOST_S = 0.05

Quorum = TypeVar("Quorum", bound=ReadQuorum)


class AskingCall(Call, Generic[Quorum]):
    """One read in flight: its replicas, and its timers."""

    counts_replicas: ClassVar[bool] = True

    _read: Quorum
    _replicas: Collection[str]

    def __init__(self, kernel: Kernel, selector: ReplicaSelector, hedging: Hedging) -> None:
        super().__init__(kernel)
        self._selector = selector
        self._hedging = hedging
        self._asked_at: dict[str, float] = {}
        #: The answers of replicas, for the description of a request.
        self.waits: list[Wait] = []

    def begin(self, replicas: Collection[str], read: Quorum, deadline_s: float) -> None:
        """Ask the first replicas; the call must be in the table."""
        self._replicas, self._read = replicas, read
        self.set_timer(deadline_s, "deadline")
        if read.has_spares:
            self._hedging.earn()
            self._waits_since = self._step.now.monotonic_s
            # Most reads have ended by then. Only for the others the time to wait is computed.
            self.set_timer(self._waits_since + SHORTEST_S, "hedge")
        for name in read.to_ask:
            self.ask(name)

    @property
    def is_asking(self) -> bool:
        """Whether the read needs an answer; not while it writes its result back."""
        return True

    @abstractmethod
    def ask(self, replica: str) -> None:
        """Send the request to a replica."""

    @abstractmethod
    def resume(self, spare: str | None) -> None:
        """Continue after the loss of a replica, with `spare` in its place if there is one."""

    @abstractmethod
    def too_late(self) -> None:
        """Handle that the deadline has passed."""

    def lost(self, replica: str) -> None:
        """Ask a spare replica instead of a lost one."""
        asked_at = self._asked_at.pop(replica, None)
        if asked_at is not None:
            self._selector.latencies.unanswered(replica, max(LOST_S, self._step.now.monotonic_s - asked_at))
        spare = self._read.fail(replica)
        if self.is_asking:
            self.resume(spare)

    def timer(self, purpose: str) -> None:
        """Fail at the deadline, or hedge."""
        if purpose == "deadline":
            self.too_late()
        elif self.is_asking and self._read.has_spares:
            self._hedge()

    def note_answer(self, replica: str) -> None:
        """Measure the time of an answer."""
        asked_at = self._asked_at.pop(replica, None)
        if asked_at is not None:
            now_s = self._step.now.monotonic_s
            seconds = now_s - asked_at
            self.waits.append(Wait("read", replica, asked_at, now_s))
            self._step.stats.replica_rpc("read", seconds)
            self._selector.latencies.answered(replica, seconds)

    def wait_no_more(self) -> None:
        """Measure the time of the replicas that have not answered, and that the read needs no more."""
        now_s = self._step.now.monotonic_s
        for replica, asked_at in self._asked_at.items():
            self._selector.latencies.unanswered(replica, now_s - asked_at)
            self.waits.append(Wait("read", replica, asked_at, now_s, is_answered=False))
        self._asked_at.clear()

    def _hedge(self) -> None:
        """Ask one more replica, if the read has waited long enough and a hedge is left; set the next timer."""
        step, now_s, me = self._step, self._step.now.monotonic_s, self._cluster.node
        others = [name for name in self._replicas if name != me]
        wait_s = self._hedging.wait_s(others, self._read.required - (me in self._replicas))
        if now_s >= self._waits_since + wait_s:
            self._waits_since = now_s
            if self._hedging.spend():
                step.stats.count("hedged_reads")
                self.ask(self._read.hedge())
            else:
                step.stats.count("hedges_withheld")
        if self._read.has_spares:
            self.set_timer(self._waits_since + wait_s, "hedge")


# The error of a read that fails because replicas are too busy: clients retry it, which they do not after a timeout.


def overload_of(code: str) -> Overloaded | None:
    """Return the error for a replica's refusal, None if that has another reason than load."""
    if code == CONGESTED:
        return Overloaded("a replica is congested: back off and retry")
    return Overloaded(DISK_TEXT, DISK_RETRY_MS) if code == Overloaded.code else None
