"""Agreement on the topology document: what a node does with one from the bucket, or from another node.

The bucket is authoritative as long as it is intact. But JetStream stores it, which can be wiped or restored to an
earlier state. Then the nodes have the newer document: a node that has one writes it again. Every write is a
compare-and-set against the document that was read, so of several nodes that write one succeeds and the others read
again.

Invariants:
- Two different documents of one epoch do not last. They can occur when a bucket is lost right after a change that only
  some nodes saw; then the content of the bucket is written once more, under a new epoch.
- No node counts on a disk that replaced another one without having learned from others. If a node loses its disk
  together with the bucket, it writes the document of a first start, in which it counts at once, and another node may
  raise that document above the epoch of the others. So a document is followed only as far as it agrees with the known
  incarnation of every disk (`corrected`).
- No data center that was added or removed is forgotten, and no step of a change of the ring is undone, for the same
  reason: nodes that have ended a change, and nodes that have not begun it, would have quorums that do not overlap.
- No change of the bucket catalog is undone: a dropped bucket would come back. Nor is the beginning or end of a restore.
- A data center keeps its life, and every step of it, while any node has them (`ring.lives`). The exception is a life
  that an operator has replaced by restoring a backup onto other disks (`is_rebuilt`).
- The version of the cluster only grows: entries may need it. But the document of a first start, which names the newest
  version, does not raise that of a cluster whose bucket was lost: its disks are unknown there.
"""

from dataclasses import replace

from crdtkv.ring.catalog import joined_catalogs
from crdtkv.ring.peers import joined
from crdtkv.ring.topology import RingNode, Topology

#: More changes than there can be while a node is away.
EPOCH_STEP_MAX = 2**24
OLD_DISK_ADVICE = (
    "move its data directory away, then start it again. To go back to the old disks instead, stop all data centers, "
    "put back the old disk of every node, and start them with empty NATS servers"
)


def document_to_write(found: Topology | None, known: Topology | None, first: Topology) -> Topology | None:
    """Return the document to write in place of `found`, None if `found` stays.

    `known` is the last one this node followed, `first` the one that the configuration describes.
    """
    if found is None:
        return known or first
    if known is None or known == found:
        return None
    if is_rebuilt(known, found):
        return replace(known, epoch=max(known.epoch, found.epoch) + 1)
    if known.epoch > found.epoch or is_far_ahead(found, known):
        return known
    right = corrected(found, known)
    if right is found and known.epoch < found.epoch:
        return None
    return replace(right, epoch=found.epoch + 1)


def is_rebuilt(later: Topology, earlier: Topology) -> bool:
    """Return whether a data center has begun a new life on other disks since, and a backup was restored into it.

    A new life alone proves nothing: empty nodes begin one if NATS is lost too. One that joins the rest of its cluster
    takes over the record of earlier restores, so only further ones count then.
    """
    is_same_cluster = later.life.cluster == earlier.life.cluster
    before = {*earlier.restores.begun, *earlier.restores.ended} if is_same_cluster else set()
    is_restored = not before.issuperset(later.restores.begun + later.restores.ended)
    return later.life.id > earlier.life.id and is_restored and not _share_a_disk(later, earlier)


def refusal_of_disk(found: Topology, known: Topology, node: str, incarnation: int) -> str:
    """Return why the entries of a disk with the `known` document must not be merged any more; "" if they may.

    That is so if another disk has taken its place, and a backup was restored since. A restore copies no tombstones, and
    grants the value of a bounded counter anew, so the old entries would bring back deleted keys, and count twice.
    """
    before, now = known.node(node), found.node(node)
    if before is None or now is None or now.incarnation in ("", before.incarnation, f"{incarnation:016x}"):
        return ""
    if found.life.id != known.life.id or found.restores.serial <= known.restores.serial:
        return ""
    return (
        f"this disk of {node} was replaced, and a backup has been restored since, so it could bring back deleted keys: "
        f"{OLD_DISK_ADVICE}"
    )


