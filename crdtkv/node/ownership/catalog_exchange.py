"""`CatalogExchange`: spreads the bucket catalog (`ring.catalog`) between data centers.

A node sends its catalog to one node of another data center after the other, with growing pauses, until it hears that
the data center has all of it. After that it does so rarely, in case the data center has started afresh. A cluster
without a catalog sends nothing, except to ask another data center for its own: a new one (`Newcomers`), or one that is
to fill this one. A data center that has lost its disks has lost its catalog, too, and would fetch the wrong shards.
"""

import json
from dataclasses import replace
from typing import Final

from crdtkv.errors import ProtocolError
from crdtkv.features import features_of
from crdtkv.node.geo_rpc.bus_link import BusLink
from crdtkv.node.kernel.cluster_view import ClusterView
from crdtkv.node.kernel.kernel import Kernel, Scheduled
from crdtkv.node.replica.bucket_layout import placements_in
from crdtkv.ring.catalog import Catalog, Definition, catalog_from, fields_of_catalog, joined_catalogs
from crdtkv.ring.joining import may_merge
from crdtkv.storage import rows
from crdtkv.storage.store import Store
from crdtkv.wire.bucket_messages import CatalogNews


class Newcomers:
    """Keeps out the drops that a data center made before it belonged to the cluster.

    A drop wins against everything (`ring.catalog`), so one that was made in a trial run of a data center would delete
    the bucket of that name everywhere. `crdtkv datacenter add` checks for that. A data center that merely appears in
    the configuration of a disk that has run before is *unchecked* instead, until it shows a catalog without such a
    drop. Until then, its drops of buckets that may have entries here are refused.

    The unchecked data centers of one node. Construct it before the store notes the present ones.
    """

    def __init__(self, cluster: ClusterView, store: Store) -> None:
        self._cluster = cluster
        self._store = store
        self._unchecked = self._names_in(rows.UNCHECKED_PEERS)
        #: By data center: the buckets whose drops were refused in its last catalog.
        self._refused: dict[str, list[str]] = {}
        if store.get(rows.DECLARED_BUCKETS) is not None or store.scan_keys(*rows.DATA_RANGE, 1):
            new = frozenset(cluster.peers) - self._names_in(rows.GEO_PEERS)
            self._note(frozenset([name for name in self._unchecked | new if self._is_only_configured(name)]))

    @property
    def unchecked(self) -> list[str]:
        """The data centers whose catalog this node has yet to accept, sorted."""
        return sorted([name for name in self._unchecked if self._is_only_configured(name)])

    def refused_drops(self, bucket: str) -> list[str]:
        """Return the data centers whose drop of a bucket is refused."""
        return [name for name in self.unchecked if bucket in self._refused.get(name, [])]

    def accepted(self, datacenter: str, heard: Catalog) -> Catalog:
        """Return the definitions of another data center that may be merged; check it, in the store's current batch."""
        if datacenter not in self.unchecked:
            return heard
        stored, generations = placements_in(self._store), self._cluster.generations
        ahead = [one.name for one in heard if one.generation > generations.get(one.name.encode(), 0)]
        refused = self._refused[datacenter] = [name for name in ahead if name in stored]
        if not refused:
            self._note(self._unchecked - {datacenter})
        return tuple([one for one in heard if one.name not in refused])

    def _is_only_configured(self, datacenter: str) -> bool:
        added = [peer.name for peer in self._cluster.ring.topology.added]
        return datacenter in self._cluster.peers and datacenter not in added

    def _names_in(self, row: bytes) -> frozenset[str]:
        return frozenset((self._store.get(row) or b"").decode().split())

    def _note(self, unchecked: frozenset[str]) -> None:
        if unchecked != self._unchecked:
            self._unchecked = unchecked
            self._store.put(rows.UNCHECKED_PEERS, "\n".join(sorted(unchecked)).encode())


PAUSE_MIN_S: Final = 0.1
PAUSE_MAX_S: Final = 2.0
AGREED_PAUSE_S: Final = 30.0


