"""One wrong wall clock: the other nodes overrule it, so it destroys nothing."""

import pytest

from crdtkv.causality.hybrid_clock import wall_ms_of
from crdtkv.ids import identity_of
from crdtkv.node.geo_rpc.clock_exchange import ROUND_TRIP_MAX_MS
from crdtkv.node.kernel.agreed_time import JUMP_LASTS_S, STARTING_S, TOLERANCE_MS, AgreedTime, Reading
from crdtkv.node.kernel.events import DatacenterReached, Now, Received, TopologyChanged
from crdtkv.ring.peers import with_peer
from crdtkv.ring.topology import PeerDatacenter, PeerNode
from crdtkv.sim.world.shown import plain, values_of
from crdtkv.wire.client_messages import MutateReply
from crdtkv.wire.node_messages import ClockReply, ClockRequest

from .several_nodes import WALL_MS, Cluster, config
from .two_datacenters import World

COUNTER, SET = identity_of("default", "counter", "k"), identity_of("default", "set", "k")
HOUR_S = 3600
either_way = pytest.mark.parametrize("off_s", [2 * HOUR_S, -2 * HOUR_S])
two_or_more = pytest.mark.parametrize("nodes", [2, 3])


def cluster_of(nodes):
    return Cluster(config(nodes, gossip={"interval_s": 0.5}))


def error_ms(cluster, name):
    return cluster.cores[name].parts.kernel.step.now.wall_ms - WALL_MS - int(cluster.now_s * 1000)


def shown(cluster, key):
    return plain(values_of(cluster.read(key, at="eu-1", level="ONE").state))


def is_about_clocks(sender, receiver, message):
    return isinstance(message, ClockRequest | ClockReply)


@pytest.mark.long
@either_way
@two_or_more
@pytest.mark.parametrize("fault", ["jump", "start"])
def test_a_write_at_a_wrong_clock_expires_nothing_too_soon(fault, nodes, off_s):
    cluster = cluster_of(nodes)
    cluster.mutate("increment", 100, key=COUNTER, at="eu-1", ttl_ms=HOUR_S * 1000, level="ONE")
    cluster.mutate("add", b"a", key=SET, at="eu-1", ttl_ms=HOUR_S * 1000, level="ONE")
    if fault == "start":
        cluster.stop("eu-2")
        cluster.wall_offset_ms["eu-2"] = off_s * 1000
        cluster.start("eu-2")
        cluster.run(1)
    else:
        cluster.jump(off_s, "eu-2")
    cluster.mutate("increment", 1, key=COUNTER, at="eu-2", ttl_ms=HOUR_S * 1000, level="ONE")
    cluster.mutate("add", b"b", key=SET, at="eu-2", ttl_ms=HOUR_S * 1000, level="ONE")
    cluster.run(2 * JUMP_LASTS_S)
    assert (shown(cluster, COUNTER), shown(cluster, SET)) == ([101], ["a", "b"])
    assert [cluster.cores[name].status()["clock_correction_ms"] for name in ("eu-1", "eu-2")] == [0, -off_s * 1000]


def test_a_jump_empties_no_set_that_nobody_writes():
    cluster = cluster_of(3)
    cluster.mutate("add", b"a" * 300, key=SET, at="eu-2", ttl_ms=HOUR_S * 1000)
    cluster.mutate("add", b"b", key=SET, at="eu-1", ttl_ms=1000)
    cluster.mutate("set_expiry", key=SET, at="eu-1", ttl_ms=2 * HOUR_S * 1000)
    cluster.jump(3 * HOUR_S, "eu-1")
    cluster.run(60)
    assert shown(cluster, SET) == ["a" * 300]


@either_way
def test_a_jump_is_ignored_for_as_long_as_no_witness_answers(off_s):
    cluster = cluster_of(3)
    cluster.loses = is_about_clocks
    cluster.jump(off_s, "eu-2")
    cluster.run(2 * JUMP_LASTS_S)
    assert error_ms(cluster, "eu-2") == 0


@either_way
@two_or_more
def test_a_jump_of_all_clocks_is_followed_at_once(nodes, off_s):
    cluster = cluster_of(nodes)
    cluster.jump(off_s)
    assert {error_ms(cluster, name) for name in cluster.names} == {off_s * 1000}


@pytest.mark.long
@pytest.mark.parametrize(("nodes", "drift"), [(3, 0.05), (3, -0.05), (2, 0.05)])
def test_a_drifting_clock_is_overruled(nodes, drift):
    cluster = cluster_of(nodes)
    for _ in range(60):
        cluster.jump(drift, "eu-2")
        cluster.run(1)
        assert abs(error_ms(cluster, "eu-2")) <= 2 * TOLERANCE_MS
        assert error_ms(cluster, "eu-1") == 0


def test_a_corrected_clock_is_followed_again_and_both_changes_are_counted_once():
    cluster = cluster_of(3)
    cluster.jump(HOUR_S, "eu-2")
    during = cluster.mutate("put", b"a", at="eu-2")
    cluster.jump(-HOUR_S, "eu-2")
    assert wall_ms_of(during.timestamp) == WALL_MS + cluster.now_s * 1000
    assert (cluster.cores["eu-2"].status()["clock_correction_ms"], cluster.counted("clock_overruled")) == (0, 1)


