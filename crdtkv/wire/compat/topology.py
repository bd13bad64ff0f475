"""`TopologyReply.elsewhere`, the one place in that message where 0.2.0 clients skip what they do not know.

It is `[[datacenter, [[host, port]…]]…]`, followed by `["buckets", JSON]`, `["ring_version", number]` and
`["cluster_version", number]`. From cluster version 5, `["forwarded", JSON]` and `["life", id, cluster id]` may
precede the versions.
"""

import json
from typing import Any, NamedTuple

from crdtkv.wire.client_messages import TopologyReply


class Details(NamedTuple):
    """The `addresses` of nodes of the other data centers, the descriptions of the `buckets` by name, and two versions.

    `forwarded` has, by bucket, the ring label (`attempts`) and the replication factor of the data center that gets its
    writes. An older node sends neither that nor buckets (None), and no versions (0).
    """

    addresses: dict[str, list[tuple[str, int]]]
    buckets: dict[str, Any] | None
    ring_version: int
    cluster_version: int
    forwarded: dict[str, list[int]] | None = None
    #: The identities of the data center and of its cluster (`ring.lives`); "" if unknown, or not settled yet.
    datacenter_id: str = ""
    cluster_id: str = ""
    #: As `forwarded`, for the other data center that decides a bucket; from cluster version 6.
    deciders: dict[str, list[int]] | None = None

    def to_wire(self) -> list[object]:
        """Return the field."""
        items: list[object] = [[name, [[*one] for one in addresses]] for name, addresses in self.addresses.items()]
        if self.buckets is not None:
            items.append(["buckets", json.dumps(self.buckets).encode()])
        if self.forwarded:
            items.append(["forwarded", json.dumps(self.forwarded).encode()])
        if self.deciders:
            items.append(["deciders", json.dumps(self.deciders).encode()])
        if self.datacenter_id:
            items.append(["life", self.datacenter_id, self.cluster_id])
        return [*items, ["ring_version", self.ring_version], ["cluster_version", self.cluster_version]]


def details_in(reply: TopologyReply) -> Details:
    """Return the details that a node has sent, without malformed ones."""
    addresses: dict[str, list[tuple[str, int]]] = {}
    buckets, forwarded, deciders, versions = None, None, None, {}
    life = "", ""
    for item in reply.elsewhere or ():
        match item:
            case ["buckets", bytes() as document]:
                buckets = dict(json.loads(document))
            case ["forwarded", bytes() as document]:
                forwarded = dict(json.loads(document))
            case ["deciders", bytes() as document]:
                deciders = dict(json.loads(document))
            case ["life", str() as datacenter_id, str() as cluster_id]:
                life = datacenter_id, cluster_id
            case [str() as name, int() as version]:
                versions[name] = version
            case [str() as name, list() as listed]:
                addresses[name] = [(one[0], one[1]) for one in listed if _is_address(one)]
    ring_version, cluster_version = versions.get("ring_version", 0), versions.get("cluster_version", 0)
    return Details(addresses, buckets, ring_version, cluster_version, forwarded, life[0], life[1], deciders)


def _is_address(item: object) -> bool:
    match item:
        case [str(), int()]:
            return True
    return False
