"""The topology document: the nodes of the ring of one data center, under an epoch.

It also names the data centers that were added to the cluster, or removed from it, while it runs (`ring.peers`); all
others are those of the configuration. And it says how far a change of the ring has come (`ring.changes`),
which buckets operators have created, altered or dropped (`ring.catalog`), which are being restored (`ring.restores`),
and whose document it is (`ring.lives`).

The document is agreed, not gossiped: one JSON document per data center, changed only by compare-and-set, each change
with the next epoch. Every frame between nodes carries the epoch, and a replica refuses requests of another epoch, so
that two nodes with different placements of a key never count for one quorum.
"""

import json
from collections.abc import Sequence
from dataclasses import dataclass, replace
from typing import Any, Self

from crdtkv.errors import ProtocolError
from crdtkv.features import Features, features_of
from crdtkv.ids import MAX_EPOCH
from crdtkv.ring.catalog import Catalog, catalog_from, fields_of_catalog
from crdtkv.ring.lives import ORIGINAL, Life, life_from
from crdtkv.ring.restores import NO_RESTORES, Restores, restores_from
from crdtkv.ring.token import MAX_PARTITIONS
from crdtkv.version import CLUSTER_VERSION

MAX_WEIGHT = 64
MAX_PORT = 65_535
#: The phases of a change of the ring (`ring.changes`); "" if there is none.
FILLING, JOINT = _PHASES = ("filling", "joint")
#: The states of data centers (`DatacenterChange`).
ADDED, REMOVED, LEAVING, STAYING = _STATES = ("added", "removed", "leaving", "staying")


class NewerCluster(ProtocolError):
    """A topology document is of a cluster version that this package does not support."""


@dataclass(frozen=True, slots=True)
class RingNode:
    """One node as the ring sees it; `weight` is its share of the data relative to others, 0 for none.

    While the ring changes, `next_weight` is the weight after that, None if it stays. A node that `leaves` is removed
    from the document when it has given away everything; one that `is_lost` with the change, because it does not return.
    One that has been down for long may be *taken over*: it has weight 0, and gets `weight_back` when it is up again.
    `points_of` is the name that its points on the ring are hashed from, "" for its own.

    `incarnation` is that of the node's disk, in 16 hexadecimal digits, "" until the node has entered it. A *learner*
    has its place, takes writes, and counts in no quorum: its disk may lack earlier writes. `replaces` is the
    incarnation of the last disk that counted before this one, "" if there was none.
    """

    name: str
    host: str
    port: int
    zone: str
    weight: float
    incarnation: str = ""
    is_learner: bool = False
    replaces: str = ""
    next_weight: float | None = None
    leaves: bool = False
    is_lost: bool = False
    points_of: str = ""
    weight_back: float = 0.0

    @property
    def is_absent(self) -> bool:
        """Whether a change of the ring does not wait for this node: it is lost, or taken over."""
        return self.is_lost or (self.weight_back > 0 and not self.weight_after)

    @property
    def is_new(self) -> bool:
        """Whether this node was added to a running ring, and has yet to enter its disk."""
        return not (self.incarnation or self.weight or self.weight_back)

    @property
    def weight_after(self) -> float:
        """The weight after the change that is under way, if there is one."""
        return self.weight if self.next_weight is None else self.next_weight

    @property
    def address(self) -> str:
        """The `host:port` that nodes and clients connect to."""
        return f"{self.host}:{self.port}"


@dataclass(frozen=True, slots=True)
class PeerNode:
    """One node of another data center, with its address for clients."""

    name: str
    host: str
    port: int


@dataclass(frozen=True, slots=True)
class PeerDatacenter:
    """Another data center: the address of its NATS server as this one reaches it, and its nodes."""

    name: str
    nats_url: str
    nodes: tuple[PeerNode, ...]


@dataclass(frozen=True, slots=True)
class DatacenterChange:
    """The last change of one data center; `since` is the epoch of the document in which it was made.

    Another data center was `ADDED`, and is described, or `REMOVED`. The one of the document is `LEAVING`, because it is
    about to be removed, or `STAYING` after all.
    """

    name: str
    since: int
    state: str
    nats_url: str = ""
    nodes: tuple[PeerNode, ...] = ()

    @classmethod
    def from_fields(cls, name: Any, since: Any, state: Any, nats_url: Any = "", nodes: Sequence[Any] = ()) -> Self:
        """Build it from the fields of a JSON document, `nodes` as `[[name, host, port]…]`.

        The types are checked here: a compiled function would take True for a number, and end with an error for others.

        Raises:
            ProtocolError: they describe no change.
        """
        if state not in _STATES or type(since) is not int or not 0 < since < MAX_EPOCH:
            raise ProtocolError("a data center must have an epoch and a state: added, removed, leaving or staying")
        if not _is_text(name) or not _is_text(nats_url):
            raise ProtocolError("a data center's name and NATS address must be strings")
        if not all(map(_is_peer_node, nodes)) or bool(nodes) != (state == ADDED):
            raise ProtocolError(
                f"a new data center must have nodes, each with a name, a host and a port from 1 to {MAX_PORT}"
            )
        return cls(name, since, state, nats_url, tuple([PeerNode(*row) for row in nodes]))


