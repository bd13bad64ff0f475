"""`upgrade`: raise the version of the cluster when all its nodes run a new version of crdtkv.

Until then a node can go back to the earlier version, because clients cannot yet write what that version cannot read.
"""

import asyncio

import typer

from crdtkv.admin.findings import Statuses, answering, lowest_version
from crdtkv.cli.cluster.datacenters import check_configured, when_followed
from crdtkv.cli.observe.cluster_status import ask_everybody
from crdtkv.cli.options import CONFIG, ConfigFile
from crdtkv.cli.output import say
from crdtkv.cli.session import connect_to
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import InvalidRequest
from crdtkv.version import CLUSTER_VERSION, NEEDS_CLUSTER_VERSION


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(upgrade)


def upgrade(config: ConfigFile = CONFIG) -> None:
    """Raise the cluster version after upgrading all nodes.

    Enables features that earlier releases cannot read, such as `touch`; it installs nothing. Nodes cannot be downgraded
    afterward. Every node in every data center must be reachable.
    """
    loaded = load(config)

    def ask() -> Statuses:
        return asyncio.run(ask_everybody(loaded))

    statuses = ask()
    version = lowest_version(statuses)
    if _are_upgraded(statuses):
        say(f"the cluster is already at version {version}, the newest this release supports")
        return
    _check(statuses)
    check_configured(loaded, (node for _, _, node in answering(statuses)))
    asyncio.run(_raise(loaded))
    when_followed(ask, _are_upgraded)
    new = ", ".join(name for name, needed in NEEDS_CLUSTER_VERSION.items() if needed > version)
    say(f"the cluster is now at version {CLUSTER_VERSION}" + (f"; new operations: {new}" if new else ""))


def _are_upgraded(statuses: Statuses) -> bool:
    """Return whether all nodes answer, and follow a document with the newest version."""
    nodes = [node for of_one in statuses.values() for node in of_one.values()]
    return all(node is not None and node.get("cluster_version", 1) >= CLUSTER_VERSION for node in nodes)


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
        f"{name} ({node.get('version', 'unknown')})"
        for _, name, node in answering(statuses)
        if node.get("cluster_version_supported", 1) < CLUSTER_VERSION
    ]
    if older:
        raise InvalidRequest(
            f"these nodes run an earlier version of crdtkv and must be upgraded first: {', '.join(older)}"
        )


async def _raise(config: ClusterConfig) -> None:
    for datacenter in config.datacenters:
        async with connect_to(config, datacenter, timeout=5.0) as client:
            await client.upgrade(CLUSTER_VERSION)
