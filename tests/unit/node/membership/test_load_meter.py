"""The commit time that a node reports."""

from tests.unit.node.one_node import OneNode


def test_an_idle_node_forgets_a_slow_fsync():
    node = OneNode()
    meter = node.core.parts.load
    node.core.stats.commits.observe(2.0)
    reported_ms = [meter.read().commit_us // 1000 for _ in range(120)]
    assert reported_ms[0] == 2000
    assert reported_ms[-1] < 10
