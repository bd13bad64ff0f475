"""`AgreedTime`: the time by which a node stamps writes and judges expiry. One wrong clock does not move it.

It is the node's wall clock as long as that agrees with the median of its *witnesses* (`geo_rpc.clock_exchange`).
Otherwise it is that median, carried forward by the monotonic clock. A node with a wrong clock thus keeps serving, and
every part of it gets the agreed time as `Step.now`, so few need a rule of their own for wrong clocks.

A jump of the wall clock is ignored until the witnesses show it too. The time that was kept so far also breaks ties,
so two nodes suffice unless one starts with a wrong clock or drifts. Then a time that was once *confirmed*, by two
clocks that agreed, wins against one that was not; and otherwise the earlier one wins, which expires nothing too soon.

A sole node has no witness to wait for, so it follows every jump at once. Unless its host was suspended for that long,
a jump ahead is *on trial* until it has lasted: what has expired by it is hidden, but must not be destroyed.

All clocks are held as offsets from this node's monotonic clock, in milliseconds.
"""

import math
from collections.abc import Collection
from typing import Final

from crdtkv.causality.hybrid_clock import UNCERTAINTY_MS
from crdtkv.node.kernel.events import Now

#: Clocks this close agree. Two that agree with a third one are within the uncertainty that blind writes allow for.
TOLERANCE_MS: Final = UNCERTAINTY_MS // 2
#: After its first step, and after a jump, a node waits so long for a witness before it relies on its own clocks.
STARTING_S: Final = 2.0
#: A node that has never had a witness trusts a jump of its wall clock after so long.
JUMP_LASTS_S: Final = 30.0


class Reading:
    """The wall clock and the agreed time of a witness. Each is at least this, and at most `spread_ms` more.

    `at_s` is when it was requested, monotonic.
    """

    __slots__ = ("agreed_ms", "at_s", "is_confirmed", "spread_ms", "wall_ms")

    def __init__(self, wall_ms: int, agreed_ms: int, spread_ms: int, is_confirmed: bool, at_s: float) -> None:
        self.wall_ms = wall_ms
        self.agreed_ms = agreed_ms
        self.spread_ms = spread_ms
        self.is_confirmed = is_confirmed
        self.at_s = at_s

    def nearest(self, lowest_ms: int, offset_ms: int) -> int:
        """Return the possible value of one of its two clocks that is nearest to an offset."""
        return min(max(offset_ms, lowest_ms), lowest_ms + self.spread_ms)

    def allows(self, lowest_ms: int, offset_ms: int) -> bool:
        """Return whether one of its two clocks may agree with an offset."""
        return abs(self.nearest(lowest_ms, offset_ms) - offset_ms) <= TOLERANCE_MS


