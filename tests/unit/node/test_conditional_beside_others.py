"""Conditional writes beside expiries, plain writes in another data center, and changes of their bucket."""

import pytest

from crdtkv.causality.dot import Dot
from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.crdt.causal import Event
from crdtkv.crdt.cutoffs import COVER
from crdtkv.crdt.deltas import KEEP
from crdtkv.crdt.entry import Entry
from crdtkv.ids import identity_of
from crdtkv.node.kernel.events import Received
from crdtkv.wire.client_messages import GetRequest, MutateReply, MutateRequest
from crdtkv.wire.conditional_messages import ConditionalReply
from tests.unit.node.bucket_world import KEY, swap_of

from .bucket_world import BUCKET, EU, US, BucketWorld
from .several_nodes import CLIENT, WALL_MS
from .two_datacenters import NAMES


def write(world, at, operation, ttl_s=0, key=KEY):
    arguments = [b"\0"] if operation == "put" else []
    reply = world.request(at, MutateRequest(0, key, operation, arguments, None, 0, "LOCAL_QUORUM", 5000, ttl_s * 1000))
    assert isinstance(reply, MutateReply)
    return reply


def read(world, at, key=KEY):
    [entry] = world.request(at, GetRequest(0, [key], "LOCAL_QUORUM", 5000)).entries
    return Entry.from_bytes(entry)


def expires_at_s(world, at, key=KEY):
    end = read(world, at, key).expires_at
    return end and (wall_ms_of(end) - WALL_MS) / 1000


@pytest.mark.long
@pytest.mark.parametrize("type_tag", ["register", "lww"])
@pytest.mark.parametrize(("before_s", "after_s"), [(100, 0), (0, 100), (100, 50), (50, 100)])
@pytest.mark.parametrize("is_cutoff", [False, True])
def test_puts_that_keep_the_ttl_keep_a_concurrent_change_of_it(type_tag, before_s, after_s, is_cutoff):
    world, key = BucketWorld(buckets={BUCKET: {}}), identity_of(BUCKET, type_tag, "k")
    write(world, "eu-1", "put", 0 if is_cutoff else before_s, key)
    if is_cutoff:
        write(world, "eu-1", "set_expiry", before_s, key)
    before = expires_at_s(world, "eu-1", key)
    world.settle(1)
    world.is_cut = True
    wanted = world.now_s + after_s if after_s else None
    write(world, "us-1", "set_expiry", after_s, key)
    for _ in range(2):
        reply = world.request("eu-1", swap_of(world, read(world, "eu-1", key), True, key))
        assert reply.revision
        assert not Entry.from_bytes(reply.entry).cutoffs
    assert expires_at_s(world, "eu-1", key) == before
    world.is_cut = False
    world.settle(5)
    assert {expires_at_s(world, at, key) for at in NAMES} == {wanted}
    assert world.request("eu-1", swap_of(world, read(world, "eu-1", key), True, key)).revision
    assert expires_at_s(world, "eu-1", key) == wanted
    settled = read(world, "eu-1", key).context
    world.settle(5)
    assert read(world, "us-1", key).context == settled


def test_a_cutoff_that_a_plain_put_has_outrun_does_not_return_with_a_put_that_keeps_the_ttl():
    world = BucketWorld(buckets={BUCKET: {}})
    write(world, "eu-1", "put")
    world.settle(1)
    world.is_cut = True
    write(world, "us-1", "set_expiry", 100)
    write(world, "eu-1", "put")
    world.is_cut = False
    world.settle(5)
    assert world.request("eu-1", swap_of(world, read(world, "eu-1"), True)).revision
    world.settle(5)
    assert expires_at_s(world, "us-1") is None


@pytest.mark.parametrize("type_tag", ["register", "lww"])
def test_a_late_cover_of_a_replaced_value_does_not_lift_the_ttl_of_a_later_one(type_tag):
    def after(entry, actor, operation, ttl=None):
        event = Event(Dot(actor, entry.context.highest(actor) + 1), entry.state.newest() + 1)
        arguments = [b"\0"] if operation in ("put", KEEP) else []
        return entry.merge(entry.delta(operation, arguments, event, None, ttl, 1))

    first = after(Entry.empty(type_tag), "eu", "put", 500)
    both = after(first, "eu", KEEP).merge(after(first, "us", "set_expiry"))
    later = after(after(both, "eu", "put", 900), "eu", KEEP)
    assert later.merge(after(both, "us", COVER)).expires_at == 900


@pytest.mark.parametrize("operation", ["delete", "set_expiry"])
def test_a_plain_write_acts_on_the_forwarded_conditional_write_before_it(operation):
    world = BucketWorld(buckets={BUCKET: {"conditional_datacenter": "eu"}}, geo={"compare_interval_s": 3600})
    pullers, world._pullers = world._pullers, lambda _: []
    assert world.request("us-1", swap_of(world)).revision
    write(world, "us-2", operation, 1 if operation == "set_expiry" else 0)
    world._pullers = pullers
    world.settle(5)
    assert all(read(world, at).is_tombstone for at in NAMES)


def test_a_forwarded_write_that_no_majority_here_can_store_has_an_unknown_outcome():
    world = BucketWorld(buckets={BUCKET: {"conditional_datacenter": "eu"}})
    world.loses = lambda sender, receiver, _: sender == "us-1" and receiver in US
    assert world.request("us-1", swap_of(world)).code == "write_timeout"


def test_a_datacenter_without_a_majority_forwards_no_put():
    world = BucketWorld(buckets={BUCKET: {"conditional_datacenter": "eu"}})
    world.crash("us-2")
    world.crash("us-3")
    assert world.request("us-1", swap_of(world)).code == "unavailable"
    assert world.request("eu-1", swap_of(world)).revision


