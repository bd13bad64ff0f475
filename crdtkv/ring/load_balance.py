"""Weights that follow the load, and the number of nodes that a load needs. Pure.

The *use* of a node is the share of its capacity that is in use, 0 to 1. It grows with the node's share of the data. So
all nodes are used equally when their weights are in proportion to weight / use, as it is now.

Measurements vary, and data that moves is load itself. So nothing changes while all nodes are within `TOLERANCE` of the
mean, a weight changes by about `STEP_MAX` at most, and `Scaler` waits until a load has lasted.

Source: the Kubernetes horizontal pod autoscaler, for the formula and the stabilization windows; Wu, Sreekanti,
Hellerstein, "Autoscaling Tiered Cloud Storage in Anna" (2019), for a store that follows its load.
"""

import math
from collections.abc import Mapping
from dataclasses import dataclass
from statistics import fmean

from crdtkv.ring.changes import replicas_gained, reweighted, ring_after
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.topology import MAX_WEIGHT, Topology

#: How far from the mean the use of a node may be, as a share of the mean.
TOLERANCE = 0.15
STEP_MAX = 0.25
#: Weights are sent in thousandths.
_LEAST_WEIGHT = 0.001


def balanced(topology: Topology, use: Mapping[str, float], most: float = 1.0) -> dict[str, float]:
    """Return the weights that bring the use of nodes closer together, by name; none if it is equal enough.

    At most the share `most` of all replicas moves. The sum of the weights stays the same.
    """
    weights = {node.name: node.weight for node in topology.nodes if node.weight and node.name in use}
    mean = fmean(use[name] for name in weights) if weights else 0.0
    if not mean or all(abs(use[name] - mean) <= TOLERANCE * mean for name in weights):
        return {}
    factors = {name: mean / max(use[name], 0.01 * mean) for name in weights}
    wanted = {name: weights[name] * min(max(factor, 1 - STEP_MAX), 1 + STEP_MAX) for name, factor in factors.items()}
    # Not `sum`: compiled, its result is taken for an integer.
    scale = math.fsum(weights.values()) / math.fsum(wanted.values())
    wanted = {name: weight * scale for name, weight in wanted.items()}
    moved = moved_share(topology, wanted)
    part = min(1.0, most / moved) if moved else 1.0
    return {
        name: min(max(round(weight + part * (wanted[name] - weight), 3), _LEAST_WEIGHT), MAX_WEIGHT)
        for name, weight in weights.items()
    }


def moved_share(topology: Topology, weights: Mapping[str, float]) -> float:
    """Return the share of all replicas that moves when nodes get these weights."""
    before, after = HashRing(topology), ring_after(reweighted(topology, weights))
    if after is None:
        return 0.0
    return sum(replicas_gained(before, after).values()) / (before.partitions * before.replication_factor)


@dataclass(frozen=True, slots=True)
class ScalingRules:
    """The bounds of `Scaler`: numbers of nodes, their mean use, and how long a load must last, in seconds.

    With `target_wait_s`, that wait for a node's thread counts as the `target` use (`autoscale.policy`).
    """

    least: int
    most: int
    target: float = 0.6
    up_after_s: float = 60.0
    down_after_s: float = 600.0
    target_wait_s: float | None = None


class Scaler:
    """Decides how many nodes a data center needs, one more or one less at a time."""

    def __init__(self, rules: ScalingRules) -> None:
        self._rules = rules
        #: Whether more (1) or fewer (-1) nodes have been wanted without a break, and since when.
        self._step = 0
        self._since_s = 0.0

    def wanted(self, nodes: int, use: float) -> int:
        """Return how many nodes have the use that is aimed at, if this many have this mean use."""
        rules = self._rules
        ratio = use / rules.target
        wanted = nodes if abs(ratio - 1) <= TOLERANCE else math.ceil(nodes * ratio)
        return min(max(wanted, rules.least), rules.most)

    def decide(self, now_s: float, nodes: int, use: float, lull_s: float = 0.0) -> int:
        """Return the number of nodes that there should be now: at most one more or one less than there are.

        More when a higher number was wanted for `up_after_s` without a break, fewer when a lower one was for
        `down_after_s`, and for `lull_s`. After a change both waits begin again.
        """
        rules = self._rules
        step = max(-1, min(self.wanted(nodes, use) - nodes, 1))
        if step != self._step:
            self._step, self._since_s = step, now_s
        wait_s = rules.up_after_s if step > 0 else max(rules.down_after_s, lull_s)
        if rules.least <= nodes <= rules.most and now_s < self._since_s + wait_s:
            return nodes
        self._step = 0
        return nodes + step
