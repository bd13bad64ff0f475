"""Watches and reads at `ONE` avoid a replica that misses writes, whatever the cause."""

from collections import deque

import pytest

from crdtkv.admin.rates import ONLY_ERRORS
from crdtkv.client.core.effects import WatchStalled
from crdtkv.client.core.events import LinkDown
from crdtkv.client.core.reading import Read
from crdtkv.client.core.subscription import Subscription
from crdtkv.features import features_of
from crdtkv.ids import identity_of, identity_prefix
from crdtkv.node.kernel.events import ClientNamed, DatacenterReached, DiskSpace, PeerDown, Received
from crdtkv.quorum.level import ONE
from crdtkv.wire.client_messages import RangeRequest, ScanRequest, WatchRequest
from crdtkv.wire.key_range import prefix_end
from crdtkv.wire.messages import SpreadReads
from crdtkv.wire.node_messages import ApplyEntries, MembersPush, MembersReply
from crdtkv.wire.staleness import CURRENT, Staleness
from crdtkv.wire.table import WRITES, kinds_with
from tests.unit.node.bucket_world import BUCKET, EU
from tests.unit.node.client_world import USER, ClientWorld
from tests.unit.node.several_nodes import CLIENT

PREFIX = identity_prefix(BUCKET, "register")
KEY = identity_of(BUCKET, "register", "k")
RANGE = RangeRequest(
    0,
    prefixes=[PREFIX],
    start=PREFIX,
    stop=prefix_end(PREFIX),
    reverse=False,
    keys_only=False,
    limit=10,
    level="ONE",
    timeout_ms=1000,
)
SCAN = ScanRequest(0, partition=0, prefixes=[PREFIX], after=b"", limit=10, level="ONE", timeout_ms=1000)
WRITING = kinds_with(WRITES)


class Watched(ClientWorld):
    """A watch that begins at the replica `first`, among nodes that gossip."""

    def __init__(self):
        self.warnings = []
        super().__init__(buckets={BUCKET: {}}, gossip={"interval_s": 0.5})
        self.view = self.connect(["eu"])
        for name in EU:
            self.step(name, DatacenterReached("us", True), ClientNamed(USER, 0))
        self.settle(1)
        self.watch = self.begin(Subscription(self.view, [PREFIX], None))
        self.first, self.second, self.third = self.view.ring.replicas_of(0)
        assert self.followed == self.first

    @property
    def followed(self):
        [group] = self.watch.groups
        return group.node

    @property
    def has_heard(self):
        return KEY in dict(self.rows[self.watch])

    def stop(self, name):
        self.crash(name)
        self.tell(LinkDown(self.view.links[name].number))

    def _send(self, name, peer, messages):
        super()._send(name, peer, messages)
        if gossip := [message for message in messages if isinstance(message, (MembersPush, MembersReply))]:
            self.links.setdefault((name, peer), deque()).extend(gossip)

    def _carry_out(self, effects):
        self.warnings += [change[0] for change in effects.changes if isinstance(change, WatchStalled)]
        super()._carry_out(effects)


@pytest.fixture
def world():
    return Watched()


def full_disk(world):
    world.step(world.first, DiskSpace(False))


def isolated(world):
    world.isolate(world.first)


def cut_from_one(world):
    world.loses = lambda sender, receiver, _: {sender, receiver} == {world.first, world.second}
    world.step(world.first, PeerDown(world.second))
    world.step(world.second, PeerDown(world.first))


def writes_vanish(world):
    world.loses = lambda _, receiver, message: receiver == world.first and type(message) in WRITING
    world.is_cut = True


@pytest.mark.parametrize("fault", [full_disk, isolated, cut_from_one, writes_vanish])
def test_watches_and_reads_move_to_a_current_replica(world, fault):
    fault(world)
    assert world.put("k", at=world.second)
    world.settle(7)
    assert (world.followed != world.first, world.has_heard, world.warnings) == (True, True, [])
    assert world.client.routing.route(KEY, ONE, prefers_first=True)[1].node == world.followed
    assert world.client.routing.route(KEY, ONE, prefers_first=True, is_write=True)[1].node == world.first
    world._send(world.second, USER, [SpreadReads(KEY, 10_000)])
    assert all(isinstance(world.call(Read(KEY, ONE, 1.0)), bytes) for _ in range(4))


def test_a_stale_node_leads_older_clients_to_a_current_replica(world):
    world.holds = lambda message: isinstance(message, Staleness)
    full_disk(world)
    assert world.put("k", at=world.second)
    world.settle(11)
    assert world.has_heard
    assert world.get("k", at=world.first, level="ONE").context
    assert [len(world.request(world.first, page).rows) for page in (SCAN, RANGE)] == [1, 1]


def test_a_stale_node_answers_a_page_itself_if_the_others_are_lost_meanwhile(world):
    full_disk(world)
    world.settle(1)
    outcome = world.expect(99)
    world.step(world.first, Received(CLIENT, 0, [RANGE._replace(id=99)]))
    isolated(world)
    world.flow()
    assert outcome.answer.rows == []