@pytest.mark.parametrize("delay_ms", [ROUND_TRIP_MAX_MS, 60_000])
def test_late_replies_do_not_make_a_right_clock_look_wrong(delay_ms):
    cluster = cluster_of(3)
    cluster.loses = is_about_clocks
    sent_ms = int(cluster.now_s * 1000)
    cluster.now_s += delay_ms / 1000
    late = ClockReply(sent_ms, WALL_MS + sent_ms, WALL_MS + sent_ms, True)
    cluster.handle("eu-1", *[Received(name, 1, [late]) for name in ("eu-2", "eu-3")])
    assert error_ms(cluster, "eu-1") == 0


def test_a_node_that_has_started_waits_briefly_for_a_witness_and_only_if_the_time_matters():
    cluster = cluster_of(3)
    cluster.stop("eu-2")
    cluster.loses = is_about_clocks
    cluster.start("eu-2")
    cluster.run(1)
    assert isinstance(cluster.try_to_mutate("put", b"a", at="eu-2"), MutateReply)
    assert cluster.try_to_mutate("put", b"a", at="eu-2", ttl_ms=1000).code == "overloaded"
    cluster.run(STARTING_S)
    assert isinstance(cluster.try_to_mutate("put", b"a", at="eu-2", ttl_ms=1000), MutateReply)


def test_the_wait_for_a_witness_begins_when_the_store_is_loaded():
    time = AgreedTime(Now(0.0, WALL_MS))
    time.has_witnesses = True
    time.at(Now(60.0, WALL_MS + 60_000))
    assert time.is_pending


@pytest.mark.parametrize(("type_tag", "ttl_ms"), [("register", 3000), ("lww", None)])
def test_a_node_that_was_suspended_stamps_no_write_with_its_old_time(type_tag, ttl_ms):
    cluster, key = cluster_of(3), identity_of("default", type_tag, "k")
    for name in cluster.names:  # the wall clocks went on, and no monotonic one did
        cluster.wall_offset_ms[name] += 4000
    assert cluster.try_to_mutate("put", b"a", key=key, at="eu-2", ttl_ms=ttl_ms).code == "overloaded"
    retried = cluster.mutate("put", b"a", key=key, at="eu-2", ttl_ms=ttl_ms)
    assert wall_ms_of(retried.timestamp) == WALL_MS + cluster.now_s * 1000 + 4000


def test_a_node_that_is_alone_in_its_datacenter_has_witnesses_in_another():
    world = World()
    for name in ("us-1", "us-2", "us-3"):
        world.crash(name)
    right = world._now
    world._now = lambda name: Now(right().monotonic_s, right().wall_ms + HOUR_S * 1000)
    world.start("us-1")
    world._now = right
    world.step("us-1", DatacenterReached("eu", True))  # from here on, its wall clock seems to have jumped back
    world.flow()
    assert world.cores["us-1"].parts.kernel.step.now.wall_ms == right().wall_ms


@either_way
def test_a_jump_away_from_a_time_that_was_never_confirmed_is_doubted_until_a_witness_answers(off_s):
    def at(now_s, error_s):
        time.at(Now(now_s, WALL_MS + int(1000 * (now_s + error_s))))
        return time.is_pending

    time = AgreedTime(Now(0.0, WALL_MS + 1000 * off_s))
    time.has_witnesses = True
    assert [at(0, off_s), at(STARTING_S, off_s), at(5, 0), at(5 + 2 * STARTING_S, 0)] == [True, False, True, True]
    time.read("eu-2", Reading(WALL_MS, WALL_MS, 1, True, 9.0))
    assert (at(10, 0), time.correction_ms) == (False, 0)


def placed(model, field, **hosts):
    """Return a configuration whose nodes have these zones or addresses, one letter for each."""
    described = model.model_dump(mode="json", exclude={"collection"})
    for datacenter, letters in hosts.items():
        for node, letter in zip(described["datacenters"][datacenter]["nodes"], letters, strict=True):
            node[field] = letter
    return type(model).model_validate(described)


@either_way
@pytest.mark.parametrize("field", ["zone", "host"])
@pytest.mark.parametrize("hosts", ["aaabc", "aaab"])
def test_the_nodes_of_one_host_have_one_vote(hosts, field, off_s):
    cluster = Cluster(placed(config(len(hosts), gossip={"interval_s": 0.5}), field, eu=hosts))
    cluster.jump(off_s, "eu-1", "eu-2", "eu-3")
    cluster.run(5)
    assert max(abs(error_ms(cluster, name)) for name in cluster.names) <= TOLERANCE_MS


def test_a_data_center_on_one_host_finds_a_live_witness_on_another():
    world = World(model=placed(config(3, ("eu", "us"), gossip={"interval_s": 0.5}), "host", eu="aaa", us="bbb"))
    time = world.cores["eu-1"].parts.kernel.step.time
    assert not time.is_confirmed
    world.crash("us-1")
    world.step("eu-1", DatacenterReached("us", True))
    world.settle(10)
    assert time.is_confirmed


def test_a_sole_node_in_doubt_waits_for_a_witness_as_soon_as_it_has_one():
    cluster = Cluster(config(1))
    cluster.jump(-HOUR_S)
    time = cluster.cores["eu-1"].parts.kernel.step.time
    assert not time.is_pending
    added = with_peer(cluster.topology, PeerDatacenter("us", "nats://us", (PeerNode("us-1", "us-1", 1),)))
    cluster.handle("eu-1", TopologyChanged(added))
    assert time.is_pending