class AgreedTime:
    """The time of one node. `has_witnesses` says whether the cluster has other nodes that tell their clocks."""

    def __init__(self, now: Now) -> None:
        self._wall_ms = self._agreed_ms = offset_of(now.wall_ms, now.monotonic_s)
        self._now_s = now.monotonic_s
        #: Set in the first step: loading the store may take long, and no link exists before that.
        self._pending_until_s = math.inf
        self._readings: dict[str, Reading] = {}
        self._slept_s = now.slept_s
        self.is_sole = False
        self.has_witnesses = False
        self.is_confirmed = False
        #: How often the wall clock has jumped, and when it last did, monotonic.
        self.jumps = 0
        self._jumped_s = -math.inf

    @property
    def correction_ms(self) -> int:
        """The agreed time minus the wall clock; 0 unless the wall clock is overruled."""
        return self._agreed_ms + self.on_trial_ms - self._wall_ms

    @property
    def on_trial_ms(self) -> int:
        """How far a jump that is on trial has moved the time ahead; 0 if there is none."""
        return max(0, self._wall_ms - self._agreed_ms) if self.is_sole else 0

    @property
    def is_unsure(self) -> bool:
        """Whether background work must not rely on the time."""
        return self.is_pending or self.on_trial_ms > 0

    @property
    def is_pending(self) -> bool:
        """Whether the node waits for a witness, after its start or a jump; nothing final may depend on its time.

        A jump does not show which clock is wrong: the monotonic one stands still while a host is suspended. If the
        time before the jump was never confirmed, the jump may be its correction, so the node waits until it knows.
        """
        is_in_doubt = not self.is_confirmed and not self._readings and self._agreed_ms != self._wall_ms
        return self.has_witnesses and (self._now_s < self._pending_until_s or is_in_doubt)

    def at(self, now: Now) -> Now:
        """Take the host's clocks; return them with the agreed time in place of the wall clock."""
        before_ms, self._wall_ms = self._wall_ms, offset_of(now.wall_ms, now.monotonic_s)
        self._now_s = now.monotonic_s
        if self._pending_until_s == math.inf:
            self._pending_until_s = now.monotonic_s + STARTING_S
        if abs(self._wall_ms - before_ms) > TOLERANCE_MS:
            if self.is_sole:
                self._agreed_ms = min(self._agreed_ms + round(1000 * (now.slept_s - self._slept_s)), self._wall_ms)
            self._readings, self._pending_until_s = {}, now.monotonic_s + STARTING_S
            self.jumps, self._jumped_s = self.jumps + 1, now.monotonic_s
            self._decide()
        elif self._agreed_ms == before_ms:
            self._agreed_ms = self._wall_ms
        self._slept_s = now.slept_s
        if self._agreed_ms == self._wall_ms:
            return now
        return Now(now.monotonic_s, now.wall_ms + self.correction_ms, now.last_step_s, now.slept_s)

    def read(self, witness: str, reading: Reading) -> None:
        """Take the clocks of a witness, unless they were requested before the last jump."""
        if reading.at_s >= self._jumped_s - 0.001:  # requests carry whole milliseconds
            self._readings[witness] = reading
            self._decide()
            if self.is_confirmed:
                self._pending_until_s = -math.inf

    def keep(self, witnesses: Collection[str], since_s: float) -> None:
        """Forget all readings but the recent ones of these witnesses."""
        self._readings = {
            node: reading for node, reading in self._readings.items() if node in witnesses and reading.at_s >= since_s
        }
        self._decide()

    def _decide(self) -> None:
        wall_ms, readings = self._wall_ms, [*self._readings.values()]
        if not readings:
            is_lasting = self._now_s - self._jumped_s >= JUMP_LASTS_S and not (self.has_witnesses and self.is_confirmed)
            if is_lasting or abs(self._agreed_ms - wall_ms) <= TOLERANCE_MS:
                self._agreed_ms = wall_ms
            return
        kept_ms = self._tie_breaker(readings)
        votes = [wall_ms if one.allows(one.wall_ms, wall_ms) else one.nearest(one.wall_ms, kept_ms) for one in readings]
        votes = sorted([wall_ms, *votes] if len(votes) % 2 == 0 else [wall_ms, *votes, kept_ms])
        median_ms = votes[len(votes) // 2]
        self._agreed_ms = agreed_ms = wall_ms if abs(median_ms - wall_ms) <= TOLERANCE_MS else median_ms
        agreeing = [one for one in readings if one.allows(one.wall_ms, agreed_ms)]
        self.is_confirmed = (
            self.is_confirmed
            or len(agreeing) + (agreed_ms == wall_ms) >= 2
            or any(one.is_confirmed and one.allows(one.agreed_ms, agreed_ms) for one in readings)
        )

    def _tie_breaker(self, readings: list[Reading]) -> int:
        """Return the earliest of the times that this node and its witnesses keep, preferring confirmed ones."""
        kept_ms = self._agreed_ms
        kept = [(not self.is_confirmed, kept_ms)]
        for one in readings:
            is_same = one.allows(one.agreed_ms, kept_ms)
            kept.append((not one.is_confirmed, kept_ms if is_same else one.nearest(one.agreed_ms, kept_ms)))
        return min(kept)[1]


def offset_of(clock_ms: int, monotonic_s: float) -> int:
    """Return the offset of a clock from the monotonic one."""
    return clock_ms - int(monotonic_s * 1000)
