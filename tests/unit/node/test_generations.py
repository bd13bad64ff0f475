"""Watches, sessions and writes in flight when their bucket is dropped and created again, or moves."""

from copy import copy

import pytest

from crdtkv import (
    LOCAL_ALL,
    LOCAL_QUORUM,
    ONE,
    InvalidRequest,
    ReadTimeout,
    StaleReplica,
    Unavailable,
    UnknownBucket,
    WriteTimeout,
)
from crdtkv.causality.dot import Dot
from crdtkv.causality.seen import Seen
from crdtkv.client.core.conditional import Condition, ConditionalWrite
from crdtkv.client.core.events import Canceled, LinkDown
from crdtkv.client.core.observations import Observations
from crdtkv.client.core.reading import Read
from crdtkv.client.core.scanning import PartitionScan, RangeScan
from crdtkv.client.core.sessions import SessionRead
from crdtkv.client.core.subscription import Subscription
from crdtkv.client.core.writing import Mutation, Write
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of, identity_prefix, parse_identity
from crdtkv.node.kernel.events import BusMessage, Received
from crdtkv.ring.token import partition_at, storage_key_of
from crdtkv.wire.client_messages import GetRequest, MutateRequest, TopologyReply, WatchRequest
from crdtkv.wire.codec import decode_frame, encode_for_bus
from crdtkv.wire.conditional_messages import ConditionalRequest
from crdtkv.wire.datacenter_messages import BusSender, GeoEntry
from crdtkv.wire.key_range import KeyRange
from crdtkv.wire.node_messages import DigestRead, ReadPartition, ReadReplica, RightsRequest, TombstonesRequest
from tests.unit.node.bucket_world import BUCKET, EU, US, hold_up_purge
from tests.unit.node.client_world import ClientWorld
from tests.unit.node.several_nodes import CLIENT, is_write

PREFIX = identity_prefix(BUCKET, "register")
KEY = identity_of(BUCKET, "register", "k")


@pytest.fixture
def world():
    world = ClientWorld(buckets={BUCKET: {}})
    assert world.put("old")
    world.connect()
    return world


def recreate(world):
    """Drop and create the bucket in so little time that no request in flight has given up."""
    assert world.change("drop") is None
    assert world.change("create") is None
    for _ in range(8):
        world.wait(0.03)
        world.flow()
    assert not world.described("eu-1")["pending"]


def watch(world, parts=(), generation=None):
    return world.begin(Subscription(world.client.routing.views[0], [PREFIX], parts, generation=generation))


def keys(world, call):
    return {parse_identity(identity).key.decode() for identity, _ in world.rows.get(call, [])}


def put(observations=None, level=LOCAL_QUORUM):
    return Write(KEY, Mutation("put", [b"\1"]), level, 5.0, observations or Observations())


def claim(observations=None):
    return ConditionalWrite(KEY, Condition("put", b"\1", []), 5.0, observations or Observations())


def get_of_all(world):
    return Read(KEY, LOCAL_ALL, 5.0)


def scan_of_all(world):
    partition = partition_at(KEY, world.client.routing.views[0].ring.partitions)
    return PartitionScan(partition, (PREFIX,), 10, LOCAL_ALL, 5.0, Observations())


def restart(world, names):
    for name in names:
        world.crash(name)
        world.start(name)
    world.settle(3)


def test_a_running_watch_ends_at_a_drop(world):
    running = watch(world)
    assert keys(world, running) == {"old"}
    recreate(world)
    assert isinstance(running.error, UnknownBucket)


@pytest.mark.parametrize("is_restarted", [False, True])
def test_a_watch_that_resumes_after_a_drop_ends(world, is_restarted):
    first = watch(world)
    world.tell(Canceled(first))
    recreate(world)
    assert world.put("new")
    restart(world, EU if is_restarted else [])
    resumed = watch(world, first.delivered_parts, first.generation)
    world.settle(2)
    assert isinstance(resumed.error, UnknownBucket)
    assert keys(world, resumed) == set()


def test_a_cursor_from_before_a_drop_is_refused_to_a_client_that_names_no_generation(world):
    poll = WatchRequest(0, [PREFIX], b"\1", b"", 10, 0)
    cursor = world.request("eu-1", poll).cursor
    recreate(world)
    assert world.request("eu-1", poll._replace(cursor=cursor)).code == "unknown_bucket"
    fresh = world.request("eu-1", poll).cursor
    assert world.request("eu-1", poll._replace(cursor=fresh)).rows == []


