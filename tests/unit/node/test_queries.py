"""Queries at a node: as consistent as a whole read, without sending or parsing a large entry."""

from dataclasses import replace
from typing import Any

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.encoding import cbor
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.wire.client_messages import ErrorReply, QueryReply, QueryRequest
from tests.unit.node.several_nodes import CLIENT, Cluster, is_write
from tests.unit.node.test_large_entries import all_equal, sent_bytes

SET = identity_of("default", "set", "tags")
NEW, OTHER = b"\x63new", b"\x65other"
MEMBERS = [cbor.encode_value(f"member-{number}") for number in range(500)]


def cluster_with(size: int) -> Cluster:
    cluster = Cluster()
    cluster.mutate("add", *MEMBERS[:size], key=SET)
    cluster.mutate("add", MEMBERS[0], key=SET)  # the first change is too large to be kept
    return cluster


def ask(cluster: Cluster, at: str, level: str, *query: object, key: bytes = SET) -> Any:
    cluster.sent.clear()
    cluster.handle(at, Received(CLIENT, 0, [QueryRequest(1, key, [[], *query], level, 1000)]))
    reply = cluster.answers.pop()
    return cbor.decode_value(reply.result) if isinstance(reply, QueryReply) else reply


def add_only_at(cluster: Cluster, node: str, *members: bytes) -> None:
    cluster.loses = lambda sender, receiver, message: is_write(message)
    for member in members:
        cluster.mutate("add", member, key=SET, at=node, level="ONE")
    cluster.loses = lambda *_: False


@pytest.mark.parametrize("size", [3, 500])
def test_every_node_answers_at_every_level_without_the_entry(size: int) -> None:
    cluster = cluster_with(size)
    for level in ("ANY", "ONE", "SLOPPY_QUORUM", "LOCAL_QUORUM", "LOCAL_ALL", "EACH_QUORUM", "ALL"):
        for node in cluster.names:
            assert ask(cluster, node, level, "has", MEMBERS[1], NEW) == [True, False]
            assert sent_bytes(cluster) < 600
            assert ask(cluster, node, level, "size", key=identity_of("default", "map", "absent")) == 0
    assert "requires a register" in ask(cluster, cluster.homes[0], "LINEARIZABLE", "size").fields[0]


@pytest.mark.parametrize("size", [3, 500])
def test_a_quorum_query_merges_and_repairs_replicas_that_differ(size: int) -> None:
    cluster = cluster_with(size)
    first, second, _ = cluster.homes
    add_only_at(cluster, first, NEW)
    add_only_at(cluster, second, OTHER)
    assert ask(cluster, first, "ONE", "has", NEW, OTHER) == [True, False]
    assert ask(cluster, first, "LOCAL_ALL", "size") == size + 2
    assert sent_bytes(cluster) < 2_000
    assert len(Entry.from_bytes(all_equal(cluster, SET)).state.members) == size + 2


def test_a_replica_that_is_far_behind_gets_the_whole_entry_before_the_answer() -> None:
    cluster = cluster_with(500)
    add_only_at(cluster, cluster.homes[0], *(cbor.encode_value(number) for number in range(70)))
    assert ask(cluster, cluster.homes[0], "LOCAL_ALL", "size") == 570
    assert cluster.counted("deltas_refused") == 2 * 3
    all_equal(cluster, SET)


def test_no_answer_is_given_before_a_quorum_holds_it() -> None:
    cluster = cluster_with(500)
    add_only_at(cluster, cluster.homes[0], NEW)
    cluster.loses = lambda sender, receiver, message: is_write(message)
    cluster.handle(cluster.homes[0], Received(CLIENT, 0, [QueryRequest(99, SET, [[], "size"], "LOCAL_QUORUM", 400)]))
    cluster.run(0.5)
    assert [(type(reply), reply.code) for reply in cluster.answers if reply.id == 99] == [(ErrorReply, "read_timeout")]


@pytest.mark.parametrize("level", ["ONE", "LOCAL_QUORUM"])
def test_members_expire_between_queries(level: str) -> None:
    cluster = cluster_with(500)
    cluster.mutate("add", NEW, key=SET, ttl_ms=500)
    cluster.mutate("add", OTHER, key=SET, ttl_ms=1000)
    for size, has in ((502, [True, True]), (501, [False, True]), (500, [False, False])):
        assert ask(cluster, cluster.homes[1], level, "size") == size
        assert ask(cluster, cluster.homes[1], level, "has", NEW, OTHER) == has
        cluster.run(0.5)


@pytest.mark.parametrize(
    "query", [[], ["nope"], ["size", 1], ["has", "text"], ["scores", NEW], ["has", *[NEW] * 10_001]]
)
def test_a_wrong_query_is_refused(query: list[object]) -> None:
    cluster = Cluster()
    assert ask(cluster, cluster.homes[0], "ONE", *query).code == "invalid_request"


def test_a_change_of_several_scores_waits_for_the_cluster_version() -> None:
    cluster = Cluster()
    cluster.topology = replace(cluster.topology, cluster_version=2)
    for name in cluster.names:
        cluster.start(name)
    cluster.run(1)
    board = identity_of("default", "board", "game")
    assert "needs cluster version 3" in cluster.try_to_mutate("set", NEW, 1, OTHER, 2, key=board).fields[0]
    cluster.mutate("set", NEW, 1, key=board)
