"""`HintSearch`: asks all nodes whether they keep hints for some keys, as pruning needs to know.

It uses the messages by which releases before cluster version 5 collected tombstones key by key; `lost_fence` does too.
Their requests for consent get none, so collection pauses during a rolling upgrade.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from crdtkv.errors import ProtocolError
from crdtkv.hashing import DIGEST_BYTES
from crdtkv.node.geo_rpc.bus_link import AllNodes, BusLink
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.replica.fence import CollectionFence
from crdtkv.node.tombstone_gc.canvass import Canvass
from crdtkv.node.tombstone_gc.stability import Stability
from crdtkv.wire.node_messages import TombstonesReply, TombstonesRequest

#: In place of the digest of a tombstone: the question is only whether a node is free of hints for the key.
NO_TOMBSTONE: Final = bytes(DIGEST_BYTES)


class HintSearch:
    """The searches of one node, and its answers to those of others."""

    def __init__(self, kernel: Kernel, bus: BusLink, stability: Stability, fence: CollectionFence) -> None:
        self._kernel = kernel
        self._bus = bus
        self._stability = stability
        self._fence = fence

    def find_unhinted(self, storage_keys: list[bytes], found: Callable[[frozenset[bytes]], None]) -> None:
        """Call `found` with the keys for which no node keeps a hint, at most once for each placement."""
        for nodes, keys in self._unhinted(storage_keys):
            if not nodes.unreachable:
                others = nodes.others
                canvass = Canvass(self._kernel, nodes, TombstonesReply, partial(_ended, keys, len(others), found))
                canvass.ask(others, partial(self._request, others, keys))

    def answer(self, request: TombstonesRequest) -> TombstonesReply:
        """Return this node's fence, and the keys for which it keeps no hint.

        Raises:
            ProtocolError: the request is malformed.
        """
        asked: list[bytes] = []
        for item in request.tombstones:
            match item:
                case [bytes() as storage_key, bytes() as digest, int()] if len(digest) == DIGEST_BYTES:
                    if digest == NO_TOMBSTONE:
                        asked.append(storage_key)
                case _:
                    raise ProtocolError("a tombstone is [storage key, 16 bytes, timestamp]")
        self._fence.heard(request.fence)
        unhinted: list[object] = []
        for nodes, keys in self._unhinted(asked):
            if all(name in request.nodes for name in nodes.others):  # else the sender has an older ring
                unhinted += keys
        return TombstonesReply(request.id, self._fence.number if self._fence.is_known else None, [], unhinted)

    def _request(self, others: list[str], keys: list[bytes], name: str, number: int) -> TombstonesRequest:
        asked: list[object] = [[key, NO_TOMBSTONE, 0] for key in keys]
        return TombstonesRequest(number, self._fence.number, [self._kernel.cluster.node, *others], asked)

    def _unhinted(self, storage_keys: list[bytes]) -> list[tuple[AllNodes, list[bytes]]]:
        """Return the keys that have no hint here, grouped by the nodes of their data centers."""
        cluster = self._kernel.cluster
        groups: dict[tuple[str, ...], list[bytes]] = {}
        for key in storage_keys:
            placement = cluster.shards.placement_of(cluster.shards.shard_of(key))
            if placement is not None and placement.includes(cluster.datacenter) and self._stability.is_unhinted(key):
                groups.setdefault(placement.datacenters, []).append(key)
        return [(AllNodes(self._kernel, self._bus, datacenters), keys) for datacenters, keys in groups.items()]


def _ended(keys: list[bytes], asked: int, found: Callable[[frozenset[bytes]], None], replies: dict[str, Any]) -> None:
    if len(replies) == asked:
        answers = [[key for key in reply.agreed if type(key) is bytes] for reply in replies.values()]
        found(frozenset(keys).intersection(*answers))