class CatalogExchange(Scheduled):
    """The exchanges of one node. `news` is what it has heard, until its data center's catalog has that."""

    def __init__(self, kernel: Kernel, bus: BusLink, newcomers: Newcomers) -> None:
        self._cluster = kernel.cluster
        self._step = kernel.step
        self._bus = bus
        self.newcomers = newcomers
        self.news: Catalog = ()
        self._own: Catalog = ()
        self._document = b"{}"
        #: The data centers whose catalog is needed here, and those whose cluster version has none.
        self._needed: set[str] = set()
        self._too_old: set[str] = set()
        #: By data center: its catalog as last heard, when to tell it next, and the pause after that.
        self._heard: dict[str, dict[str, Definition]] = {}
        self._tell_at: dict[str, float] = {}
        self._pause_s: dict[str, float] = {}
        self._next_at: float | None = None
        self._turn = sum(self._cluster.node.encode())
        self.follow()

    def follow(self) -> None:
        """Tell the other data centers soon if the catalog, or they, have changed."""
        own = tuple([one.public() for one in self._cluster.ring.topology.buckets])
        asked = self._needed.union(self.newcomers.unchecked)
        peers = [name for name in self._cluster.peers if own or name in asked]
        if own == self._own and peers == [*self._tell_at]:
            return
        self._own, self._document = own, json.dumps(fields_of_catalog(own)).encode()
        self._heard = {name: heard for name, heard in self._heard.items() if name in peers}
        self._tell_at = dict.fromkeys(peers, 0.0)
        self._pause_s = dict.fromkeys(peers, PAUSE_MIN_S)
        self._next_at = self._step.now.monotonic_s if peers else None

    def catch_up_with(self, datacenter: str) -> bool:
        """Return whether this node has the shards of all buckets that a data center has told of; ask it if need be."""
        cluster = self._cluster
        if not cluster.features.catalog or datacenter in self._too_old:
            return True
        if datacenter not in self._needed:
            self._needed.add(datacenter)
            self.follow()
        is_purging = any(name.encode() in cluster.shards.void for name in cluster.buckets)
        return datacenter in self._heard and not self.news and not is_purging

    def version_seen(self, datacenter: str, cluster_version: int) -> None:
        """Note the cluster version of another data center: without a catalog it does not answer."""
        if not features_of(cluster_version).catalog:
            self._too_old.add(datacenter)
        else:
            self._too_old.discard(datacenter)

    def unaware(self, definition: Definition) -> list[str]:
        """Return the data centers that are not known to have the options of a definition, or its drop."""
        wanted = replace(definition, holdings=())
        return [name for name in self._cluster.peers if not self._has(name, wanted)]

    def received(self, node: str, message: CatalogNews) -> None:
        """Take the catalog of another data center.

        Raises:
            ProtocolError: it is malformed.
        """
        if not self._cluster.features.catalog:
            return
        try:
            fields = json.loads(message.catalog)
        except (ValueError, RecursionError):
            raise ProtocolError("a bucket catalog must be JSON") from None
        heard = tuple([one.public() for one in catalog_from(fields)])
        datacenter = self._bus.datacenter_of(node)
        if not may_merge(self._cluster.ring.topology, self._cluster.peer_topologies.get(datacenter), heard):
            return
        self._heard[datacenter] = {one.name: one for one in heard}
        heard = self.newcomers.accepted(datacenter, heard)
        if not self._own:
            self.follow()
        if joined_catalogs(self._own, heard) != self._own:
            self.news = joined_catalogs(self.news, heard)
        if not message.is_reply and self._bus.has_room(node):
            self._bus.send(node, CatalogNews(self._document, True))

    def next_timer(self) -> float | None:
        """Return when a data center is told next."""
        return self._next_at

    def run_due(self) -> None:
        """Tell the data centers whose turn it is."""
        now_s = self._step.now.monotonic_s
        if self._next_at is None or now_s < self._next_at:
            return
        self._turn += 1
        for name in [name for name, at_s in self._tell_at.items() if at_s <= now_s]:
            nodes, pause_s = self._bus.nodes_of(name), self._pause_s[name]
            if nodes and self._cluster.features.catalog:
                self._bus.send(nodes[self._turn % len(nodes)], CatalogNews(self._document, False))
            is_heard = name in self._heard and name not in self.newcomers.unchecked
            is_agreed = is_heard and all(self._has(name, one) for one in self._own)
            self._tell_at[name] = now_s + (AGREED_PAUSE_S if is_agreed else pause_s)
            self._pause_s[name] = min(2 * pause_s, PAUSE_MAX_S)
        self._next_at = min(self._tell_at.values())

    def _has(self, datacenter: str, definition: Definition) -> bool:
        heard = self._heard.get(datacenter, {}).get(definition.name)
        return heard is not None and (heard == definition or heard.joined(definition) == heard)
