"""`crdtkv.testing.Cluster`, through the fixtures of the pytest plugin."""

from datetime import timedelta

import pytest

import crdtkv
import crdtkv.sync
from crdtkv.adapters import shared_clients
from crdtkv.testing import Cluster


def test_writes_cross_a_cut_only_after_it_is_healed(crdtkv_cluster):
    eu, us = crdtkv_cluster.connect("eu"), crdtkv_cluster.connect("us")
    crdtkv_cluster.cut("eu", "us")
    eu.counter("n").increment(1)
    us.counter("n").increment(5)
    crdtkv_cluster.settle()
    assert (eu.counter("n").value(), us.counter("n").value()) == (1, 5)
    with pytest.raises((crdtkv.Unavailable, crdtkv.WriteTimeout)):
        eu.put("k", 1, consistency="EACH_QUORUM", timeout=0.1)
    crdtkv_cluster.heal()
    crdtkv_cluster.settle()
    assert (eu.counter("n").value(), us.counter("n").value()) == (6, 6)


@pytest.mark.crdtkv(hold=True)
def test_held_writes_arrive_only_when_the_test_says_so(crdtkv_cluster):
    eu, us = crdtkv_cluster.connect("eu"), crdtkv_cluster.connect("us")
    for number, deliver in enumerate([crdtkv_cluster.settle, crdtkv_cluster.release]):
        eu.counter("n").increment()
        for _ in range(8):
            crdtkv_cluster.advance(15)
        assert us.counter("n").value() == number
        deliver()
        assert us.counter("n").value() == number + 1


@pytest.mark.crdtkv(buckets={"seats": {"conditional_datacenter": "eu"}, "people": {"datacenters": ["eu"]}})
def test_requests_cross_while_replication_is_held(crdtkv_cluster):
    eu, us = crdtkv_cluster.connect("eu"), crdtkv_cluster.connect("us", failover=False)
    crdtkv_cluster.hold()
    for _ in range(8):
        crdtkv_cluster.advance(15)
    with us.bucket("seats").lock("A1"):
        assert not eu.bucket("seats").lock("A1", wait=0).acquire()
    us.bucket("people").put("ada", 1)
    assert eu.bucket("people").get("ada") == 1
    eu.put("everywhere", 1, consistency="EACH_QUORUM")
    eu.wait_for(eu.put("awaited", 1))
    eu.put("held", 1)
    assert [us.get(key) for key in ("everywhere", "awaited", "held")] == [1, 1, None]


async def test_a_restarted_node_catches_up_and_serves_alone(crdtkv_cluster):
    async with crdtkv.connect(crdtkv_cluster.url("eu"), failover=False) as kv:
        await kv.put("before", 0)
        crdtkv_cluster.stop_node("eu-1")
        await kv.put_many({f"k{number}": number for number in range(10)})
        crdtkv_cluster.start_node("eu-1")
        crdtkv_cluster.settle()
        crdtkv_cluster.stop_node("eu-2")
        crdtkv_cluster.stop_node("eu-3")
        assert [await kv.get(f"k{number}", consistency="ONE") for number in range(10)] == [*range(10)]
        with pytest.raises(crdtkv.Unavailable):
            await kv.get("before", timeout=0.05)


def test_a_write_reaches_the_other_side_while_its_coordinator_is_stopped(crdtkv_cluster):
    eu, us = crdtkv_cluster.connect("eu"), crdtkv_cluster.connect("us")
    crdtkv_cluster.cut("eu", "us")
    crdtkv_cluster.stop_node("us-1")
    eu.put_many({f"k{number}": number for number in range(10)})
    crdtkv_cluster.stop_node("eu-1")
    crdtkv_cluster.heal("us", "eu")
    crdtkv_cluster.settle()
    assert len([*us.range_keys(prefix="k")]) == 10


@pytest.mark.crdtkv(nodes=1)
def test_a_client_fails_over_but_not_across_a_cut(crdtkv_cluster):
    kv = crdtkv_cluster.connect("eu")
    kv.put("k", 1)
    crdtkv_cluster.settle()
    crdtkv_cluster.stop_node("eu-1")
    assert (kv.get("k"), kv.datacenter) == (1, "us")
    crdtkv_cluster.cut("eu", "us")
    with pytest.raises(crdtkv.NoNodeReachable):
        kv.get("k", timeout=0.05)


@pytest.mark.parametrize("fixture", ["crdtkv_store", "crdtkv_cluster"])
@pytest.mark.crdtkv(buckets={"sessions": {"ttl_s": 3600, "conditional_datacenter": "eu"}})
def test_values_expire_as_the_clock_advances(request, fixture):
    cluster = request.getfixturevalue(fixture)
    sessions = cluster.connect().bucket("sessions")
    assert sessions.put_if_absent("k", 1)
    cluster.advance(3000)
    assert sessions.get("k") == 1
    cluster.advance(timedelta(minutes=10))
    assert sessions.get("k") is None
    cluster.advance(timedelta(days=400))
    assert sessions.put_if_absent("k", 2)


def test_a_lease_lapses_as_the_clock_advances(crdtkv_store):
    first, second = (crdtkv_store.connect().lock("l", ttl=3600, wait=0) for _ in range(2))
    assert (first.acquire(), second.acquire()) == (True, False)
    crdtkv_store.advance(3601)
    with second:
        assert second.token > first.token


def test_a_closed_cluster_leaves_no_client_behind():
    with Cluster(["eu"], 1) as cluster:
        url, before = cluster.url(), len(shared_clients._clients)
        clients = cluster.connect(), shared_clients.shared_client(url)
        assert [kv.counter("n").increment() for kv in clients] == [1, 2]
    assert len(shared_clients._clients) == before
    for use in (lambda: clients[0].get("k"), lambda: clients[1].get("k"), cluster.settle, cluster.connect):
        with pytest.raises(crdtkv.ClosedError):
            use()
    with pytest.raises(crdtkv.InvalidRequest, match="is closed"):
        crdtkv.sync.connect(url)


@pytest.mark.parametrize(
    ("mistake", "told"),
    [
        (lambda cluster: cluster.cut("local", "mars"), "no data center 'mars'"),
        (lambda cluster: cluster.cut("local", "local"), "two different"),
        (lambda cluster: cluster.heal("local"), "no data center None"),
        (lambda cluster: cluster.stop_node("eu-1"), "must be one of local-1"),
        (lambda cluster: cluster.advance(-1), "must be between 0"),
        (lambda cluster: cluster.advance(float("nan")), "must be between 0"),
        (lambda _: Cluster("eu"), "a list of names"),
        (lambda _: Cluster(nodes=0), "a positive integer"),
        (lambda _: Cluster(buckets={"b": {"datacenters": ["mars"]}}), "must be one of eu, us"),
    ],
)
def test_a_mistake_is_named(crdtkv_store, mistake, told):
    with pytest.raises((crdtkv.InvalidRequest, crdtkv.ConfigError), match=told):
        mistake(crdtkv_store)
