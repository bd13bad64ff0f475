"""`Policy`: whether a node joins or leaves, given the load, the disks, and what either move would take. Pure.

Disks come first: a node joins if one would fill before long, and none leaves unless the others keep room to grow.
The load is the time for which requests wait for the nodes' threads. CPU use stops rising long before latency does,
because busier nodes make larger batches, and it never reaches a whole core on a shared host.
A move is load itself. So the longer it takes, the longer a lull must have lasted before a node leaves.
"""

import math
from typing import NamedTuple

from crdtkv.admin.node_status import Nodes
from crdtkv.autoscale.moves import Move
from crdtkv.ring.load_balance import Scaler, ScalingRules

HOUR_S = 3600
#: The lull that a move of at least so long requires: more than a week, or more than a day.
LULLS_S = ((HOUR_S, 8 * 24 * HOUR_S), (600, 25 * HOUR_S))
#: A disk is relieved only after the copying and the cleanup, and both may be slower than estimated.
JOINS_AHEAD = 4
#: A forecast takes so long to show a change (`server.disk_forecast`).
FORECAST_S = 4 * HOUR_S
#: After a node has left, the data of the others can still grow by this share.
GROWTH = 0.25
#: A node joins at 1.5 times this wait, where the p99 reaches 20 ms (`python benchmarks load_signals`).
TARGET_WAIT_S = 0.0002
#: Near saturation, the wait grows with about this power of the load. Assuming less would make a leave overshoot.
WAIT_POWER = 3


class Load(NamedTuple):
    """The means of `utilisation.Use`; `wait_s` is None unless every node tells it."""

    cpu: float
    wait_s: float | None = None


class Verdict(NamedTuple):
    """One node more or less, and why. With a `step` of 0, the reason is what prevents a change, if one is due."""

    step: int
    reason: str = ""


class Policy:
    """The decisions for one data center."""

    def __init__(self, rules: ScalingRules) -> None:
        self._rules = rules
        self._scaler = Scaler(rules)
        self._size = 0
        self._moved_s = -math.inf

    def decide(
        self, now_s: float, load: Load, nodes: Nodes, join: Move | None, leave: Move | None, max_mib_per_s: float
    ) -> Verdict:
        """Judge the `nodes` with a share of the ring, under a `load`. An impossible move is None."""
        size = len(nodes)
        use, reason = self._use_of(load, size)
        if size < self._rules.least:
            reason = f"{size} nodes are fewer than the minimum of {self._rules.least}"
        elif size > self._rules.most:
            reason = f"{size} nodes are more than the maximum of {self._rules.most}"
        if 0 < self._size < size or any(node and node.former_shards for node in nodes.values()):
            self._moved_s = now_s
        self._size = size
        leave_s = leave.seconds(max_mib_per_s) if leave else 0.0
        lull_s = next((lull_s for move_s, lull_s in LULLS_S if leave_s >= move_s), 0)
        step, filling = self._scaler.decide(now_s, size, use, lull_s) - size, _filling(nodes)
        ahead_s = FORECAST_S + (JOINS_AHEAD * join.seconds(max_mib_per_s) if join else 0.0)
        urgent = [name for name, left_s in filling.items() if left_s < ahead_s]
        if urgent and step <= 0 and now_s >= self._moved_s + FORECAST_S:
            reason = f"the disk of {urgent[0]} has room for {filling[urgent[0]] / HOUR_S:.1f} hours"
            if join and size < self._rules.most and any(map(join.shed.get, urgent)):
                return Verdict(1, reason)
            return Verdict(0, f"{reason}, and no spare within --max would relieve it")
        if step > 0 and join is None:
            return Verdict(0, f"{reason}: another node is needed, but the configuration has no spare nodes")
        if step < 0:
            obstacles = [*leave.shortages(nodes, GROWTH)] if leave else ["none of them can"]
            if obstacles := obstacles or [f"the disk of {name} is filling" for name in filling]:
                return Verdict(0, f"{reason}, but none leaves: {'; '.join(obstacles)}")
        return Verdict(step, reason if step else "")

    def _use_of(self, load: Load, size: int) -> tuple[float, str]:
        """Return a load in the unit of the rules' `target`, and its description."""
        rules = self._rules
        if rules.target_wait_s is None or load.wait_s is None:
            return load.cpu, f"{size} nodes use {load.cpu:.0%} of their cores"
        ratio = math.pow(load.wait_s / rules.target_wait_s, 1 / WAIT_POWER)
        return rules.target * ratio, f"requests wait {1000 * load.wait_s:.2f} ms for the threads of {size} nodes"


def _filling(nodes: Nodes) -> dict[str, float]:
    """Return the nodes whose disks are full or foreseen to fill, with the seconds that are left."""
    left_s = {name: node.disk_full_in_s if node.disk_space else 0.0 for name, node in nodes.items() if node}
    return {name: seconds for name, seconds in left_s.items() if seconds is not None}
