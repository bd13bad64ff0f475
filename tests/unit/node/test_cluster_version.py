"""The version of a cluster: operations that earlier packages do not support wait until it is raised."""

from dataclasses import replace

import pytest

from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.version import CLUSTER_VERSION
from crdtkv.wire.client_messages import ErrorReply, MutateReply, StatusReply, UpgradeRequest
from crdtkv.wire.messages import Message
from tests.unit.node.several_nodes import CLIENT, Ring

KEY = identity_of("default", "lww", "session")


@pytest.fixture
def ring() -> Ring:
    """Nodes that were upgraded, in a cluster of the first version."""
    ring = Ring(3)
    ring.topology = replace(ring.topology, cluster_version=1)
    for name in ring.names:
        ring.stop(name)
        ring.start(name)
    ring.run(3)
    ring.mutate("put", cbor.encode_value("ada"), key=KEY)
    return ring


def touch(ring: Ring) -> Message:
    return ring.try_to_mutate("touch", key=KEY, ttl_ms=60_000)


def upgrade(ring: Ring, version: int) -> Message:
    ring.handle("eu-2", Received(CLIENT, 0, [UpgradeRequest(1, version)]))
    return ring.answers.pop()


def test_an_operation_waits_until_the_cluster_is_upgraded(ring: Ring) -> None:
    refusal = touch(ring)
    assert isinstance(refusal, ErrorReply)
    assert refusal.code == "invalid_request"
    assert "touch needs cluster version 2, but the cluster is at version 1" in str(refusal.fields)
    assert isinstance(upgrade(ring, 2), StatusReply)
    assert isinstance(touch(ring), MutateReply)
    epoch = ring.topology.epoch
    assert isinstance(upgrade(ring, 2), StatusReply)
    assert ring.topology.epoch == epoch, "raised twice is raised once"


@pytest.mark.parametrize("version", [0, CLUSTER_VERSION + 1])
def test_a_version_that_the_node_does_not_support_is_refused(ring: Ring, version: int) -> None:
    assert isinstance(upgrade(ring, version), ErrorReply)
    assert ring.topology.cluster_version == 1


def test_the_version_is_not_lowered(ring: Ring) -> None:
    upgrade(ring, 2)
    assert isinstance(upgrade(ring, 1), ErrorReply)
    assert ring.topology.cluster_version == 2
