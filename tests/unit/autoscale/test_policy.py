"""A month of daily peaks and quiet weekends, with the real policy, estimates and disk forecasts."""

from collections import defaultdict
from functools import cache

import pytest

from crdtkv.autoscale import policy
from crdtkv.autoscale.moves import move_to, room_of
from crdtkv.node.ownership import space
from crdtkv.ring.load_balance import ScalingRules
from crdtkv.server.disk_forecast import hours_left

from . import statuses
from .statuses import GB, holding, joined, left, ring_of

pytestmark = pytest.mark.long
HOUR_S, DISK, MIB_PER_S = 3600, 2000 * GB, 32
RULES = ScalingRules(3, 9, target_wait_s=policy.TARGET_WAIT_S)


def load_at(use):
    """Waits as measured on a shared host: linear, and cubic above half of the capacity. CPU use tells nothing."""
    return policy.Load(0.33, 0.0004 * max(use / 2, 2 * use**3))


def month(data, daily_growth, peak_cores, size=3):
    """Return the sizes of the ring, and the least room of any disk. A move takes twice its estimate."""
    decisions, rooms = policy.Policy(RULES), defaultdict(list)
    sizes, ring, ends_at = [size], ring_of(size), 0
    for hour in range(30 * 24):
        if hour >= ends_at and len(ring.nodes) != sizes[-1]:
            ring = ring_of(sizes[-1])
        nodes = holding(ring, data + daily_growth * hour / 24, DISK)
        for name, node in nodes.items():
            hours = hours_left(rooms[name][-96:], room_of(node))
            node.disk_full_in_s = hours and hours * HOUR_S
            rooms[name].append(room_of(node))
        if hour >= ends_at:
            cores = peak_cores if 9 <= hour % 24 < 18 and hour // 24 % 7 < 5 else 0.3
            both = move_to(joined(ring), nodes), move_to(left(ring), nodes)
            if step := decisions.decide(hour * HOUR_S, load_at(cores / len(nodes)), nodes, *both, MIB_PER_S).step:
                sizes.append(len(nodes) + step)
                ends_at = hour + 2 * both[step < 0].seconds(MIB_PER_S) / HOUR_S
    return sizes, min(map(min, rooms.values()))


@pytest.fixture(autouse=True)
def _rings_are_built_once(monkeypatch):
    for module, name in ((space, "HashRing"), (space, "ring_after"), (statuses, "HashRing")):
        monkeypatch.setattr(module, name, cache(getattr(module, name)))


def test_growing_data_adds_nodes_before_a_disk_is_full():
    sizes, room = month(1000 * GB, 50 * GB, 2.4)
    assert sizes == sorted(sizes)
    assert 5 <= sizes[-1] <= 7
    assert room > 0


@pytest.mark.parametrize(("data", "follows_the_day"), [(GB, True), (1000 * GB, False)])
def test_only_a_quick_move_is_undone_each_night(data, follows_the_day):
    sizes, _ = month(data, 0, 2.4)
    assert len(sizes) > 40 if follows_the_day else sizes == [3, 4]


def test_an_idle_cluster_shrinks_only_while_its_data_fits():
    sizes, room = month(1500 * GB, 0, 0.3, size=6)
    assert sizes[-1] in (4, 5)
    assert room > 300 * GB


@pytest.mark.parametrize(
    ("rules", "load", "step"),
    [
        pytest.param(RULES, policy.Load(0.33, 0.0007), 1, id="a shared host"),
        pytest.param(RULES, policy.Load(0.8, 0.00017), 0, id="batches keep up"),
        pytest.param(RULES, policy.Load(1.0, 0.0), -1, id="only background work"),
        pytest.param(RULES, policy.Load(0.8), 1, id="older nodes"),
        pytest.param(ScalingRules(3, 9), policy.Load(0.8, 0.0), 1, id="a target for CPU use"),
    ],
)
def test_the_wait_decides_unless_only_cpu_use_is_known_or_wanted(rules, load, step):
    decisions, ring = policy.Policy(rules), ring_of(4)
    nodes = holding(ring, GB, DISK)
    both = move_to(joined(ring), nodes), move_to(left(ring), nodes)
    assert [decisions.decide(now_s, load, nodes, *both, MIB_PER_S).step for now_s in (0, 700)] == [0, step]


@pytest.mark.parametrize(
    ("rules", "verdict"),
    [
        (ScalingRules(5, 5), (1, "4 nodes are fewer than the minimum of 5")),
        (ScalingRules(3, 3), (-1, "4 nodes are more than the maximum of 3")),
    ],
)
def test_a_change_that_the_bounds_demand_is_not_put_down_to_the_load(rules, verdict):
    ring = ring_of(4)
    nodes = holding(ring, GB, DISK)
    both = move_to(joined(ring), nodes), move_to(left(ring), nodes)
    assert policy.Policy(rules).decide(0, policy.Load(0.6), nodes, *both, MIB_PER_S) == verdict