@dataclass(frozen=True, slots=True)
class Topology:
    """The ring of one data center; `epoch` counts its changes from 1.

    `datacenters` are the changes of data centers since the cluster was configured, by name. `ring_version` counts the
    steps of all changes of the ring; the last change is in `phase`, and the `ready` nodes have done their part in it.
    `cluster_version` says which operations clients may use (`crdtkv.version`). `buckets` is the catalog.
    """

    cluster: str
    datacenter: str
    epoch: int
    partitions: int
    replication_factor: int
    nodes: tuple[RingNode, ...]
    datacenters: tuple[DatacenterChange, ...] = ()
    ring_version: int = 0
    phase: str = ""
    ready: tuple[str, ...] = ()
    cluster_version: int = 1
    buckets: Catalog = ()
    life: Life = ORIGINAL
    restores: Restores = NO_RESTORES

    @property
    def added(self) -> tuple[PeerDatacenter, ...]:
        """The other data centers that were added."""
        return tuple(
            PeerDatacenter(one.name, one.nats_url, one.nodes) for one in self.datacenters if one.state == ADDED
        )

    @property
    def removed(self) -> tuple[str, ...]:
        """The names of the data centers that were removed."""
        return tuple(one.name for one in self.datacenters if one.state == REMOVED)

    @property
    def is_leaving(self) -> bool:
        """Whether this data center takes no more writes of clients, because it is about to be removed."""
        return any(one.name == self.datacenter and one.state == LEAVING for one in self.datacenters)

    def node(self, name: str) -> RingNode | None:
        """Return the node of that name, None if there is none."""
        for node in self.nodes:
            if node.name == name:
                return node
        return None

    def with_node(self, changed: RingNode) -> "Topology":
        """Return the next topology, in which one node has changed."""
        nodes = tuple(changed if node.name == changed.name else node for node in self.nodes)
        return replace(self, epoch=self.epoch + 1, nodes=nodes)

    @property
    def features(self) -> Features:
        """What the cluster version enables."""
        return features_of(self.cluster_version)

    def for_clients(self) -> "Topology":
        """Return the document as clients need it, without changes that are under way."""
        nodes = [replace(node, next_weight=None, leaves=False, is_lost=False) for node in self.nodes]
        return Topology(self.cluster, self.datacenter, self.epoch, self.partitions, self.replication_factor, (*nodes,))

    def to_json(self) -> bytes:
        """Return the document as it is stored in the KV bucket, readable for operators.

        Older versions do not support some fields, so these are left out where they are empty.
        """
        fields = _fields_of(self)
        fields["nodes"] = [_fields_of(node) for node in self.nodes]
        fields["datacenters"] = [_fields_of(change) for change in self.datacenters]
        for node in fields["nodes"]:
            for name in ("replaces", "leaves", "is_lost", "points_of", "weight_back"):
                if not node[name]:
                    del node[name]
            if node["next_weight"] is None:
                del node["next_weight"]
        fields["buckets"] = fields_of_catalog(self.buckets)
        for name in ("ring_version", "phase", "ready", "buckets"):
            if not fields[name]:
                del fields[name]
        for change in fields["datacenters"]:
            change["nodes"] = [[node.name, node.host, node.port] for node in change["nodes"]]
        if not fields["datacenters"]:
            del fields["datacenters"]
        fields["life"] = _fields_of(self.life)
        if self.life == ORIGINAL:
            del fields["life"]
        fields["restores"] = self.restores.fields
        if self.restores == NO_RESTORES:
            del fields["restores"]
        if self.cluster_version == 1:
            del fields["cluster_version"]
        return json.dumps(fields, indent=1, sort_keys=True).encode()

    @classmethod
    def from_json(cls, document: bytes) -> "Topology":
        """Parse a document.

        Raises:
            NewerCluster: it is of a later version.
            ProtocolError: it is not a topology document.
        """
        try:
            fields: dict[str, Any] = json.loads(document)
            _check_version(fields)
            _check_numbers(fields)
            nodes = tuple(RingNode(**node) for node in fields.pop("nodes"))
            changes = tuple(DatacenterChange.from_fields(**change) for change in fields.pop("datacenters", ()))
            ready = tuple(fields.pop("ready", ()))
            buckets = catalog_from(fields.pop("buckets", {}))
            life = life_from(fields.pop("life")) if "life" in fields else ORIGINAL
            fields["restores"] = restores_from(fields["restores"]) if "restores" in fields else NO_RESTORES
            topology = cls(**fields, nodes=nodes, datacenters=changes, ready=ready, buckets=buckets, life=life)
        except (ValueError, TypeError, KeyError, AttributeError, RecursionError) as error:
            raise ProtocolError(f"not a topology document: {error}") from None
        topology._check()
        return topology

    def _check(self) -> None:
        """Refuse a document from which no ring can be built.

        Raises:
            ProtocolError: a field is out of range.
        """
        texts = [self.cluster, self.datacenter, *self.ready]
        for node in self.nodes:
            texts += [node.name, node.host, node.zone, node.incarnation, node.replaces, node.points_of]
            if not {type(node.is_learner), type(node.leaves), type(node.is_lost)} == {bool}:
                raise ProtocolError("the learner, leaving and lost flags must be booleans")
            if not all(0 <= weight <= MAX_WEIGHT for weight in (node.weight, node.weight_after, node.weight_back)):
                raise ProtocolError(f"a node's weight must be between 0 and {MAX_WEIGHT}, not {node.weight!r}")
        if not all(_is_text(text) for text in texts):
            raise ProtocolError("names, hosts and zones in a topology document must be strings")
        if self.partitions > MAX_PARTITIONS or self.partitions & (self.partitions - 1):
            raise ProtocolError(f"partitions must be a power of two up to {MAX_PARTITIONS}, not {self.partitions}")
        if not self.nodes or len({node.name for node in self.nodes}) != len(self.nodes):
            raise ProtocolError("a topology document must have at least one node, and node names must be unique")
        if not (any(node.weight for node in self.nodes) and any(node.weight_after for node in self.nodes)):
            raise ProtocolError("at least one node must have a weight above 0")
        if self.phase and self.phase not in _PHASES:
            raise ProtocolError(f"unknown ring change phase {self.phase!r:.40}")


