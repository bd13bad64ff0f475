"""Checks of the hosts of a cluster: whether their ports are open, and whether any holds two replicas of a key.

Ports are probed from the operator's machine, which a firewall may keep out on purpose. So a kind of port that is
closed on every node of a data center is a note, and one that is closed on only some is a problem.
"""

import asyncio
import errno
import os
import socket
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from crdtkv.admin.findings import Statuses, names_by
from crdtkv.admin.node_status import BucketOptions
from crdtkv.config.addresses import address, host_and_port, is_loopback
from crdtkv.config.model import ClusterConfig, NodeConfig, SecurityConfig
from crdtkv.errors import NoNodeReachable
from crdtkv.operations.survey import connect_to, distant_in
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.topology import Topology
from crdtkv.security import node_http

PROBE_S = 3.0


class Report(NamedTuple):
    """What a check found: `problems` need action, `notes` are advice or say what could not be checked."""

    problems: list[str]
    notes: list[str]

    @classmethod
    def of_all(cls, reports: Iterable["Report"]) -> "Report":
        """Combine several reports."""
        whole = cls([], [])
        for report in reports:
            whole.problems.extend(report.problems)
            whole.notes.extend(report.notes)
        return whole


async def first_line(host: str, port: int, request: bytes | None = b"") -> bytes:
    """Connect, send a request and return the first line of the answer; with None, only connect.

    Raises:
        ConnectionError: that failed; the message gives the likely cause.
    """
    is_open = False
    try:
        async with asyncio.timeout(PROBE_S):
            reader, writer = await asyncio.open_connection(host.strip("[]"), port)
            is_open = True
            try:
                writer.write(request or b"")
                return b"" if request is None else await reader.readline()
            finally:
                writer.close()
    except TimeoutError:
        reason = "it accepts connections but does not answer" if is_open else "timeout: check the host and firewalls"
    except socket.gaierror:
        reason = "the host name does not resolve"
    except ValueError:
        reason = "it answers in another protocol"
    except OSError as error:
        reason = os.strerror(error.errno).lower() if error.errno else "cannot connect"
        reason += ": nothing listens on this address" if error.errno == errno.ECONNREFUSED else ""
    raise ConnectionError(reason)


async def check_ports(config: ClusterConfig, statuses: Statuses) -> Report:
    """Probe the HTTP ports of the nodes that answer, and the main ports of those that only their peers reach."""
    near = [dc for dc in config.datacenters if dc not in distant_in(statuses)]
    return Report.of_all(await asyncio.gather(*(_ports_in(config, dc, statuses) for dc in near)))


async def _ports_in(config: ClusterConfig, dc: str, statuses: Statuses) -> Report:
    up = {name: status for name, status in statuses[dc].items() if status is not None}
    linked = {name for status in up.values() for name in status.peers_up}
    nodes = config.datacenters[dc].nodes
    probed = [node for node in nodes if node.name in up]
    found = await asyncio.gather(*map(_http_problem, probed))
    closed = [problem for problem in found if problem]
    reached = [node for node, problem in zip(probed, found, strict=True) if not problem]
    hidden = await asyncio.gather(*(_port_problem(node) for node in nodes if node.name in linked - up.keys()))
    problems = [problem for problem in hidden if problem]
    if config.security.https:
        insecure = await asyncio.gather(*(_https_problem(node, config.security) for node in reached))
        problems += [problem for problem in insecure if problem]
    if closed and len(closed) == len(probed):
        return Report(problems, [f"no HTTP port in {dc} is reachable from this machine: {closed[0]}"])
    return Report(problems + closed, [])


async def _http_problem(node: NodeConfig) -> str:
    where = host_and_port(node.host, node.http_port)
    try:
        line = await first_line(node.host, node.http_port, f"GET /healthz HTTP/1.1\r\nHost: {where}\r\n\r\n".encode())
    except ConnectionError as error:
        return f"http_port of {node.name}, {where}: {error}"
    return "" if line.startswith(b"HTTP/1.1 200") else f"http_port of {node.name}, {where}: /healthz does not succeed"


async def _https_problem(node: NodeConfig, security: SecurityConfig) -> str:
    try:
        await asyncio.to_thread(node_http.get, node, security, "/healthz", PROBE_S)
    except ConnectionError as error:
        return f"HTTPS of {node.name}, {host_and_port(node.host, node.http_port)}: {error}"
    return ""


async def _port_problem(node: NodeConfig) -> str:
    try:
        await first_line(node.host, node.port, None)
    except ConnectionError as error:
        return (
            f"port of {node.name}, {host_and_port(node.host, node.port)}, is open to nodes but not from here: {error}"
        )
    return ""


async def check_placement(config: ClusterConfig, statuses: Statuses) -> Report:
    """Look for shared hosts in the agreed ring of each data center that answers directly."""
    problems: list[str] = []
    for dc in (dc for dc, nodes in statuses.items() if any(nodes.values()) and dc not in distant_in(statuses)):
        try:
            async with connect_to(config, dc, timeout=PROBE_S) as client:
                topology = client.topology
        except NoNodeReachable:
            continue
        problems += shared_hosts(topology, highest_bucket_factor(config, statuses, dc))
    return Report(problems, [])


def highest_bucket_factor(config: ClusterConfig, statuses: Statuses, dc: str) -> int:
    """Return the highest replication factor of a bucket in a data center; by the file only if no node reports any."""
    described = [one for node in statuses[dc].values() if node for one in node.buckets.values()]
    buckets = [one.options for one in described if one.options] or map(BucketOptions.of, config.all_buckets.values())
    return max((one.replication_factor or 0 for one in buckets if dc in (one.datacenters or [dc])), default=0)


def shared_hosts(topology: Topology, bucket_factor: int = 0) -> Iterator[str]:
    """Yield a line for each host with several replicas of a partition, at the highest replication factor in use.

    Hosts are told apart by their names. A ring on loopback addresses is for development, and is not checked.
    """
    if all(is_loopback(node.host) for node in topology.nodes):
        return
    ring, factor = HashRing(topology), max(topology.replication_factor, bucket_factor)
    hosts = {node.name: address(node.host, 0)[0] for node in topology.nodes}
    shared = names_by(
        (host, ", ".join(sorted(names)))
        for partition in range(topology.partitions)
        for host, names in names_by((hosts[name], name) for name in ring.replicas_of(partition, factor)).items()
        if len(names) > 1
    )
    for host, groups in sorted(shared.items()):
        yield (
            f"{host} holds more than one replica of {len(groups)} of {topology.partitions} partitions (on "
            f"{min(groups)}): put all nodes of a host in one zone, and use at least {factor} zones"
        )
