"""Raises the cluster version once every node supports the new one.

Data centers need not switch together. So a distant one (`survey`) is checked too, but raised by a run of its own.
"""

import asyncio
from collections.abc import Iterable
from typing import NamedTuple

from crdtkv.admin.findings import Statuses, answering, lowest_version
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import InvalidRequest
from crdtkv.operations.survey import ask_everybody, check_configured, connect_to, distant_in, may_be_lost, when_followed
from crdtkv.version import CLUSTER_VERSION


class Raised(NamedTuple):
    """The version that the cluster had, and the distant data centers that are `left` at an earlier one."""

    version: int
    left: list[str]


def raise_version(config: ClusterConfig) -> Raised:
    """Raise all data centers that this machine reaches to the newest version, unless they have that already.

    Raises:
        InvalidRequest: a node does not answer, or runs an earlier release.
        NoNodeReachable: the nodes do not apply the change in time.
    """

    def ask() -> Statuses:
        return asyncio.run(ask_everybody(config))

    statuses = ask()
    distant = distant_in(statuses)
    near = [datacenter for datacenter in statuses if datacenter not in distant]
    if not _are_upgraded(statuses, statuses):
        _check(statuses)
        check_configured(config, (node for _, _, node in answering(statuses)))
        asyncio.run(_raise(config, near))
        when_followed(ask, lambda told: _are_upgraded(told, near))
    return Raised(lowest_version(statuses), [one for one in distant if not _are_upgraded(statuses, [one])])


def _are_upgraded(statuses: Statuses, datacenters: Iterable[str]) -> bool:
    """Return whether all nodes of some data centers answer, and follow a document with the newest version."""
    nodes = [node for datacenter in datacenters for node in statuses[datacenter].values()]
    return all(node is not None and node.cluster_version >= CLUSTER_VERSION for node in nodes)


def _check(statuses: Statuses) -> None:
    """Check that all nodes support the newest version.

    Raises:
        InvalidRequest: one does not, or does not answer.
    """
    for datacenter, nodes in statuses.items():
        if all(node is None for node in nodes.values()):
            problem = f"no node in {datacenter} responds: wait for it to recover"
            if may_be_lost(statuses, datacenter):
                problem += (
                    f" or, if it is permanently lost, remove it first (`crdtkv datacenter remove {datacenter} --lost`)"
                )
            raise InvalidRequest(problem)
    silent = [name for nodes in statuses.values() for name, node in nodes.items() if node is None]
    # The node that relays a status may not know yet of one that has just joined there.
    silent += sorted({name for dc, _, node in answering(statuses) for name in node.ring if name not in statuses[dc]})
    if silent:
        raise InvalidRequest(
            f"cannot check the version of {', '.join(silent)}: start unreachable nodes, or remove lost ones first "
            "(`crdtkv leave NODE --lost`)"
        )
    older = [
        f"{name} ({node.version})"
        for _, name, node in answering(statuses)
        if node.cluster_version_supported < CLUSTER_VERSION
    ]
    if older:
        raise InvalidRequest(
            f"these nodes run an earlier version of crdtkv and must be upgraded first: {', '.join(older)}"
        )


async def _raise(config: ClusterConfig, datacenters: list[str]) -> None:
    for datacenter in datacenters:
        async with connect_to(config, datacenter, timeout=5.0) as client:
            await client.upgrade(CLUSTER_VERSION)
