"""`Pace`: gives background jobs their turns on the thread of a node.

A job works in *slices*. Beside clients, a slice takes about `SLICE_S`, and a pause follows that leaves the rest of the
thread to requests. All jobs wait for the same pause, in the order in which they asked, so more jobs take no more time.
Without clients, slices are long and there is no pause.

A core has no clock to time a slice with. It estimates the cost from rows and bytes, and learns in the next step how
long the whole step took. If that was longer, because the host is slow or busy, so is the pause.

A fixed share would cap the rate of a job. So the slices and the share of one that falls behind grow by its `hurry`.

Some work cannot wait for a turn, such as a page that another data center sends. It lengthens the pause too, but within
two limits, or a steady flow of it would stop all jobs.
"""

from typing import Final

from crdtkv.node.kernel.events import Now

SLICE_S: Final = 0.002
IDLE_SLICE_S: Final = 0.02
#: The least time from one turn of a job to its next, so that one which gets nowhere does not spin.
TURN_S: Final = 0.004
#: The share of the thread beside clients; and that of work which restores copies of data.
SHARE: Final = 0.2
REPAIR_SHARE: Final = 0.5
#: The cost of reading, hashing or storing a byte.
BYTE_S: Final = 5e-9
#: A long step makes the pause at most this many times as long.
SLOWDOWN_MAX: Final = 3.0
#: No pause ends later than this after the last work.
PAUSE_MAX_S: Final = 0.25
#: If no job has had a turn for this long, the first in line gets one in spite of the pause.
WAIT_MAX_S: Final = 0.1
#: The least rate at which a backlog is spread.
ROWS_PER_S_MIN: Final = 50.0
#: The hurry of a spread backlog grows by 1 for each `LATE_S` that it is late. A stall counts as `STALL_MAX_S` at most.
LATE_S: Final = 5.0
LATE_MAX_S: Final = 300.0
STALL_MAX_S: Final = 1.0


class Pace:
    """The turns of one node's jobs. `has_clients` is the only meaning of "busy" (`membership.load_meter`)."""

    def __init__(self, now: Now) -> None:
        self.has_clients = False
        self.now_s = now.monotonic_s
        #: When the next slice may begin, monotonic.
        self.free_at_s = now.monotonic_s
        #: The estimated cost of the slices in this step, and the pause that they call for.
        self._cost_s = 0.0
        self._pause_s = 0.0
        #: What `free_at_s` was before them.
        self._from_s = now.monotonic_s
        #: The jobs that wait, each with whether it has asked in this step.
        self._line: dict[Job, bool] = {}
        #: When the first of them has waited too long; None until the step after a turn.
        self._overdue_at_s: float | None = None

    @property
    def has_had_slice(self) -> bool:
        """Whether the background work of this step has cost half a slice or more."""
        return 2 * self._cost_s >= (SLICE_S if self.has_clients else IDLE_SLICE_S)

    @property
    def has_time(self) -> bool:
        """Whether this step may begin another slice."""
        return self._from_s <= self.now_s and not self.has_had_slice

    def begin_step(self, now: Now) -> None:
        """Let the pause follow the real end of the last step."""
        if self._cost_s:
            slowdown = min(max(1.0, now.last_step_s / self._cost_s), SLOWDOWN_MAX)
            self._pause_for(now.last_step_s, slowdown * self._pause_s)
            self._cost_s = self._pause_s = 0.0
        self.now_s = now.monotonic_s
        self._from_s = max(self.free_at_s, self.now_s)
        if self._line:
            self._line = {job: False for job, has_asked in self._line.items() if has_asked}
        if not self._line:
            self._overdue_at_s = None
        elif self._overdue_at_s is None:
            self._overdue_at_s = self.now_s + WAIT_MAX_S

    def grants(self, job: "Job") -> bool:
        """Return whether it is a job's turn. If not, it keeps its place for as long as it asks in every step."""
        self._line[job] = True
        is_overdue = self._overdue_at_s is not None and self._overdue_at_s <= self.now_s
        if not (self.has_time or is_overdue) or next(iter(self._line)) is not job:
            return False
        del self._line[job]
        self._overdue_at_s = None
        return True

    def charge(self, cost_s: float, share: float) -> None:
        """Note work of this step."""
        self._cost_s += cost_s
        if self.has_clients and share < 1:
            self._pause_s += cost_s * (1 / share - 1)
        self._pause_for(0.0, self._pause_s)

    def _pause_for(self, step_s: float, pause_s: float) -> None:
        self.free_at_s = step_s + min(self._from_s + pause_s, self.now_s + PAUSE_MAX_S)


class Job:
    """One kind of background work. `row_s` is what a row costs the node that has most work with it, compiled.

    The costs are estimates, derived from the rates of `python benchmarks ceilings`.
    """

    def __init__(self, pace: Pace, row_s: float, share: float = SHARE) -> None:
        self._pace = pace
        self._row_s = row_s
        self._share = share
        self.hurry = 1.0
        #: For `spread`: by how much it is behind (negative: ahead), and when that was worked out.
        self._late_s = 0.0
        self._spread_s: float | None = None
        #: It takes no turn before this time, monotonic.
        self.rests_until_s = pace.now_s

    @property
    def due_at_s(self) -> float:
        """When to ask for the next turn, monotonic."""
        return max(self._pace.free_at_s, self.rests_until_s)

    def takes_turn(self) -> bool:
        """Return whether a slice may begin now. Ask in every step while there is work."""
        if self._pace.now_s < self.rests_until_s or not self._pace.grants(self):
            return False
        self.rest(TURN_S)
        return True

    def may_answer(self) -> bool:
        """Return the same for a request of another node, of which a slice may have several."""
        return self._pace.grants(self)

    def rest(self, seconds: float) -> None:
        """Take no turn for some time, because of a rate limit or an obstacle."""
        self.rests_until_s = max(self.rests_until_s, self._pace.now_s + seconds)

    def rows(self, most: int) -> int:
        """Return the rows of a slice: `most` without clients."""
        return min(most, max(1, int(self.hurry * SLICE_S / self._row_s))) if self._pace.has_clients else most

    def size(self, most: int) -> int:
        """Return the same for its bytes."""
        return min(most, int(self.hurry * SLICE_S / BYTE_S)) if self._pace.has_clients else most

    def charge(self, rows: int, size: int = 0) -> None:
        """Note the rows and bytes of a slice, or of work that could not wait for a turn."""
        self._pace.charge(rows * self._row_s + size * BYTE_S, self.hurry * self._share)

    def spread(self, rows: int, backlog: int, within_s: float) -> None:
        """Rest after some rows, so that beside clients a backlog takes `within_s`; hurry if it takes longer.

        Such work comes in bursts, when a barrier passes or a comparison ends, and loads all replicas at once.
        """
        now_s = self._pace.now_s
        if not self._pace.has_clients:
            self.end_backlog()
            return
        passed_s = 0.0 if self._spread_s is None else min(now_s - self._spread_s, max(0.0, -self._late_s) + STALL_MAX_S)
        self._late_s = min(self._late_s + passed_s - rows / max(ROWS_PER_S_MIN, backlog / within_s), LATE_MAX_S)
        self._spread_s, self.hurry = now_s, 1 + max(0.0, self._late_s) / LATE_S
        self.rest(-self._late_s)

    def end_backlog(self) -> None:
        """Note that nothing is left of what was `spread`, so it is not late."""
        self._late_s, self._spread_s, self.hurry = 0.0, None, 1.0
