"""Planted bugs of buckets that are altered and dropped (`planted_bugs`)."""

from typing import Any

from crdtkv.node import bus_dispatch
from crdtkv.node.geo_replication import replication
from crdtkv.node.ownership.bucket_changes import BucketChanges
from crdtkv.node.ownership.bucket_follower import Purge

from .planting import Bug, replaced, together


def purge_that_deletes_nothing() -> Any:
    """A disk notes that it was emptied of a bucket, and keeps the entries."""
    return replaced(Purge, "_delete_entries", lambda self: True)


def generations_of_other_datacenters_ignored() -> Any:
    """Entries from another data center are applied whether or not their bucket was dropped since."""
    return together(
        *(
            replaced(module, "outdated_in", lambda cluster, stamp, message: set())
            for module in (replication, bus_dispatch)
        )
    )


def bucket_given_up_without_giving_it() -> Any:
    """A node reports each round of a move as finished at once."""
    return replaced(BucketChanges, "_has_finished_round", lambda self, definition, own: True)


#: Bug: within how many seeds it must be found, all in runs of the class `buckets`.
BUGS_OF_BUCKETS: dict[Bug, int] = {
    purge_that_deletes_nothing: 20,
    generations_of_other_datacenters_ignored: 100,
    bucket_given_up_without_giving_it: 100,
}
CLASSES_OF_BUCKETS: dict[Bug, str] = dict.fromkeys(BUGS_OF_BUCKETS, "buckets")
