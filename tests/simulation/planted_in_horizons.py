"""Planted bugs of grace periods, and of what is older than a collection (`planted_bugs`)."""

from crdtkv.client.core.observations import Observations
from crdtkv.client.core.subscription import Subscription
from crdtkv.node.read.forgotten import Forgotten
from crdtkv.node.replica.horizons import Horizons
from crdtkv.node.watch.log_times import LogTimes
from crdtkv.node.watch.watching import Watching
from crdtkv.sim.actors.restorer import Restorer
from crdtkv.wire.watch_cursor import NEW, scan_from

from .planting import replaced
from .traits import needs


@needs("collection", "bucket grace")
def grace_of_a_bucket_ignored():
    """Every bucket has the grace period of the cluster."""
    return replaced(Horizons, "grace_ms", lambda self, bucket: int(1000 * self._gc_grace_s))


@needs("collection", "watch", "no data loss")
def scan_behind_the_horizon():
    """A node repeats a scan for a watch of any age."""
    return replaced(Watching, "_scan_error", lambda self, poll, as_of_ms: None)


@needs("collection", "watch", "no data loss")
def time_of_a_watch_left_behind():
    """A watch does not tell its next replica how old it is."""
    return replaced(Subscription, "_scan_of", lambda self, mask: b"")


@needs("watch", "collection", "no data loss")
def moved_watch_taken_for_new():
    """The next replica of a watch leaves out dead keys."""
    return replaced(Subscription, "_scan_of", lambda self, mask: scan_from(NEW))


@needs("collection", "watch", "calm")
def time_of_a_watch_stands_still():
    """A watch stays as old as its first page."""
    return replaced(LogTimes, "of", lambda self, position: None)


@needs("collection", "sessions", "good clocks", "no data loss")
def session_that_waits_for_a_collected_write():
    """A session never forgets."""
    return replaced(Observations, "forget", lambda self, identity, forgotten: None)


@needs("many calls")
def late_write_taken_for_forgotten():
    """A write that a replica lacks counts as collected."""
    return replaced(Forgotten, "_ask", lambda self, search, nodes, actors, rounds_left: self._end(search, actors))


@needs("collection", "restore", "no data loss")
def horizons_hidden_from_a_restore():
    """A restore is told of no horizon."""
    right = Restorer._restore_unless_outdated

    def wrong(*arguments):
        with replaced(Horizons, "of", lambda self, bucket: 0):
            right(*arguments)

    return replaced(Restorer, "_restore_unless_outdated", wrong)


#: Bug: within how many seeds it must be found.
BUGS_OF_HORIZONS = {
    grace_of_a_bucket_ignored: 200,
    scan_behind_the_horizon: 200,
    time_of_a_watch_left_behind: 200,
    moved_watch_taken_for_new: 200,
    time_of_a_watch_stands_still: 600,
    session_that_waits_for_a_collected_write: 100,
    late_write_taken_for_forgotten: 200,
    horizons_hidden_from_a_restore: 300,
}
CLASSES_OF_HORIZONS = dict.fromkeys(BUGS_OF_HORIZONS, "mixed") | {late_write_taken_for_forgotten: "failover"}