def all_disks_full(world):
    for name in EU:
        world.step(name, DiskSpace(False))
    return f"{world.first} has a full disk"


def others_stopped(world):
    world.stop(world.second)
    world.stop(world.third)
    return f"{world.first} cannot reach a majority of the replicas"


def datacenter_cut_off(world):
    for name in EU:
        world.step(name, DatacenterReached("us", False))
    return "replication from us to eu is interrupted or behind"


@pytest.mark.parametrize("fault", [all_disks_full, others_stopped, datacenter_cut_off])
def test_without_a_current_replica_reads_answer_and_a_watch_stays_and_warns_once(world, fault):
    assert world.put("k", level="LOCAL_ALL")
    groups, reason = world.watch.groups, fault(world)
    world.settle(11)
    [warning] = world.warnings
    assert warning.endswith(reason)
    assert world.watch.groups == groups
    assert isinstance(world.call(Read(KEY, ONE, 1.0)), bytes)


def test_neither_a_brief_fault_nor_the_loss_of_another_node_disturbs_a_watch(world):
    groups = world.watch.groups
    isolated(world)
    world.settle(1)
    world.rejoin(world.first)
    world.settle(1)
    assert all(link.staleness == CURRENT for link in world.view.links.values())
    world.stop(world.third)
    assert world.put("k", at=world.second)
    world.settle(7)
    assert (world.watch.groups, world.warnings) == (groups, [])
    assert not world.view.has_reports


def test_a_node_that_returns_is_stale_until_it_has_its_hints(world):
    world.isolate(world.third)
    assert world.put("k", at=world.second)
    world.settle(3)
    world.loses = lambda _, receiver, message: receiver == world.third and type(message) in WRITING
    world.rejoin(world.third)
    world.flow()
    assert world.get("k", at=world.third, level="ONE").context
    assert world.keys_on(world.third) == []
    world.loses = lambda *_: False
    world.settle(8)
    assert not world.cores[world.third].parts.kernel.cluster.may_be_stale


def test_nothing_is_reported_below_cluster_version_6(world):
    world.cores[world.first].parts.kernel.cluster.features = features_of(5)
    world.sent.clear()
    full_disk(world)
    world.settle(1)
    assert not world.view.has_reports
    assert not any(isinstance(message, Staleness) for *_, message in world.sent)


def test_a_replica_that_loses_the_writes_of_another_datacenter_is_stale(world):
    world._pullers = lambda _: [world.second]
    world.loses = lambda _, receiver, message: receiver == world.first and type(message) in {*WRITING, ApplyEntries}
    assert world.put("k", at="us-1")
    world.settle(11)
    assert (world.followed != world.first, world.has_heard) == (True, True)


@pytest.mark.parametrize("is_old", [False, True])
def test_a_watch_that_reaches_only_a_stale_node_stays_and_gets_what_arrives(world, is_old):
    world.holds = lambda message: is_old and isinstance(message, Staleness)
    world.tell(*[LinkDown(world.view.links[name].number) for name in (world.second, world.third)])
    groups = world.watch.groups
    cut_from_one(world)
    world.settle(23)
    assert world.put("k", at=world.third)
    assert world.has_heard
    assert (world.watch.groups == groups, len(world.warnings)) == ((False, 0) if is_old else (True, 1))


def test_a_watch_warns_while_a_connected_stream_is_stuck_even_if_one_key_is_rewritten(world):
    def rewrite(seconds):
        for _ in range(seconds):
            assert world.put("k", at="us-1")
            world.settle(1)

    world.step("us-1", DatacenterReached("eu", True))
    world._pullers = lambda _: []
    rewrite(9)
    assert not world.view.has_reports
    rewrite(4)
    [warning] = world.warnings
    assert warning.endswith("replication from us to eu is interrupted or behind")
    assert not world.cores[world.first].parts.kernel.cluster.may_be_stale
    del world._pullers
    rewrite(1)
    world._pullers = lambda _: []
    rewrite(1)
    assert not world.view.has_reports


def test_a_refused_watch_counts_as_an_error(world):
    world.request("eu-1", WatchRequest(0, [identity_prefix("absent", "register")], b"\1", b"", 1, 0))
    requests = world.cores["eu-1"].stats.requests
    assert [(kind, code) for kind, _, code in requests if kind in ONLY_ERRORS] == [("watch", "unknown_bucket")]


def test_a_node_with_a_stalled_disk_is_stale_and_does_not_blame_the_others(world):
    world.stalled.add(world.first)
    world._pullers = lambda _: [world.first]
    assert world.put("other", at="us-1")
    assert world.put("k", at=world.second)
    world.settle(11)
    problems = {name: link.staleness.problem for name, link in world.view.links.items()}
    assert problems == {world.first: "has a stalled disk", world.second: "", world.third: ""}
    assert (world.has_heard, world.warnings) == (True, [])
    world.stalled.clear()
    world.settle(3)
    assert not world.view.has_reports