def with_high_ballots_in_eu(**bucket):
    """Return a world in which eu decides with ballots far above the clocks, and us has begun a term."""
    world = BucketWorld(buckets={BUCKET: bucket})
    assert world.request("us-1", swap_of(world, key=identity_of("default", "register", "k"))).revision
    for name in EU:
        world.cores[name].parts.conditional.proposer.outbid(2 * WALL_MS)
    return world


@pytest.mark.parametrize(
    ("before", "changes"),
    [
        ({"conditional_datacenter": "eu"}, [{"conditional_datacenter": "paused"}, {"conditional_datacenter": "us"}]),
        ({"datacenters": ["eu"]}, [{"datacenters": ["us"]}]),
    ],
)
def test_revisions_rise_when_another_datacenter_takes_over_even_for_a_key_without_an_entry(before, changes):
    world = with_high_ballots_in_eu(**before)
    revision = world.request("eu-1", swap_of(world)).revision
    for change in changes:
        assert world.change("alter", **change) is None
        world.complete()
    assert world.request("us-1", swap_of(world, key=identity_of(BUCKET, "register", "other"))).revision > revision


def test_revisions_of_a_key_rise_in_any_datacenter_that_has_its_entry():
    world = with_high_ballots_in_eu()
    revision = world.request("eu-1", swap_of(world)).revision
    world.settle(1)
    assert world.request("us-1", swap_of(world, read(world, "us-1"))).revision > revision


def test_revisions_rise_in_a_bucket_that_is_created_again_with_another_decider():
    world = BucketWorld(buckets={BUCKET: {"conditional_datacenter": "eu"}})
    identities = [identity_of("default", "register", str(number)) for number in range(12)]
    assert all(world.request("us-1", swap_of(world, key=key)).revision for key in identities)
    world.settle(1)
    revision = world.request("eu-1", swap_of(world)).revision
    assert world.change("drop") is None
    world.complete()
    assert world.change("create", conditional_datacenter="us") is None
    world.complete()
    assert world.request("us-1", swap_of(world)).revision > revision


def at_the_end_of_a_move():
    """Return a world in which us has begun to serve the bucket of eu, and eu does not hear of it."""
    world = BucketWorld(buckets={BUCKET: {"datacenters": ["eu"]}})
    world.change("alter", datacenters=["us"])
    send_bus = world._send_bus

    def never_tells_eu(name, send):
        if name not in US or world.cores[name].topology.buckets[0].holding("us").role != "serving":
            send_bus(name, send)

    world._send_bus = never_tells_eu
    world.settle(20)
    assert [world.cores[f"{dc}-1"].topology.buckets[0].holding(dc).role for dc in ("eu", "us")] == ["serving"] * 2
    return world


def test_the_successor_decides_nothing_while_the_datacenter_that_gives_a_bucket_up_still_may():
    world = at_the_end_of_a_move()
    assert [world.request(at, swap_of(world)).code for at in ("eu-1", "us-1")] == ["overloaded"] * 2
    del world._send_bus
    world.complete()
    assert world.request("eu-1", swap_of(world)).revision


def test_only_one_datacenter_decides_when_a_move_is_reverted_at_its_end():
    world = at_the_end_of_a_move()
    world.change("alter", datacenters=["eu"])
    world.settle(0.5)
    assert world.described("us-1")["options"]["datacenters"] == ["eu"]
    world.is_cut = True
    assert world.request("eu-1", swap_of(world)).revision
    assert world.request("us-1", swap_of(world)).code == "overloaded"


def test_a_request_that_comes_back_from_its_proposer_after_a_drop_is_refused():
    world = BucketWorld(buckets={BUCKET: {}})
    first, second, _ = world.cores["eu-1"].parts.kernel.cluster.replicas(
        world.cores["eu-1"].parts.keys.from_client(KEY).shard
    )
    world.cores[first].parts.replica.entries.has_disk_space = False
    outcome = world.expect(100)
    world.step(second, Received(CLIENT, 0, [swap_of(world)._replace(id=100)]))
    world.deliver(second, first)
    refusal = world.links[first, second].pop()
    world.change("drop")
    world.settle(0.5)
    world.step(second, Received(first, world.cores[second].topology.epoch, [refusal]))
    world.settle(0.5)
    assert not isinstance(outcome.answer, ConditionalReply)
    assert (outcome.answer.code, world.counted("refusals_unanswered")) == ("unknown_bucket", 0)


@pytest.mark.parametrize("type_tag", ["register", "lww"])
def test_a_reader_sees_a_concurrent_expiry_on_a_kept_value_before_it_is_covered(type_tag):
    def after(entry, actor, operation, arguments, expires_at=None):
        event = Event(Dot(actor, entry.context.highest(actor) + 1), 10)
        return entry.merge(entry.delta(operation, arguments, event, None, expires_at, 10))

    first = after(Entry.empty(type_tag), "a", "put", [b"\1"])
    both = after(first, "a", KEEP, [b"\2"]).merge(after(first, "b", "set_expiry", [], 100))
    assert both.needs_cover(10)
    assert both.at(10).expires_at == after(both, "b", COVER, []).at(10).expires_at == 100
    assert both.at(100).expires_at is None, "no replica has covered it in time"


@pytest.mark.long
def test_a_small_value_whose_ttl_was_kept_loses_its_cutoff_soon_after_it_expires():
    world = BucketWorld(buckets={BUCKET: {}})
    for core in world.cores.values():
        core.parts.replica.entries.expiring.margin_ms = 200
    write(world, "eu-1", "put", 2)
    assert world.request("eu-1", swap_of(world, read(world, "eu-1"), True, KEY)).revision
    world.settle(25)
    assert (world.counted("expired_values_dropped"), world.counted("tombstones_cleared")) == (1, 0)