def _fields_of(one: Any) -> dict[str, Any]:
    """Return the fields of a dataclass by name; `asdict` copies all values, which takes ten times as long."""
    return {name: getattr(one, name) for name in one.__dataclass_fields__}


def _check_version(fields: dict[str, Any]) -> None:
    """Refuse the document of a later version before its other fields are read: there may be new ones.

    Raises:
        NewerCluster: it is one.
        ProtocolError: its version is no number.
    """
    version = fields.get("cluster_version", 1)
    if type(version) is not int or version < 1:
        raise ProtocolError(f"the cluster version must be a positive integer, not {version!r:.40}")
    if version > CLUSTER_VERSION:
        raise NewerCluster(
            f"the cluster is at version {version}, but this release supports only up to {CLUSTER_VERSION}: install "
            "the version of crdtkv that the other nodes run"
        )


def _check_numbers(fields: dict[str, Any]) -> None:
    """Refuse a document whose numbers are something else or out of range: a compiled class would take True for 1.

    Raises:
        ProtocolError: there is one.
        KeyError: a field is missing.
    """
    nodes = fields["nodes"]
    numbers = [fields["epoch"], fields["partitions"], fields["replication_factor"], *[node["port"] for node in nodes]]
    numbers.append(fields.get("ring_version", 0) + 1)
    if not all(type(number) is int and 0 < number < MAX_EPOCH for number in numbers):
        raise ProtocolError(
            "epoch, partitions, replication factor and ports in a topology document must be positive integers"
        )
    for node in nodes:
        for weight in (node["weight"], node.get("next_weight", 0), node.get("weight_back", 0)):
            if type(weight) not in (int, float):
                raise ProtocolError(f"a node's weight must be a number, not {weight!r:.80}")


def _is_peer_node(row: Any) -> bool:
    """Return whether this is `[name, host, port]`."""
    if not isinstance(row, (list, tuple)) or len(row) != 3 or not _is_text(row[0]) or not _is_text(row[1]):
        return False
    return type(row[2]) is int and 0 < row[2] <= MAX_PORT


def _is_text(text: object) -> bool:
    """Return whether this is text that can be sent: JSON can hold half of a surrogate pair."""
    if type(text) is not str:
        return False
    try:
        text.encode()
    except UnicodeEncodeError:
        return False
    return True
