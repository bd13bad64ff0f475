"""`UnconfirmedTime`: how wrong the time of nodes was that no second clock had confirmed.

A node that starts with a wrong clock and finds no majority against it keeps that time, even after the clock is
corrected. Checks of expiry allow for that, and for nothing that witnesses could prevent.
"""

import math

from crdtkv.node.kernel.agreed_time import TOLERANCE_MS
from crdtkv.sim.world.host import EPOCH_MS
from crdtkv.sim.world.view import NodeView


class UnconfirmedTime:
    """The errors of one run, in seconds. They count from the first start of a process with a wrong clock."""

    def __init__(self) -> None:
        #: The largest error by which a node may have set or applied an expiry.
        self.relied_on_s = 0.0
        #: By member of a growing key: how far behind the time of its writer was.
        self.lags_s: dict[str, float] = {}
        #: The latest time to which a sole node has followed a jump ahead; the expiries that it has set then are late.
        self.jumped_to_ms = 0
        self._largest_s = 0.0
        self._wrong_until_s = -math.inf
        self._processes: dict[str, int] = {}
        self._has_started_wrong = False

    def stepped(self, node: NodeView, now_s: float) -> None:
        """Note the time of a node's step."""
        assert node.core is not None
        step, right_ms = node.core.parts.kernel.step, EPOCH_MS + now_s * 1000
        if step.time.on_trial_ms:
            self.jumped_to_ms = max(self.jumped_to_ms, step.now.wall_ms)
        if step.time.is_confirmed:
            return
        error_ms = abs(step.now.wall_ms - right_ms)
        if self._processes.get(node.place.node) != node.process:
            self._processes[node.place.node] = node.process
            self._has_started_wrong |= error_ms > TOLERANCE_MS
        if self._has_started_wrong and error_ms > TOLERANCE_MS:
            self._largest_s, self._wrong_until_s = max(self._largest_s, error_ms / 1000), now_s
            if not step.time.is_pending:
                self.relied_on_s = max(self.relied_on_s, error_ms / 1000)

    def wrote(self, node: NodeView, member: str, now_s: float) -> None:
        """Note the time by which a node has added a member."""
        assert node.core is not None
        step = node.core.parts.kernel.step
        if not step.time.is_confirmed:
            self.lags_s[member] = max(now_s - (step.now.wall_ms - EPOCH_MS) / 1000, self.lags_s.get(member, 0.0))

    def shown_s(self, since_s: float) -> float:
        """Return the most by which a node may have hidden values early since a time."""
        return self._largest_s if since_s <= self._wrong_until_s else 0.0
