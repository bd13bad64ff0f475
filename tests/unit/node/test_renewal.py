"""A node that finds out that it has lost data stops counting in that step; an old copy of its store shows its age."""

import pytest

from crdtkv.node.kernel.events import PeerUp
from crdtkv.storage import rows
from crdtkv.storage.identity import Identity, is_fenced

from .one_node import OneNode


@pytest.mark.interpreted
def test_a_loss_that_a_scheduled_part_finds_quarantines_the_node():
    node = OneNode()
    parts = node.core.parts
    assert parts.kernel.cluster.counts
    parts.geo.run_due = lambda: parts.replica.renew_incarnation("an entry of the stream has a dot that it lacks")
    node.step(PeerUp("eu-2"))
    assert parts.enrollment.state == "quarantined"


def test_a_copy_from_the_first_moments_of_a_store_before_version_6_is_set_aside_after_the_grace():
    node = OneNode()
    node.store.delete(rows.WHOLE_COPIES)
    restored, now_ms = Identity(2, 2, "it is an older copy", True, ""), node.core.parts.kernel.step.now.wall_ms
    assert [is_fenced(restored, node.store, now_ms + later_ms, 900) for later_ms in (0, 900_000)] == [False, True]
