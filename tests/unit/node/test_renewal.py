"""A node that finds out that it has lost data stops counting in that step, whichever part has found it."""

import pytest

from crdtkv.node.kernel.events import PeerUp

from .one_node import OneNode


@pytest.mark.interpreted
def test_a_loss_that_a_scheduled_part_finds_quarantines_the_node():
    node = OneNode()
    parts = node.core.parts
    assert parts.kernel.cluster.counts
    parts.geo.run_due = lambda: parts.replica.renew_incarnation("an entry of the stream has a dot that it lacks")
    node.step(PeerUp("eu-2"))
    assert parts.enrollment.state == "quarantined"
