"""A page of a scan or a range gives the guarantees of a get: it outlasts a refusal, and repairs what it shows."""

from dataclasses import replace

import pytest

from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of, identity_prefix
from crdtkv.node.kernel.events import DiskSpace, Received, TopologyChanged
from crdtkv.node.read.paging import REPAIRS_MAX
from crdtkv.ring.token import identity_in
from crdtkv.wire.client_messages import ErrorReply, RangeRequest, ScanRequest
from crdtkv.wire.key_range import prefix_end
from crdtkv.wire.node_messages import ReadReplica, TopologyNews
from tests.unit.node.counted_rows import hold
from tests.unit.node.several_nodes import CLIENT, Cluster, config, is_write
from tests.unit.node.two_datacenters import QUIET

PREFIX = identity_prefix("default", "register")


def scan(level, after):
    return ScanRequest(1, 0, [PREFIX], after, 500, level, 2000)


def key_range(level, after):
    start = identity_in(after) + b"\0" if after else PREFIX
    return RangeRequest(1, [PREFIX], start, prefix_end(PREFIX), False, 500, False, level, 2000)


@pytest.fixture(params=[scan, key_range])
def ask(request):
    return lambda cluster, level="LOCAL_QUORUM", after=b"": cluster.handle(
        "eu-1", Received(CLIENT, 0, [request.param(level, after)])
    )


@pytest.fixture
def cluster():
    return Cluster(config(3, repair=QUIET))


def key(name):
    return identity_of("default", "register", name)


def shown(cluster):
    return [row[0] for row in cluster.answers.pop().rows]


def next_epoch(cluster, *names):
    for name in names:
        cluster.handle(name, TopologyChanged(replace(cluster.topology, epoch=cluster.topology.epoch + 1)))


@pytest.mark.parametrize("ahead", [["eu-1"], ["eu-2", "eu-3"]], ids=["the coordinator", "the replicas"])
def test_a_page_is_asked_for_again_when_nodes_follow_a_new_epoch_at_different_times(cluster, ask, ahead):
    cluster.mutate("put", b"\1", key=key("a"))
    cluster.loses = lambda sender, receiver, message: isinstance(message, TopologyNews)
    next_epoch(cluster, *ahead)
    ask(cluster)
    assert not cluster.answers
    next_epoch(cluster, *cluster.names)
    cluster.run(0.5)
    assert cluster.counted("epoch_refusals")
    assert shown(cluster) == [key("a")]


def test_a_page_does_not_wait_for_a_replica_that_keeps_refusing_if_there_is_another(cluster, ask):
    cluster.mutate("put", b"\1", key=key("a"))
    cluster.cores["eu-2"].parts.kernel.cluster.is_quarantined = True
    cluster.cores["eu-2"].parts.enrollment._waits_until = float("inf")
    for _ in range(8):
        ask(cluster)
        assert shown(cluster) == [key("a")]
    assert cluster.counted("refusals_received")


def test_a_get_sees_what_an_earlier_page_has_shown(cluster, ask):
    hold(cluster, "eu-1", "a", 1)
    ask(cluster)
    assert shown(cluster) == [key("a")]
    cluster.stop("eu-1")
    assert cluster.read(key("a"), at="eu-2", level="LOCAL_QUORUM") is not None


def test_a_page_of_replicas_that_agree_reads_no_key_again(cluster, ask):
    cluster.mutate("put", b"\1", key=key("a"))
    ask(cluster)
    assert shown(cluster) == [key("a")]
    assert not [message for _, _, message in cluster.sent if isinstance(message, ReadReplica)]


def test_a_page_ends_early_when_it_has_much_to_repair_and_the_next_one_continues(cluster, ask):
    names = [f"k{number}" for number in range(REPAIRS_MAX + 6)]
    for name in names:
        hold(cluster, "eu-1", name, 1)
    ask(cluster)
    after, first = cluster.answers[-1].next_after, shown(cluster)
    ask(cluster, after=after)
    assert len(first) == REPAIRS_MAX
    assert sorted(first + shown(cluster)) == sorted(map(key, names))
    assert all(len(cluster.holders(key(name))) >= 2 for name in names)


def test_a_page_that_cannot_be_repaired_fails_once(cluster, ask):
    for name in "ab":
        hold(cluster, "eu-1", name, 1)
    cluster.handle("eu-3", DiskSpace(False))
    ask(cluster, "LOCAL_ALL")
    cluster.run(3)
    assert [(type(answer), answer.code) for answer in cluster.answers] == [(ErrorReply, "read_timeout")]


def live(cluster):
    return [row[0] for row in cluster.answers.pop().rows if not Entry.from_bytes(row[1]).is_tombstone]


@pytest.mark.parametrize("changed", [["eu-1"], ["eu-2", "eu-3"]], ids=["the coordinator", "the replicas"])
def test_a_page_shows_the_newer_of_a_live_and_an_expired_version(cluster, ask, changed):
    cluster.mutate("put", b"\1", key=key("ended"))
    cluster.mutate("put", b"\1", key=key("renewed"), ttl_ms=500)
    cluster.loses = lambda sender, receiver, message: receiver not in changed and is_write(message)
    cluster.mutate("put", b"\2", key=key("ended"), ttl_ms=500, at=changed[0], level="ONE")
    cluster.mutate("put", b"\2", key=key("renewed"), ttl_ms=60_000, at=changed[0], level="ONE")
    cluster.run(0.75)
    cluster.loses = lambda sender, receiver, message: False
    assert cluster.stored("eu-1", key("ended")) != cluster.stored("eu-2", key("ended"))
    ask(cluster)
    assert live(cluster) == [key("renewed")]
