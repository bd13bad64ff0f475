"""A client URL in the place of the configuration file.

Nodes tell a client the addresses of all data centers, which is enough for most verbs. They do not tell it the NATS
servers, HTTP ports, spare nodes or settings, so the verbs that use those refuse a URL before they do anything.
"""

import os
import re
from pathlib import Path

import typer

from crdtkv.client.connecting import as_tool, connect
from crdtkv.client.core.asking import AskEach
from crdtkv.client.internal import executor_of
from crdtkv.client.targets import embedded_in, resolved
from crdtkv.config.model import ClusterConfig, DatacenterConfig, LimitsConfig, NodeConfig, SecurityConfig
from crdtkv.errors import ConfigError, NoNodeReachable
from crdtkv.operations.survey import connect_to, in_each
from crdtkv.ring.topology import Topology
from crdtkv.wire.client_messages import TopologyRequest
from crdtkv.wire.compat.topology import details_in

_ANSWER_S = 2.0
#: Verbs, and whole groups of them.
_NEED_THE_FILE = {
    *("up", "node", "cut", "heal", "doctor", "events", "stream", "torture", "bench", "demo"),
    *("join", "replace", "rebalance", "autoscale", "datacenter", "erase", "cert", "provision"),
    *("backup create", "backup follow", "backup restore"),
}


def url_in(config: Path) -> str | None:
    """Return the value of `--config` if it is a URL. As a path, it has lost one of its two slashes."""
    found = re.fullmatch(r"(?s)([a-z]{2,}):/(.*)", config.as_posix())
    return f"{found[1]}://{found[2]}" if found and not os.path.exists(config) else None


def checked_config(context: typer.Context, config: Path) -> Path:
    """Return the value of `--config`, unless it is a URL that the verb cannot use."""
    if context.resilient_parsing or (url := url_in(config)) is None:
        return config
    words = context.command_path.removeprefix(context.find_root().command_path).split()
    if _NEED_THE_FILE & {words[0], " ".join(words)}:
        raise ConfigError(f"`{' '.join(words)}` needs the cluster's settings: --config must name a file, not a URL")
    if (found := embedded_in((url,))) is not None and found[0].path is None:
        raise ConfigError("a store in memory would end with this command: add ?path=DIRECTORY to the URL")
    return config


async def discovered(url: str) -> ClusterConfig:
    """Return the part of a configuration that connections need.

    The nodes of a data center that does not answer are named by their addresses. Raises the errors of `connect`.
    """
    if embedded_in((url,)) is not None:
        raise ConfigError("this command needs a cluster, not an embedded store")
    said = resolved((url,), None).parameters
    if "user" in said:  # a configuration has no place for it
        os.environ["CRDTKV_USER"] = said["user"]
    async with as_tool(connect(url)) as client:
        home, replies = client.topology, await executor_of(client).host.run(AskEach(TopologyRequest, _ANSWER_S))
    if not replies:
        raise NoNodeReachable(f"no node in {home.datacenter} responds")
    reply = replies[min(replies)]
    datacenters = {home.datacenter: _described(home)}
    for name, addresses in details_in(reply).addresses.items():
        nodes = [NodeConfig.model_construct(name=f"{host}:{port}", host=host, port=port) for host, port in addresses]
        datacenters[name] = DatacenterConfig.model_construct(nodes=nodes)
    config = ClusterConfig.model_construct(
        cluster=home.cluster,
        partitions=home.partitions,
        datacenters=datacenters,
        limits=LimitsConfig(entry_kib=reply.entry_bytes // 1024) if reply.entry_bytes else LimitsConfig(),
        security=SecurityConfig(certificates=said.get("certificates")),
    )

    async def ask(name: str) -> DatacenterConfig:
        try:
            async with connect_to(config, name, timeout=_ANSWER_S) as remote:
                return _described(remote.topology)
        except NoNodeReachable:
            return datacenters[name]

    return config.model_copy(update={"datacenters": datacenters | await in_each(config.peers_of(home.datacenter), ask)})


def _described(topology: Topology) -> DatacenterConfig:
    nodes = [
        NodeConfig.model_construct(name=node.name, host=node.host, port=node.port, zone=node.zone, weight=node.weight)
        for node in topology.nodes
    ]
    return DatacenterConfig.model_construct(replication_factor=topology.replication_factor, nodes=nodes)
