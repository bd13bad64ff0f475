"""Raises the cluster version once every node supports the new one."""

import asyncio

from crdtkv.admin.findings import Statuses, answering, lowest_version
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import InvalidRequest
from crdtkv.operations.survey import ask_everybody, check_configured, connect_to, when_followed
from crdtkv.version import CLUSTER_VERSION


def raise_version(config: ClusterConfig) -> int:
    """Raise the cluster to the newest version, unless it has that already; return the version that it had.

    Raises:
        InvalidRequest: a node does not answer, or runs an earlier release.
        NoNodeReachable: the nodes do not apply the change in time.
    """

    def ask() -> Statuses:
        return asyncio.run(ask_everybody(config))

    statuses = ask()
    if not _are_upgraded(statuses):
        _check(statuses)
        check_configured(config, (node for _, _, node in answering(statuses)))
        asyncio.run(_raise(config))
        when_followed(ask, _are_upgraded)
    return lowest_version(statuses)


def _are_upgraded(statuses: Statuses) -> bool:
    """Return whether all nodes answer, and follow a document with the newest version."""
    nodes = [node for of_one in statuses.values() for node in of_one.values()]
    return all(node is not None and node.cluster_version >= CLUSTER_VERSION for node in nodes)


def _check(statuses: Statuses) -> None:
    """Check that all nodes support the newest version.

    Raises:
        InvalidRequest: one does not, or does not answer.
    """
    for datacenter, nodes in statuses.items():
        if all(node is None for node in nodes.values()):
            raise InvalidRequest(
                f"no node in {datacenter} responds: wait for it to recover or, if it is permanently lost, remove it "
                f"first (`crdtkv datacenter remove {datacenter} --lost`)"
            )
    silent = [name for nodes in statuses.values() for name, node in nodes.items() if node is None]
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


async def _raise(config: ClusterConfig) -> None:
    for datacenter in config.datacenters:
        async with connect_to(config, datacenter, timeout=5.0) as client:
            await client.upgrade(CLUSTER_VERSION)