def test_a_poll_of_a_dropped_bucket_is_not_sent_to_where_the_new_one_is(world):
    assert world.change("drop") is None
    assert world.change("create", datacenters=["us"]) is None
    world.settle(1)
    assert world.request("eu-1", WatchRequest(0, [PREFIX], b"\1", b"", 10, 0, 0)).code == "unavailable"
    assert world.request("eu-1", WatchRequest(0, [PREFIX], b"\1", b"", 10, 0)).code == "invalid_request"


def test_a_watch_finds_a_new_bucket_elsewhere_that_its_client_has_not_heard_of():
    world = ClientWorld()
    world.connect()
    assert world.change("create", datacenters=["us"]) is None
    world.complete()
    assert world.put("k", at="us-1")
    fresh = watch(world)
    world.settle(3)
    assert (fresh.error, keys(world, fresh)) == (None, {"k"})


def test_a_watch_of_a_later_generation_ends_as_dropped_if_its_client_has_seen_the_bucket_go(world):
    recreate(world)
    assert world.change("drop") is None
    world.complete()
    world.connect()
    resumed = watch(world, generation=1)
    world.settle(4)
    assert isinstance(resumed.error, UnknownBucket)


def test_a_watch_does_not_fail_over_to_a_data_center_that_has_not_heard_of_its_bucket():
    world = ClientWorld()
    world.is_cut = True
    assert world.change("create") is None
    world.settle(1)
    home = world.connect()
    running = watch(world)
    world.tell(*[LinkDown(link.number, None) for link in home.links.values()])
    world.settle(4)
    assert (running.error, running.view) == (None, home)


def test_a_watch_fails_over_before_a_heartbeat_has_announced_the_new_generation_there(world):
    recreate(world)
    assert world.put("new", level="EACH_QUORUM")
    running = watch(world)
    world.settle(2)
    world.tell(*[LinkDown(link.number, None) for link in running.view.links.values()])
    assert world.put("later", at="us-1")
    world.settle(4)
    assert (running.error, keys(world, running)) == (None, {"new", "later"})


def test_a_watch_of_a_generation_that_no_data_center_has_ends_as_lost(world):
    resumed = watch(world, generation=1)
    world.settle(4)
    assert isinstance(resumed.error, UnknownBucket)
    assert "without a token" in str(resumed.error)


def test_a_watch_ends_as_lost_while_a_later_topology_request_is_in_flight(world):
    resumed = watch(world, generation=1)
    world.settle(0.5)
    world.holds = lambda message: isinstance(message, TopologyReply)
    world.settle(4)
    assert isinstance(resumed.error, UnknownBucket)


@pytest.mark.parametrize("us", ["unused", "down", "silent"])
def test_a_generation_is_not_lost_while_a_data_center_may_have_it(world, us):
    if us == "unused":
        world.connect(["eu"])
    elif us == "down":
        world.tell(*[LinkDown(link.number, None) for link in world.client.routing.views[1].links.values()])
    else:
        world.holds = lambda message: isinstance(message, TopologyReply) and b'"us-1"' in message.document
    resumed = watch(world, generation=1)
    world.settle(4)
    assert type(resumed.error) is InvalidRequest


def test_a_new_watch_of_a_client_that_missed_the_drop_follows_the_new_bucket(world):
    recreate(world)
    assert world.put("new")
    fresh = watch(world)
    world.settle(2)
    assert (fresh.error, fresh.generation, keys(world, fresh)) == (None, 1, {"new"})


def test_a_watch_follows_a_move_there_and_back():
    world = ClientWorld(buckets={BUCKET: {"datacenters": ["eu"]}})
    world.connect()
    running = watch(world)
    for datacenter in ("us", "eu"):
        world.change("alter", datacenters=[datacenter])
        world.complete()
        assert world.put(datacenter, at=f"{datacenter}-1")
        world.settle(3)
        assert (running.error, running.view.name) == (None, datacenter)
        assert datacenter in keys(world, running)


