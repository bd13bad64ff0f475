"""A value does not end before its time: not for a watcher of a fast clock, nor while its renewal is out of reach."""

import pytest

from crdtkv.config.model import CollectionConfig
from crdtkv.node.kernel.events import Received
from crdtkv.wire.client_messages import WatchRequest
from crdtkv.wire.node_messages import ClockReply, ClockRequest
from tests.unit.node import several_nodes
from tests.unit.node.several_nodes import CLIENT, Cluster, Ring, config
from tests.unit.node.test_watching_replicas import ALL, Watcher, value_of

VALUE = b"v" * 2000


def test_a_watch_at_a_node_that_starts_with_a_fast_clock_ends_with_the_live_value():
    cluster = Cluster(config(3, gossip={"interval_s": 0.5}))
    cluster.mutate("put", b"live", ttl_ms=3_600_000)
    cluster.stop("eu-2")
    cluster.wall_offset_ms["eu-2"] = 7_200_000
    cluster.loses = lambda _, __, message: isinstance(message, ClockRequest | ClockReply)
    cluster.start("eu-2")
    watcher = Watcher(cluster, "eu-2")
    cluster.handle("eu-2", Received(CLIENT, 0, [WatchRequest(1, [b"default\0register\0"], ALL, b"", 100, 0)]))
    reply = cluster.answers.pop()
    watcher.cursor, watcher.told = reply.cursor, [value_of(entry) for _, entry in reply.rows]
    cluster.loses = lambda *_: False  # the witnesses answer just after the poll
    cluster.run(5)
    assert not cluster.read(at="eu-2", level="ONE").is_tombstone
    watcher.catch_up()
    assert watcher.told[-1] == b"live"


@pytest.mark.long
def test_a_persist_at_a_node_that_is_taken_over_keeps_the_value(monkeypatch):
    monkeypatch.setattr(
        several_nodes, "config", lambda *a, **k: config(*a, **k).model_copy(update={"collection": CollectionConfig()})
    )
    ring = Ring(membership={"remove_after_s": 30.0}, gossip={"interval_s": 0.5})
    writer, _, absent = ring.homes
    ring.mutate("put", VALUE, ttl_ms=60_000, at=writer)
    ring.loses = lambda sender, receiver, _: absent in (sender, receiver)
    assert ring.mutate("set_expiry", ttl_ms=0, at=absent, level="ONE").value == b"\x01"
    ring.stop(absent)
    ring.loses = lambda *_: False
    ring.run(100)
    ring.start(absent)
    ring.run(20)
    assert [VALUE in ring.stored(name) for name in ring.homes] == 3 * [True]
    assert not ring.read().is_tombstone
