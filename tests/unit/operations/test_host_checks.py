"""Replicas that share a host, and closed ports."""

import asyncio
from dataclasses import replace
from random import Random

import pytest

from crdtkv.config.model import ClusterConfig
from crdtkv.local.ports import free_ports
from crdtkv.operations.host_checks import check_ports, shared_hosts
from crdtkv.ring.topology import RingNode, Topology
from tests.unit.admin.snapshots import all_parsed


def ring_of(nodes, factor=3):
    return Topology(
        cluster="shop", datacenter="eu", epoch=1, partitions=64, replication_factor=factor, nodes=tuple(nodes)
    )


def two_on_each(hosts, zone_of=lambda host: host):
    return [RingNode(f"{host}-{n}", host, 7400 + n, zone_of(host), 1.0) for host in hosts for n in (0, 1)]


@pytest.mark.parametrize("seed", range(20))
def test_a_zone_per_host_separates_replicas_whatever_the_sizes_and_weights(seed):
    random = Random(seed)
    factor = random.randint(2, 5)
    nodes = [
        RingNode(f"n{seed}-{host}-{number}", f"kv{host}", 7400 + number, f"kv{host}", random.choice((0.01, 0.5, 2)))
        for host in range(factor + random.randint(0, 2))
        for number in range(random.randint(1, 7))
    ]
    assert list(shared_hosts(ring_of(nodes, 2), factor)) == []


def test_hosts_are_shared_without_zones():
    found = list(shared_hosts(ring_of(two_on_each("abc", lambda _: "default"))))
    assert [text.split()[0] for text in found] == ["a", "b", "c"]
    assert "(on a-0, a-1)" in found[0]


def test_hosts_are_shared_if_a_bucket_has_more_replicas_than_there_are_zones():
    assert list(shared_hosts(ring_of(two_on_each("abc")))) == []
    assert "at least 4 zones" in next(shared_hosts(ring_of(two_on_each("abc")), 4))


@pytest.mark.parametrize(("hosts", "are_shared"), [("abc", True), ("abcd", False)])
def test_the_share_of_a_lost_host_needs_a_spare_zone(hosts, are_shared):
    nodes = [replace(node, weight=0.0) if node.host == "a" else node for node in two_on_each(hosts)]
    assert bool(list(shared_hosts(ring_of(nodes)))) == are_shared


def test_a_ring_on_loopback_is_not_checked():
    assert list(shared_hosts(ring_of(two_on_each(["127.0.0.1"], lambda _: "default")))) == []


async def test_a_closed_port_is_a_problem_unless_it_is_closed_on_all_nodes():
    async def healthy(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(b"HTTP/1.1 200 OK\r\n\r\n")
        writer.close()

    ports = free_ports(6)
    nodes = [{"name": f"eu-{n}", "port": ports[n], "http_port": ports[3 + n]} for n in range(3)]
    config = ClusterConfig.model_validate({"datacenters": {"eu": {"nats": {"url": "nats://unused"}, "nodes": nodes}}})
    statuses = {"eu": {"eu-0": {"peers_up": ["eu-1"]}, "eu-1": {"peers_up": ["eu-0"]}, "eu-2": None}}
    problems, (note,) = await check_ports(config, all_parsed(statuses))
    assert (problems, note.startswith("no HTTP port in eu")) == ([], True)

    statuses["eu"]["eu-0"]["peers_up"].append("eu-2")
    async with await asyncio.start_server(healthy, "127.0.0.1", ports[3]):
        (hidden, closed), notes = await check_ports(config, all_parsed(statuses))
    assert hidden.startswith(f"port of eu-2, 127.0.0.1:{ports[2]}, is open to nodes but not from here")
    assert closed == f"http_port of eu-1, 127.0.0.1:{ports[4]}: connection refused: nothing listens on this address"
    assert notes == []