def test_a_watch_that_cannot_follow_a_move_ends():
    world = ClientWorld(buckets={BUCKET: {"datacenters": ["eu"]}})
    world.connect(["eu"])
    running = watch(world)
    world.change("alter", datacenters=["us"])
    world.complete()
    world.settle(4)
    assert isinstance(running.error, InvalidRequest)


def read(session):
    return SessionRead(KEY, ONE, 2.0, session)


def scan(session):
    return PartitionScan(0, (PREFIX,), 10, ONE, 2.0, session)


@pytest.mark.long
@pytest.mark.parametrize("is_resumed", [False, True])
@pytest.mark.parametrize("reading", [read, scan])
@pytest.mark.parametrize("writing", [put, claim])
def test_a_session_reads_again_after_a_drop(world, writing, reading, is_resumed):
    session = Observations(Seen())
    world.call(writing(session))
    assert KEY in session.seen.contexts
    recreate(world)
    if is_resumed:
        session = Observations(Seen.from_token(session.seen.to_token()))
        world.connect()
    assert world.call(reading(session)) is None
    assert not session.seen.contexts


@pytest.mark.parametrize("first", [put, read, scan])
def test_a_session_keeps_what_it_sees_of_the_new_bucket_before_its_client_has_heard_of_it(world, first):
    recreate(world)
    assert world.put("k", level="LOCAL_ALL")
    session = Observations(Seen())
    world.call(first(session))
    assert session.seen.generations == {BUCKET.encode(): 1}
    assert KEY in session.seen.contexts


def session_ahead_of_us(world):
    """Return a session that has read the new bucket in eu, and connect to us, which still has the old one."""
    world.settle(1)
    world.is_cut = True
    recreate(world)
    session = Observations(Seen())
    assert world.call(read(session)) is None
    world.connect(["us"])
    return session


def test_a_session_does_not_return_to_a_dropped_generation(world):
    session = session_ahead_of_us(world)
    assert isinstance(world.call(SessionRead(identity_of(BUCKET, "register", "old"), ONE, 1.0, session)), StaleReplica)


@pytest.mark.parametrize("writing", [put, claim])
def test_a_session_does_not_write_to_a_dropped_generation(world, writing):
    session = session_ahead_of_us(world)
    assert isinstance(world.call(writing(session)), Unavailable)
    assert world.holders("k") == []


@pytest.mark.long
@pytest.mark.parametrize("knows", [True, False], ids=["the client learns of the drop", "only the nodes know"])
@pytest.mark.parametrize("writing", [put, lambda: put(level=ONE), claim], ids=["tentative", "at ONE", "conditional"])
def test_a_write_of_unknown_outcome_is_not_repeated_in_the_new_bucket(world, writing, knows):
    world.holds = lambda message: isinstance(message, (MutateRequest, ConditionalRequest))
    write = world.begin(writing())
    recreate(world)
    world.holds = lambda message: isinstance(message, TopologyReply) and not knows
    assert isinstance(world.finish(write), WriteTimeout)
    assert world.holders("k") == []


@pytest.mark.parametrize("writing", [put, lambda: put(level=ONE), claim], ids=["tentative", "at ONE", "conditional"])
def test_a_write_that_its_caller_has_given_up_does_not_arrive_in_the_new_bucket(world, writing):
    world.holds = lambda message: isinstance(message, (MutateRequest, ConditionalRequest))
    world.tell(Canceled(world.begin(writing())))
    del world.held_back[1:]
    recreate(world)
    world.release()
    world.settle(2)
    assert world.holders("k") == []


@pytest.mark.parametrize("writing", [put, claim])
def test_a_new_write_of_a_client_that_missed_the_drop_goes_to_the_new_bucket(world, writing):
    recreate(world)
    assert not isinstance(world.call(writing()), Exception)
    assert world.get("k") is not None


def test_a_conditional_write_that_waits_for_its_turn_ends_with_its_bucket(world):
    def request(number, operation, value, turn):
        fields = (operation, value, [], 0, 5000, None, False, bytes([number]) * 16, 1, 2**40, turn, 1000, 0)
        return ConditionalRequest(number, KEY, *fields)

    world.request("eu-1", request(1, "get", None, b"first"))
    waiting = world.expect(99)
    world.step("eu-1", Received(CLIENT, 0, [request(99, "put", b"\1", b"second")]))
    recreate(world)
    world.settle(3)
    assert waiting.answer is not None
    assert world.holders("k") == []


