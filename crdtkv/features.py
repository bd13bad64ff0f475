"""`Features`: what each cluster version enables.

Whatever an earlier release could not read, or would ignore, waits for a *cluster version*. The topology document names
that of the cluster (`ring.topology`); an operator raises it when all nodes support it (`crdtkv upgrade`).
"""

from collections.abc import Mapping
from functools import lru_cache
from itertools import count
from typing import Final

SEVERAL_AT_ONCE: Final = "a change of several fields or scores"
#: The operations that the first cluster version did not have, and the one that brought each.
NEEDS_CLUSTER_VERSION: Final[Mapping[str, int]] = {"touch": 2, SEVERAL_AT_ONCE: 3, "set_expiry": 3, "sequence": 4}


class Features:
    """What nodes and clients may store and send at one cluster version."""

    def __init__(self, version: int) -> None:
        #: Nodes send a write while they sync it. An earlier release does not notice a power loss, and could then give
        #: the dot of such a write to another one.
        self.sends_while_syncing = version >= 2

        #: Clients may ask for tentative writes (`node.write.offers`).
        self.tentative_writes = version >= 3
        self.conditional_writes = version >= 3
        #: Nodes answer queries, and check guards (`crdt.queries`, `crdt.guards`).
        self.queries = self.guards = version >= 3
        #: One operation may change several fields or scores.
        self.several_at_once = version >= 3
        #: Nodes keep a key index and stored Merkle trees, and answer requests for ranges and spans.
        self.key_index = version >= 3
        #: Nodes exchange whole pages of entries (`wire.bulk_messages`).
        self.bulk_pages = version >= 3
        #: The topology document may have a bucket catalog, and several NATS URLs for a data center.
        self.catalog = self.several_nats_urls = version >= 3
        #: Nodes send their commit positions to their peers and to the topology bucket.
        self.witnesses = version >= 3
        #: Nodes remove expired values and prune traces; `lww` fields store their versions under dots.
        self.upkeep = self.dotted_fields = version >= 3

        #: Nodes tell each other their clocks.
        self.agreed_time = version >= 4
        #: Requests may name the generation of their bucket, and may be withdrawn.
        self.generations = self.withdrawals = version >= 4
        #: A put may keep the expiry of the value that it replaces, as an inherited cutoff.
        self.kept_expiry = version >= 4
        #: Bucket definitions have a `ballot`.
        self.catalog_ballots = version >= 4
        #: Holdings have `owes_decisions`, and stream messages name the last move of their buckets.
        self.move_marks = version >= 4
        #: The key index says when a key ends, and ranges skip keys that have ended.
        self.range_skips = version >= 4
        #: Nodes carry out `crdt.sequences`, and answer the queries `names` and `versions`.
        self.sequences = version >= 4
        #: One replica write may carry the records of several adds (`node.write.adds`).
        self.combined_adds = version >= 4
        #: Backup manifests have format 2.
        self.backup_format_2 = version >= 4

        #: Nodes answer pings, and name their light clients (`client.core.slow_nodes`, `node.requests.backlog_pace`).
        self.fair_turns = version >= 5
        #: A read repair may ask a full disk to use its reserve (`WriteReplica.is_needed`).
        self.needed_repairs = version >= 5
        #: Nodes queue their tombstones, and collect them behind barriers (`node.tombstone_gc`).
        self.barriers = version >= 5
        #: Bucket definitions may have a grace period.
        self.bucket_grace = version >= 5
        #: The cursors of watches have a time (`wire.watch_cursor`).
        self.timed_cursors = version >= 5
        #: Nodes say which actors of a key were forgotten with its tombstone (`node.read.forgotten`).
        self.forgotten_actors = version >= 5
        #: Writes that are forwarded to another data center can be tentative (`node.geo_rpc.ring_labels`).
        self.ring_labels = version >= 5
        #: A replica tells a retry if its only doubt is about its own offer (`node.attempts.earlier_tries`).
        self.offered_refusals = version >= 5
        #: Nodes tell clients the life of their data center (`ring.lives`), and store who has removed it and which
        #: buckets it lacks.
        self.lives = version >= 5
        #: Buckets can refuse applications while they are restored (`ring.restores`).
        self.restores = version >= 5
        #: Nodes number their stream messages for an archive (`node.geo_replication.archive_feed`).
        self.archives = version >= 5
        #: Stream messages may hold deltas (`node.geo_replication.deltas`).
        self.stream_deltas = version >= 5
        #: Contexts tell a restore whether a key was deleted (`crdt.intents`).
        self.intents = version >= 5
        #: A sole node bounds the actors of a key with a shared one (`node.replica.write_actor`).
        self.shared_actors = version >= 5
        #: A put waits for its coordinator's round of conditional writes of the key, and may have the guard `plain`.
        self.ordered_puts = version >= 5
        #: A conditional write may expect an expiry, and may set the expiry alone.
        self.conditional_expiry = version >= 5
        #: A step of a sequence may keep the expiry of a field.
        self.kept_field_expiry = version >= 5

        #: Other data centers witness a node's position, a restored disk is judged bucket by bucket, and each new actor
        #: has its own share of a bounded counter.
        self.rollbacks = version >= 6
        #: Nodes tell a standby whether an archiver runs, so archives need not be rewritten (`backup.archive_layout`).
        self.archive_format_2 = version >= 6
        #: Streams also carry the deltas of collections below 16 KiB.
        self.small_deltas = version >= 6
        #: A range may ask for the keys whose expired values still take space.
        self.expired_ranges = version >= 6
        #: Nodes report when writes do not reach them (`wire.staleness`).
        self.staleness = version >= 6
        #: Nodes answer the query `excerpt`, heed the `Terms` of a guard, lift the times to live of members
        #: (`cutoffs.LIFT`), and increment several scores in one operation.
        self.excerpts = self.guard_terms = self.lifting = self.several_increments = version >= 6


@lru_cache(maxsize=16)
def features_of(version: int) -> Features:
    """Return the features of a cluster version."""
    return Features(version)


def version_with(feature: str) -> int:
    """Return the first cluster version that has a feature, for messages to users."""
    return next(version for version in count(1) if getattr(features_of(version), feature))
