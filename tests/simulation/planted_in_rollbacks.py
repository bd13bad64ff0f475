"""Planted bugs of a data center that goes back to snapshots (`planted_bugs`)."""

from crdtkv.node.replica import replica
from crdtkv.node.replica.replica import Replica
from crdtkv.node.replica.write_actor import WriteActor
from crdtkv.node.tombstone_gc.discarding import Discarding
from crdtkv.node.tombstone_gc.old_copy import OldCopy
from crdtkv.sim.plan.switches import ROLLBACK

from .planting import replaced
from .traits import needs


@needs(ROLLBACK, "clean snapshots, cut off", "lengthy")
def rollback_taken_for_a_reboot():
    """A node that no witness has outlived continues its actors."""
    return replaced(WriteActor, "rebooted", lambda self, step, wall_ms: None)


@needs(ROLLBACK, "clean snapshots, cut off", "lengthy")
def share_overwritten_after_a_rollback():
    """A new actor continues the share of its incarnation in a bounded counter."""
    return replaced(replica, "with_own_share", lambda actor: actor)


@needs(ROLLBACK, "collection")
def overtaken_bucket_kept():
    """An old copy discards nothing."""
    return replaced(Discarding, "advance", lambda self, outdated: True)


@needs(ROLLBACK, "collection")
def write_after_a_rollback_discarded():
    """An old copy does not note what clients write on it."""
    return replaced(Replica, "note_written", lambda self, key: None)


@needs(ROLLBACK, "collection", "empty disk, cut off")
def empty_disk_filled_by_a_suspect():
    """A learner trusts every node that answers."""
    right = OldCopy._hear
    return replaced(OldCopy, "_hear", lambda self, node, reply: right(self, node, reply._replace(is_suspect=False)))


#: Bug: within how many seeds it must be found.
BUGS_OF_ROLLBACKS = {
    rollback_taken_for_a_reboot: 100,
    share_overwritten_after_a_rollback: 100,
    overtaken_bucket_kept: 100,
    write_after_a_rollback_discarded: 100,
    empty_disk_filled_by_a_suspect: 200,
}
CLASSES_OF_ROLLBACKS = dict.fromkeys(BUGS_OF_ROLLBACKS, "mixed")