@pytest.mark.parametrize("reading", [get_of_all, scan_of_all])
def test_a_read_whose_repair_meets_a_drop_reports_the_drop(world, reading):
    held, loses = [], world.loses
    world.loses = lambda sender, receiver, message: is_write(message) and not held.append((sender, receiver, message))
    assert world.put("k", level="ONE")
    held.clear()
    call = world.begin(reading(world))
    world.flow()
    assert held
    assert world.change("drop") is None
    world.loses = loses
    for sender, receiver, message in held:
        world.step(receiver, Received(sender, world.cores[sender].topology.epoch, [message]))
    world.settle(1)
    assert isinstance(call.error, UnknownBucket)


@pytest.mark.parametrize("reading", [get_of_all, scan_of_all])
def test_a_read_of_the_new_bucket_waits_for_a_replica_that_is_still_purging(world, reading):
    go_on = hold_up_purge(world.cores["eu-3"])
    assert world.change("drop") is None
    assert world.change("create") is None
    world.settle(3)
    assert world.put("k")
    call = world.begin(reading(world))
    world.settle(1)
    assert not call.is_over
    go_on()
    world.settle(3)
    assert (call.is_over, call.error) == (True, None)


def test_a_remote_write_that_is_repeated_after_a_drop_does_not_arrive_in_the_new_bucket(world):
    world.is_cut = True
    request = MutateRequest(99, KEY, "put", [b"\1"], None, 0, "EACH_QUORUM", 8000)
    world.expect(request.id)
    world.step("eu-1", Received(CLIENT, 0, [request]))
    world.flow()
    assert world.holders("k") == EU
    assert world.change("drop", at="us-1") is None
    assert world.change("create", at="us-1") is None
    assert world.change("alter", at="us-1", datacenters=["us"]) is None
    world.settle(0.5)
    world.is_cut = False
    world.unheard.update(US)  # us goes on taking eu for a holder
    world.settle(10)
    assert world.holders("k") == []


def test_a_session_does_not_join_a_page_of_the_dropped_bucket_with_a_read_of_the_new_one(world):
    session = Observations(Seen())
    assert world.put("k", level="LOCAL_ALL", value=7)
    session.seen.written(KEY, Dot("us-1.00000000000000bb", 1), 0)
    world.holds = lambda message: isinstance(message, GetRequest)
    call = world.begin(PartitionScan(0, (PREFIX,), 10, ONE, 5.0, session))
    recreate(world)
    assert world.put("k", at="eu-2", level="LOCAL_ALL", value=8)
    world.release()
    assert world.finish(call) is None
    assert Entry.from_bytes(dict(world.rows[call])[KEY]) == world.get("k")


def whole_range(session):
    return RangeScan(KeyRange((PREFIX,)), False, 10, ONE, 2.0, session)


@pytest.mark.parametrize("reading", [scan, whole_range])
def test_a_session_does_not_scan_a_dropped_generation(world, reading):
    assert isinstance(world.call(reading(session_ahead_of_us(world))), Unavailable)


def asked_of_generation_0(world, level):
    outcome = world.expect(99)
    world.step("eu-1", Received(CLIENT, 0, [GetRequest(99, [KEY], level, 8000, 0)]))
    world.flow()
    return outcome


def test_a_forwarded_read_is_not_answered_from_a_later_generation():
    world = ClientWorld(buckets={BUCKET: {"datacenters": ["us"]}})
    assert world.get("k") is None
    world.is_cut = True
    outcome = asked_of_generation_0(world, "ONE")
    for at in ("eu-1", "us-1"):
        assert world.change("drop", at=at) is None
        assert world.change("create", at=at, datacenters=["us"]) is None
    world.settle(0.5)
    world.is_cut = False
    world.settle(9)
    assert outcome.answer.code == StaleReplica.code


