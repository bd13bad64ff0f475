"""Planted bugs of changes of the ring (`planted_bugs`)."""

from typing import Any

from crdtkv.crdt.entry import Entry
from crdtkv.node.kernel.cluster_view import ClusterView, Replicas
from crdtkv.node.ownership.bootstrap import Bootstrap
from crdtkv.node.ownership.cleanup import HandoverCall
from crdtkv.node.repair.copying import Copying
from crdtkv.node.repair.shard_pages import ShardPages
from crdtkv.node.replica.replica import Replica

from .planting import Bug, replaced
from .traits import needs


def ring_changed_without_joint_quorums() -> Any:
    """A quorum of the replicas before the change is enough until its end."""
    return replaced(Replicas, "joint", lambda self, required: None)


@needs("slow links", "many calls")
def pending_replica_counted() -> Any:
    """A replica that is being filled counts in quorums."""
    right = ClusterView._find_replicas

    def wrong(self: ClusterView, shard: int) -> Replicas:
        found = right(self, shard)
        return Replicas(found.nodes, found.nodes, found.nodes, found.nodes) if found.before == found.after else found

    return replaced(ClusterView, "_find_replicas", wrong)


def ring_taken_over_without_comparing() -> Any:
    """A node that gains shards is ready at once."""
    return replaced(Bootstrap, "waits_for", property(lambda self: []))


def shard_dropped_before_the_handover() -> Any:
    """A node drops the shards that it has lost, whatever the others hold."""

    def wrong(self: HandoverCall, homes: Any, after: Any, end: Any, digests: Any) -> None:
        self._ended(True)

    return replaced(HandoverCall, "start", wrong)


@needs("three replicas", "lengthy", "roomy", "one partition")
def former_entries_taken_for_held() -> Any:
    """A home replica tells a former one that it holds all entries of a page."""
    check = ShardPages.check
    return replaced(ShardPages, "check", lambda self, node, request: check(self, node, request._replace(digests=b"")))


@needs("slow links", "slow fsyncs", "many calls", "lengthy", "roomy")
def copied_entry_stored_over_a_write() -> Any:
    """A new replica stores an entry of a page as it is, although a write of the key has arrived before."""

    def wrong(self: Replica, key: Any, encoded: bytes, *_: Any) -> None:
        self.entries.put(key, Entry.from_replica(encoded, key.type_tag), None)

    take = Copying._take

    def taking(self: Copying, shard: int, page: Any) -> int:
        with replaced(Replica, "receive", wrong):
            return take(self, shard, page)

    return replaced(Copying, "_take", taking)


@needs("many calls")
def actor_kept_after_a_shard_is_dropped() -> Any:
    """A node forgets how far it has counted, and counts on under the same actor."""
    return replaced(Replica, "renew_actor", lambda self: None)


#: Bug: within how many seeds it must be found, all in runs of the class `ring`.
BUGS_OF_THE_RING: dict[Bug, int] = {
    ring_changed_without_joint_quorums: 50,
    pending_replica_counted: 50,
    ring_taken_over_without_comparing: 50,
    shard_dropped_before_the_handover: 50,
    former_entries_taken_for_held: 150,
    copied_entry_stored_over_a_write: 150,
    actor_kept_after_a_shard_is_dropped: 50,
}
CLASSES_OF_THE_RING: dict[Bug, str] = dict.fromkeys(BUGS_OF_THE_RING, "ring") | {
    former_entries_taken_for_held: "handovers"
}