def is_far_ahead(found: Topology, known: Topology) -> bool:
    """Return whether a document has an epoch that no changes have led to: after it, epochs would soon end."""
    return found.epoch > known.epoch + EPOCH_STEP_MAX


def corrected(found: Topology, known: Topology) -> Topology:
    """Return a document with the newer data that `known` has about disks, ring, peers and buckets; or `found`.

    A disk that replaced another one counts only if it names that one as the disk it has learned to replace.
    """
    right = _with_ring_of(known, found) if known.ring_version > found.ring_version else found
    # A node that was removed, and is joining again, has nothing to do with the disk that was known under its name.
    is_later = found.ring_version > known.ring_version
    nodes = tuple(node if is_later and node.is_new else _corrected(node, known.node(node.name)) for node in right.nodes)
    datacenters = joined(found.datacenters, known.datacenters)
    version = known.cluster_version
    if _share_a_disk(found, known):
        version = max(found.cluster_version, version)
    buckets = joined_catalogs(found.buckets, known.buckets)
    life = found.life.joined(known.life)
    right = replace(right, nodes=nodes, datacenters=datacenters, cluster_version=version, buckets=buckets, life=life)
    right = replace(right, restores=found.restores.joined(known.restores))
    return found if right == found else right


def differences(agreed: Topology, configured: Topology) -> list[str]:
    """Return the differences between the agreed ring and the configured one, one line each.

    If a command makes the ring as configured, the line names it. Weights are those after a change that is under way.
    """
    told = [
        f"{name.replace('_', ' ')}: agreed {getattr(agreed, name)}, configured {getattr(configured, name)}"
        for name in ("partitions", "replication_factor")
        if getattr(agreed, name) != getattr(configured, name)
    ]
    for node in agreed.nodes:
        wanted = configured.node(node.name)
        if wanted is None:
            if not node.leaves:
                told.append(f"{node.name}: agreed, not configured (`crdtkv leave {node.name}`)")
            continue
        told += [
            f"{name} of {node.name}: agreed {getattr(node, name)}, configured {getattr(wanted, name)}"
            for name in ("address", "zone")
            if getattr(node, name) != getattr(wanted, name)
        ]
        weight = node.weight_back or node.weight_after
        if weight != wanted.weight:
            told.append(
                f"weight of {node.name}: agreed {weight:g}, configured {wanted.weight:g} "
                f"(`crdtkv set-weight {node.name} {wanted.weight:g}`)"
            )
    return told + [
        f"{node.name}: configured, not agreed (`crdtkv join {node.name}`)"
        for node in configured.nodes
        if agreed.node(node.name) is None
    ]


def _share_a_disk(one: Topology, other: Topology) -> bool:
    """Return whether a node has the same disk in both documents; it has not if one of them is of a first start."""
    disks = {(node.name, node.incarnation) for node in one.nodes if node.incarnation}
    return any((node.name, node.incarnation) in disks for node in other.nodes)


def _with_ring_of(known: Topology, found: Topology) -> Topology:
    """Return `found` with the nodes of `known`, their weights, and the phase of its change."""
    nodes: list[RingNode] = []
    for node in known.nodes:
        other = found.node(node.name)
        if other is None:
            nodes.append(node)
            continue
        nodes.append(
            replace(
                other,
                weight=node.weight,
                next_weight=node.next_weight,
                leaves=node.leaves,
                is_lost=node.is_lost,
                points_of=node.points_of,
                weight_back=node.weight_back,
            )
        )
    return replace(found, nodes=tuple(nodes), ring_version=known.ring_version, phase=known.phase, ready=known.ready)


def _corrected(node: RingNode, known: RingNode | None) -> RingNode:
    if known is None or not known.incarnation or node.incarnation == known.incarnation:
        return node
    if not node.incarnation:
        # The document of a first start: it has no incarnation of the disk that is known here.
        return replace(node, incarnation=known.incarnation, is_learner=known.is_learner, replaces=known.replaces)
    counted = known.replaces if known.is_learner else known.incarnation
    return node if node.is_learner or node.replaces == counted else replace(node, is_learner=True)