def test_a_read_whose_replicas_are_asked_after_a_drop_is_not_answered_from_the_new_bucket(world):
    held, loses = [], world.loses
    world.loses = lambda *frame: isinstance(frame[2], (ReadReplica, DigestRead)) and not held.append(frame)
    outcome = asked_of_generation_0(world, "LOCAL_QUORUM")
    assert world.change("drop") is None
    assert world.change("create") is None
    world.settle(0.5)
    assert world.put("k", at="eu-2")
    world.loses = loses
    for sender, receiver, message in held:
        world.step(receiver, Received(sender, world.cores[sender].topology.epoch, [message]))
    world.settle(8)
    assert outcome.answer.code == StaleReplica.code


@pytest.mark.parametrize("reading", [get_of_all, scan_of_all])
def test_a_read_that_a_drop_overtakes_does_not_report_its_key_as_absent(world, reading):
    assert world.put("k")
    held, loses = [], world.loses
    world.loses = lambda *frame: isinstance(frame[2], (DigestRead, ReadPartition)) and not held.append(frame)
    call = world.begin(reading(world))
    world.flow()
    assert held
    assert world.change("drop") is None
    for _ in range(3):
        world.wait(0.03)
        world.flow()
    world.loses = loses
    for sender, receiver, message in held:
        world.step(receiver, Received(sender, world.cores[sender].topology.epoch, [message]))
    world.settle(1)
    assert isinstance(call.error, UnknownBucket)


def test_a_read_whose_remote_answer_arrives_after_a_drop_is_not_answered_from_the_new_bucket(world):
    held, deliver = [], world.deliver_bus

    def hold_entries(index):
        if isinstance(decode_frame(world.bus[index][1]).messages[-1], GeoEntry):
            held.append(world.bus.pop(index))
        else:
            deliver(index)

    world.deliver_bus = hold_entries
    outcome = asked_of_generation_0(world, "EACH_QUORUM")
    assert world.change("drop") is None
    assert world.change("create") is None
    world.settle(1)
    world.deliver_bus = deliver
    world.bus += held
    world.settle(8)
    assert outcome.answer.code == StaleReplica.code


def test_another_data_center_does_not_answer_a_read_from_a_later_generation(world):
    held, loses = [], world.loses
    world.loses = lambda *frame: frame[0] in US and isinstance(frame[2], ReadReplica) and not held.append(frame)
    world.unheard.update(EU)  # eu stays in the old generation
    outcome = asked_of_generation_0(world, "EACH_QUORUM")
    assert world.change("drop", at="us-1") is None
    assert world.change("create", at="us-1") is None
    world.settle(0.5)
    assert world.put("k", at=next(name for name in US if name not in [frame[0] for frame in held]))
    world.loses = loses
    for sender, receiver, message in held:
        world.step(receiver, Received(sender, world.cores[sender].topology.epoch, [message]))
    world.settle(8)
    assert outcome.answer.code == ReadTimeout.code
    assert world.holders("k") == US


@pytest.mark.interpreted
def test_a_decrement_that_waits_under_a_shard_which_the_node_has_lost_is_tried_again_once(world):
    stock = identity_of(BUCKET, "bcounter", "stock")
    world.request("eu-2", MutateRequest(0, stock, "increment", [10], None, 0, "LOCAL_ALL", 1000))
    world.loses = lambda sender, receiver, message: isinstance(message, RightsRequest)
    outcome = world.expect(99)
    world.step("eu-1", Received(CLIENT, 0, [MutateRequest(99, stock, "decrement", [1], None, 0, "ONE", 4000)]))
    parts = world.cores["eu-1"].parts
    [search] = parts.rights._searches.values()
    search._key = copy(search._key)
    search._key.shard = parts.kernel.cluster.shards.first_void
    added, add = [], search.add

    def add_once(*arguments):
        assert not added
        added.append(add(*arguments))

    search.add = add_once
    world.loses = lambda sender, receiver, message: False
    world.settle(3)
    assert (len(added), repr(outcome)) == (1, "ok")


def test_a_question_about_a_tombstone_that_has_moved_away_is_not_reported_as_malformed(world):
    assert world.change("alter", datacenters=["us"]) is None
    world.complete()
    request = TombstonesRequest(1, 0, [*EU, *US], [[storage_key_of(KEY), bytes(16), 0]])
    world.notes.clear()
    world.step("eu-1", BusMessage(encode_for_bus(BusSender("us-1", 0), request), "us"))
    world.flow()
    assert (world.notes, world.counted("junk_messages")) == ([], 0)
