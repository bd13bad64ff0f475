"""`DatacenterView`: one data center as the client knows it: its ring, its buckets, and the links to its nodes.

The topology document has the addresses from the configuration of the nodes. If the client can reach none of them, for
example behind published ports of containers, it keeps the addresses passed to `connect` (`contacts`) and sends requests
to the nodes behind these.
"""

import math
from collections.abc import Iterator, Sequence

from crdtkv.client.core.node_link import NodeLink
from crdtkv.crdt.registry import EXCLUSIVE
from crdtkv.features import Features, features_of
from crdtkv.ids import DEFAULT_BUCKET, parse_identity
from crdtkv.quorum.level import ConsistencyLevel
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.shards import EVERYWHERE, Placement
from crdtkv.ring.token import partition_at
from crdtkv.ring.topology import Topology
from crdtkv.wire.client_messages import TopologyReply
from crdtkv.wire.compat.topology import details_in
from crdtkv.wire.staleness import CURRENT

#: How long all nodes of a data center must be silent before requests go elsewhere.
SILENT_S = 2.0
_KINDS_MAX = 10_000
_OF_DEFAULT = DEFAULT_BUCKET.encode() + b"\0"


class DatacenterView:
    """One data center. `rank` 0 is the preferred one."""

    def __init__(self, name: str, rank: int, reply: TopologyReply) -> None:
        self.name = name
        self.rank = rank
        #: By node name, in the order of the topology document.
        self.links: dict[str, NodeLink] = {}
        #: Links to addresses passed to `connect`, if no node was reached at its address in the ring.
        self.contacts: list[NodeLink] = []
        self.is_refreshing = False
        self.refreshed_at = -math.inf
        self._silent_since = math.inf
        #: The nodes whose links are down.
        self.unlinked: set[str] = set()
        #: Whether any linked node has reported `Staleness`, and the results of `partitions_of`.
        self.has_reports = False
        self._partitions: dict[tuple[str, int], tuple[int, int]] = {}
        self.learn(reply)

    def learn(self, reply: TopologyReply) -> None:
        """Replace ring and buckets by those that a node has sent."""
        #: The last description.
        self.told = reply
        self.ring = HashRing(Topology.from_json(reply.document))
        self.buckets = {str(row[0]): str(row[1]) for row in reply.buckets}  # type: ignore[index]
        #: By bucket: where it is.
        self.placements = {str(row[0]): _placement_in(row) for row in reply.buckets}  # type: ignore[index]
        #: The buckets whose keys have fewer home replicas than those of others.
        self.narrow = frozenset(
            bucket.encode()
            for bucket, placement in self.placements.items()
            if 0 < placement.replication_factor < self.ring.replication_factor
        )
        details = details_in(reply)
        described = details.buckets or {}
        #: The buckets whose conditional writes several data centers decide independently.
        self.with_several_winners = frozenset(
            name
            for name, one in described.items()
            if len(one.get("served_by", ())) > 1 and one["options"].get("conditional_datacenter") is None
        )
        #: The names of all data centers, and the most bytes of an entry; empty and 0 if the node did not send them.
        self.datacenters = frozenset(str(name) for name in reply.datacenters or ())
        self.entry_bytes = reply.entry_bytes
        #: The cluster version; 0 if the node is too old to send it.
        self.cluster_version = details.cluster_version
        self.id, self.cluster_id = details.datacenter_id, details.cluster_id
        self._ring_version = details.ring_version
        generations = {name.encode(): int(one["generation"]) for name, one in described.items()}
        self._generations = generations if generations and self.features.generations else None
        self._forwarded = {name.encode(): ring for name, ring in (details.forwarded or {}).items()}
        #: By bucket that another data center decides: the label and the replication factor of its ring.
        self.deciders = {name.encode(): ring for name, ring in (details.deciders or {}).items()}
        #: The buckets in other data centers whose ring labels the node did not know yet.
        self.unlabeled = frozenset(
            name.encode()
            for name, placement in self.placements.items()
            if self.features.ring_labels and not placement.includes(self.name) and name.encode() not in self._forwarded
        )
        #: By the beginning of an identity and a level: the result of `tentative_under`, -1 for None.
        self._tentative: dict[tuple[bytes, str], int] = {}

    @property
    def features(self) -> Features:
        """What the cluster version enables."""
        return features_of(self.cluster_version)

    def differs_from(self, reply: TopologyReply) -> bool:
        """Return whether a node describes another life of this data center, another ring, or other buckets."""
        theirs = details_in(reply).datacenter_id, reply.document, reply.buckets
        return theirs != (self.id, self.told.document, self.told.buckets)

    def tentative_under(self, identity: bytes, level: ConsistencyLevel, level_text: str) -> int | None:
        """Return the ring version or label under which a write can be tentative; None if it cannot be."""
        kind = identity[: identity.find(b"\0", identity.find(b"\0") + 1) + 1]
        ring = self._tentative.get((kind, level_text))
        if ring is None:
            ring, factor = self._forwarded.get(kind.partition(b"\0")[0], [self._ring_version, self.factor_here([kind])])
            is_exclusive = parse_identity(identity).type_tag in EXCLUSIVE
            if is_exclusive or not self.features.tentative_writes or not level.allows_tentative(factor):
                ring = -1
            if len(self._tentative) < _KINDS_MAX:
                self._tentative[kind, level_text] = ring
        return None if ring < 0 else ring

    def generation_of(self, prefix: bytes) -> int | None:
        """Return the generation for requests to name; None if nodes cannot check it, or the bucket has only one."""
        if self._generations is None or prefix.startswith(_OF_DEFAULT):
            return None
        return self._generations.get(prefix.partition(b"\0")[0], 0)

    def has_dropped(self, prefix: bytes, generation: int | None) -> bool:
        """Return whether a generation of a bucket is known to be dropped."""
        return generation is not None and generation < (self.generation_of(prefix) or 0)

    def factor_of(self, prefix: bytes) -> int:
        """Return how many replicas a key with this prefix has in each data center that holds it."""
        return self._placement_of(prefix).replication_factor or self.ring.replication_factor

    def factor_here(self, prefixes: Sequence[bytes]) -> int:
        """Return how many replicas hold all keys with these prefixes here, 0 if one of their buckets is not here."""
        return min(
            self.factor_of(prefix) if self._placement_of(prefix).includes(self.name) else 0 for prefix in prefixes
        )

    @property
    def distance_s(self) -> float:
        """How long the fastest first connection to a node took; infinite if none was made."""
        links = [*self.links.values(), *self.contacts]
        return min((link.connected_in_s for link in links), default=math.inf)

    def candidates(self, homes: Sequence[NodeLink]) -> Iterator[NodeLink]:
        """Yield the open links to nodes that are not suspected: first `homes`, those to the home replicas."""
        yield from homes
        for link in self.links.values():
            if link not in homes and link.is_responsive:
                yield link
        for link in self.contacts:
            if link.is_responsive and self._leads_here(link):
                yield link

    def homes(self, partition: int) -> list[NodeLink]:
        """Return the open links to home replicas of a partition that are not suspected, in the order of the ring."""
        learners = self.ring.learners
        links = [self.links.get(name) for name in self.ring.replicas_of(partition) if name not in learners]
        return [link for link in links if link is not None and link.is_responsive]

    def partitions_of(self, node: str, factor: int) -> tuple[int, int]:
        """Return the partitions, as masks, of which a linked node is a current replica, and a stale one."""
        found = self._partitions.get((node, factor))
        if found is None:
            link, current, stale = self.linked.get(node), 0, 0
            for partition in range(self.ring.partitions):
                replicas = self.ring.replicas_of(partition, factor)
                if link is None or node not in replicas:
                    continue
                if link.staleness.reason(replicas):
                    stale |= 1 << partition
                else:
                    current |= 1 << partition
            found = self._partitions[node, factor] = current, stale
        return found

    def current_among(self, homes: list[NodeLink], partition: int, identity: bytes) -> list[NodeLink]:
        """Return those of these links that lead to current replicas of a key."""
        is_narrow = identity.partition(b"\0")[0] in self.narrow
        replicas = self.ring.replicas_of(partition, self.factor_of(identity) if is_narrow else 0)
        return [link for link in homes if link.node in replicas and not link.staleness.reason(replicas)]

    def cut_off_from(self, prefix: bytes) -> list[str]:
        """Return the other data centers that hold a bucket, and that all linked nodes cannot reach or lag behind."""
        reports = [set(map(str, link.staleness.datacenters)) for link in self.linked.values()]
        return sorted(filter(self._placement_of(prefix).includes, reports[0].intersection(*reports))) if reports else []

    def lacks_home_beside(self, link: NodeLink, identity: bytes) -> bool:
        """Return whether a link leads to a home replica of a key, and that to another one is down."""
        homes = self.ring.replicas_of(partition_at(identity, self.ring.partitions))[: self.factor_here([identity])]
        return link.node in homes and not self.unlinked.isdisjoint(homes)

    def links_changed(self, now: float) -> None:
        """Note which nodes are not linked, and since when all others are suspected."""
        self.unlinked = {name for name, link in self.links.items() if not link.is_open}
        links = self.linked.values()
        self.has_reports, self._partitions = any(link.staleness != CURRENT for link in links), {}
        if not links or not all(link.is_suspected for link in links):
            self._silent_since = math.inf
        else:
            self._silent_since = min(self._silent_since, now)

    def is_silent(self, now: float) -> bool:
        """Return whether all nodes with an open link have been suspected for `SILENT_S`."""
        return now - self._silent_since >= SILENT_S

    @property
    def suspected(self) -> Iterator[NodeLink]:
        """Yield the open links to suspected nodes."""
        for link in self.linked.values():
            if link.is_suspected:
                yield link

    @property
    def linked(self) -> dict[str, NodeLink]:
        """The open links by node name, by the address in the ring, else by an address passed to `connect`."""
        linked = {name: link for name, link in self.links.items() if link.is_open}
        for contact in self.contacts:
            if contact.is_open and contact.server is not None and self._leads_here(contact):
                linked.setdefault(contact.server.name, contact)
        return linked

    def keep(self, contacts: Sequence[NodeLink]) -> None:
        """Keep the links of `contacts`, if no node is linked at its address in the ring."""
        if not self.linked:
            self.contacts = [contact for contact in contacts if contact.server is None or self._leads_here(contact)]

    def _placement_of(self, prefix: bytes) -> Placement:
        return self.placements.get(prefix.partition(b"\0")[0].decode(), EVERYWHERE)

    def _leads_here(self, contact: NodeLink) -> bool:
        return contact.server is not None and contact.server.datacenter == self.name


def has_node_at(reply: TopologyReply, addresses: Sequence[tuple[str, int]]) -> bool:
    """Return whether the described data center has a node at one of these addresses."""
    return any((node.host, node.port) in addresses for node in Topology.from_json(reply.document).nodes)


def _placement_in(row: object) -> Placement:
    """Return the placement in a row of `TopologyReply.buckets`."""
    match row:
        case [_, _, list() as datacenters, int() as replication_factor]:
            return Placement(tuple(map(str, datacenters)), replication_factor)
    return EVERYWHERE
