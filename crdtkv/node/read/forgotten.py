"""`Forgotten`: tells a client which actors of a causal context were forgotten with a collected tombstone.

To a replica, a write whose tombstone is gone looks like one that has yet to arrive, and a client that has seen it would
wait for ever. The horizon cannot tell the two apart: it advances while old writes are still being repaired, and a
tombstone may be read a moment before it goes. So the coordinator asks every node of the data centers that store the
bucket. An actor is forgotten if none has a write of it in an entry or a hint of the key. No node continues such an
actor in the key (`replica.write_actor`), except at a rank that covers its earlier writes.

All nodes are asked twice, because a hint may move from one that answers late to one that has answered. The nodes of the
actors are asked before that, which ends most searches for a write that is merely late.

In a bucket without a horizon nothing counts as forgotten: a write that is missing there was lost.
"""

from collections.abc import Container
from functools import partial
from typing import Any, Final, NamedTuple

from crdtkv.causality.context import MAX_CLIENT_BYTES
from crdtkv.errors import CrdtkvError, InvalidRequest, Overloaded
from crdtkv.ids import node_of
from crdtkv.node.geo_rpc.bus_link import AllNodes, BusLink
from crdtkv.node.handoff.hints import Hints
from crdtkv.node.kernel.events import Peer
from crdtkv.node.kernel.kernel import Kernel
from crdtkv.node.kernel.keys import KeyCheck, PlacedKey
from crdtkv.node.replica.horizons import Horizons
from crdtkv.node.replica.stored_entries import StoredEntries
from crdtkv.node.tombstone_gc.canvass import Canvass
from crdtkv.ring.token import bucket_in
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.collection_messages import ForgottenReply, ForgottenRequest
from crdtkv.wire.messages import Message

#: Further searches are refused with `Overloaded`.
SEARCHES_MAX: Final = 256
FULL_ROUNDS: Final = 2


class _Search(NamedTuple):
    """The request of a client, and the `nodes` that may have its key."""

    client: Peer
    id: int
    key: PlacedKey
    nodes: list[str]


class Forgotten:
    """The searches of one node, and its answers to others. `proposed` are the storage keys with an open proposal."""

    def __init__(
        self,
        kernel: Kernel,
        bus: BusLink,
        keys: KeyCheck,
        entries: StoredEntries,
        hints: Hints,
        proposed: Container[bytes],
        horizons: Horizons,
    ) -> None:
        self._kernel = kernel
        self._cluster = kernel.cluster
        self._all = AllNodes(kernel, bus)
        self._keys = keys
        self._entries = entries
        self._hints = hints
        self._proposed = proposed
        self._horizons = horizons
        self._searches = 0

    def search(self, client: Peer, request: ForgottenRequest) -> None:
        """Answer a client; with no actor if any node is silent."""
        try:
            key, actors = self._keys.from_client(request.identity), _actors_in(request)
            if self._searches >= SEARCHES_MAX:
                raise Overloaded("too many contexts are being checked at once: retry")
        except CrdtkvError as error:
            self._kernel.step.effects.send(client, ErrorReply.of(request.id, error))
            return
        self._searches += 1
        search, writers = _Search(client, request.id, key, self._nodes_of(key)), {node_of(one) for one in actors}
        self._ask(search, [node for node in search.nodes if node in writers], actors, FULL_ROUNDS)

    def answer(self, node: str, request: ForgottenRequest) -> None:
        """Answer a node of any data center.

        Raises:
            CrdtkvError: the request is malformed, or its bucket is unknown.
        """
        key, actors = self._keys.from_client(request.identity), _actors_in(request)
        asks_all = all(name in request.nodes for name in self._nodes_of(key))
        self._all.send(node, ForgottenReply(request.id, [*self._absent(key, actors)] if asks_all else []))

    def received(self, node: str, message: Message) -> bool:
        """Handle a message from another data center; return False if it is none of a search. Raises as `answer`."""
        if isinstance(message, ForgottenRequest) and self._kernel.step.effects.has_room_for(node):
            self.answer(node, message)
        elif isinstance(message, ForgottenReply) and (call := self._kernel.calls.get(message.id)) is not None:
            call.answered(node, message)
        return isinstance(message, ForgottenRequest | ForgottenReply)

    def _ask(self, search: _Search, nodes: list[str], actors: list[str], rounds_left: int) -> None:
        if self._cluster.node in search.nodes:
            actors = self._absent(search.key, actors)
        if not actors or not search.nodes or not set(search.nodes).isdisjoint(self._all.unreachable):
            self._end(search, [])
            return
        others = [node for node in nodes if node != self._cluster.node]
        heard = partial(self._heard, search, len(others), actors, rounds_left)
        request = ForgottenRequest(0, search.key.identity, [*actors], [*search.nodes])
        Canvass(self._kernel, self._all, ForgottenReply, heard).ask(others, lambda _, id_: request._replace(id=id_))

    def _heard(self, search: _Search, asked: int, actors: list[str], rounds_left: int, replies: dict[str, Any]) -> None:
        left = [actor for actor in actors if sum([actor in reply.actors for reply in replies.values()]) == asked]
        if rounds_left:
            self._ask(search, search.nodes, left, rounds_left - 1)
        else:
            self._end(search, left)

    def _end(self, search: _Search, actors: list[str]) -> None:
        self._searches -= 1
        self._kernel.step.effects.send_when_durable(search.client, ForgottenReply(search.id, [*actors]))

    def _absent(self, key: PlacedKey, actors: list[str]) -> list[str]:
        """Return the actors that are forgotten as far as this node can tell."""
        storage_key = key.storage_key
        if not self._horizons.of(bucket_in(storage_key).decode()) or storage_key in self._proposed:
            return []
        held = [entry for entry in (self._entries.get(storage_key), self._hints.held(storage_key)) if entry is not None]
        return [actor for actor in actors if not any(entry.context.highest(actor) for entry in held)]

    def _nodes_of(self, key: PlacedKey) -> list[str]:
        """Return the nodes of the data centers that store a key."""
        cluster = self._cluster
        placement = cluster.shards.placement_of(key.shard)
        if placement is None:
            return []
        nodes = [cluster.node, *self._all.others]
        return [node for node in nodes if placement.includes(cluster.peer_of.get(node, cluster.datacenter))]


def _actors_in(request: ForgottenRequest) -> list[str]:
    actors = [actor for actor in request.actors if isinstance(actor, str)]
    if len(actors) != len(request.actors) or sum([max(len(actor), 16) for actor in actors]) > MAX_CLIENT_BYTES:
        raise InvalidRequest("the actors must be those of one causal context")
    return actors
