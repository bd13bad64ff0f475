"""Requests that add and remove a data center of a `World`, and writes beside them."""

from dataclasses import replace
from functools import reduce
from typing import Any

from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import PeerTopology, Received
from crdtkv.ring.peers import without_peer
from crdtkv.wire.client_messages import (
    DatacenterRequest,
    MutateRequest,
    StatusReply,
)
from crdtkv.wire.messages import Message
from tests.unit.node.several_nodes import CLIENT
from tests.unit.node.two_datacenters import NAMES, World

EU, US = NAMES[:3], NAMES[3:]
US_NODES = [[name, "127.0.0.1", 7500 + number] for number, name in enumerate(US, 1)]


def ask(world: World, name: str, request: Any, *fields: Any) -> Message:
    number = len(world.outcomes) + 1
    outcome = world.expect(number)
    world.step(name, Received(CLIENT, 0, [request(number, *fields)]))
    world.flow()
    assert outcome.answer is not None
    return outcome.answer


def change(world: World, name: str, kind: str, of: str, *described: Any) -> Message:
    return ask(world, name, DatacenterRequest, kind, of, *described)


def add_us(world: World) -> None:
    for name in US:
        assert isinstance(change(world, name, "fill", "us"), StatusReply)
    for name in EU:  # all of them, as an operator's program does: one of them makes the change
        assert isinstance(change(world, name, "add", "us", "nats://us:4222", US_NODES), StatusReply)


def put(world: World, name: str, key: str, level: str = "LOCAL_QUORUM") -> Message:
    value = cbor.encode_value("books")
    return ask(world, name, MutateRequest, identity(key), "put", [value], None, 0, level, 4000)


def identity(key: str) -> bytes:
    return identity_of("default", "register", key)


def hears(world, datacenter, *removed):
    """Give us-1 the document of a data center that has removed others; return why it stops, if it does."""
    document = replace(world.config.first_topology("eu"), datacenter=datacenter)
    if datacenter != "eu":
        document = replace(document, nodes=(replace(document.nodes[0], name=f"{datacenter}-1"),))
    return world.step("us-1", PeerTopology(reduce(without_peer, removed, document))).stop
