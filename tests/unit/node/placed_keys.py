"""Requests to a `World` for a key of a bucket with a placement."""

from typing import Any

from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.ring.token import storage_key_of
from crdtkv.storage import rows
from crdtkv.wire.client_messages import (
    MutateRequest,
)
from tests.unit.node.several_nodes import CLIENT
from tests.unit.node.two_datacenters import NAMES, World

KEY = identity_of("there", "register", "user:1")
ADA = cbor.encode_value("Ada")
EU, US = NAMES[:3], NAMES[3:]


def ask(world: World, at: str, request: Any) -> Any:
    """Send a request of a client; return what becomes of it."""
    number = len(world.outcomes) + 1
    outcome = world.expect(number)
    world.step(at, Received(CLIENT, 0, [request._replace(id=number)]))
    return outcome


def answered(world: World, at: str, request: Any, within_s: float = 10.0) -> Any:
    """Send a request, and return its answer."""
    outcome = ask(world, at, request)
    until_s = world.now_s + within_s
    while outcome.answer is None and world.now_s < until_s:
        world.flow()
        if outcome.answer is None:
            world.wait(0.25)
    return outcome.answer


def put(identity: bytes = KEY, level: str = "LOCAL_QUORUM", timeout_ms: int = 4000) -> MutateRequest:
    return MutateRequest(0, identity, "put", [ADA], None, 0, level, timeout_ms)


def holders(world: World, identity: bytes = KEY) -> list[str]:
    """Return the nodes that have a key on disk."""
    row = rows.data_row(storage_key_of(identity))
    return [name for name, store in world.stores.items() if store.get(row) is not None]
