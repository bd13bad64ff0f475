"""`Start`: what a node finds out before it serves.

It agrees on a topology document with the others, waits until it is let into the ring if it is no part of it, and checks
that no other process, and no copy of its disk, has its name.
"""

import asyncio
import logging

from crdtkv.bus.home import HomeBus
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError
from crdtkv.links.probe import who_answers
from crdtkv.ring.agreement import differences
from crdtkv.ring.peers import peers_of
from crdtkv.ring.topology import Topology
from crdtkv.security.certificates import Certificates
from crdtkv.server.node_disk import NodeDisk

FIRST_TOPOLOGY_WAIT_S = 3.0
JOIN_POLL_S = 0.5

log = logging.getLogger("crdtkv.node")


class Start:
    """One start of a node."""

    def __init__(
        self, config: ClusterConfig, node: str, disk: NodeDisk, home: HomeBus, certificates: Certificates | None
    ) -> None:
        found = config.find_node(node)
        assert found is not None
        self._config = config
        self._datacenter, self._node_config = found
        self._node = node
        self._disk = disk
        self._home = home
        self._certificates = certificates

    async def first_topology(self) -> Topology:
        """Agree on a topology; without NATS, continue with the last known one, if there is one.

        Raises:
            Superseded: the disk could bring back deleted keys.
        """
        bucket = self._home.topology
        known = bucket.known = self._disk.topology()
        is_sole = known is not None and len(self._config.nodes) == len(known.nodes) == 1 and not known.added
        if self._disk.has_entries and not is_sole:
            bucket.unchecked_disk = self._disk.who.incarnation
        connecting = asyncio.ensure_future(self._agree())
        if bucket.known is not None:
            done, _ = await asyncio.wait([connecting], timeout=FIRST_TOPOLOGY_WAIT_S)
            if not done and bucket.known.node(self._node) is not None:
                connecting.cancel()
                log.warning("NATS does not answer: serving under the last known epoch, %d", bucket.known.epoch)
                return bucket.known
        topology = await connecting
        if topology.node(self._node) is None:
            # If the bucket is lost meanwhile, this node must not replace the ring with the one in its own file.
            bucket.known = topology
            topology = await self._joined()
        bucket.known = topology
        self._disk.keep_topology(topology)
        for difference in differences(topology, self._config.first_topology(self._datacenter, topology)):
            log.warning("the ring at epoch %d differs from the configuration: %s", topology.epoch, difference)
        return topology

    async def _joined(self) -> Topology:
        """Wait until an operator lets this node join the ring; return the document with it.

        Raises:
            ConfigError: its disk has entries of an earlier time, which may have been deleted since.
        """
        if self._disk.has_entries:
            raise ConfigError(
                f"{self._node} is no longer in the ring of {self._datacenter}, and {self._disk.directory} holds stale "
                "entries: delete that directory, then join the node again"
            )
        log.warning(
            "%s is not in the ring of %s: waiting for `crdtkv join %s`", self._node, self._datacenter, self._node
        )
        while True:
            await asyncio.sleep(JOIN_POLL_S)
            topology = self._home.topology.known = await self._home.topology.agree()
            if topology.node(self._node) is not None:
                return topology

    async def refuse_a_second_process(self, topology: Topology) -> None:
        """Check whether a process of this name runs already, at the addresses this node has, or had.

        Raises:
            ConfigError: one does.
        """
        here, agreed = self._node_config, topology.node(self._node)
        addresses = {(here.host, here.port)}
        if agreed is not None:
            addresses.add((agreed.host, agreed.port))
        for host, port in sorted(addresses):
            other = await who_answers(self._config.cluster, host, port, self._certificates)
            if other is not None and (other.role, other.datacenter, other.name) == (
                "node",
                self._datacenter,
                self._node,
            ):
                raise ConfigError(
                    f"this node is already running at {host}:{port}: stop that process first, or use another node name"
                )

    async def outlive_copies(self) -> bool:
        """Take a new incarnation if the bucket holds more starts than this disk; return False if it cannot be read."""
        if not self._home.is_connected:
            return False
        remembered = await self._home.topology.starts_remembered()
        if remembered is None:
            return False
        self._disk.outlive(remembered)
        await self._home.topology.note_start(self._disk.who.starts)
        return True

    def has_others(self, topology: Topology) -> bool:
        """Return whether the cluster has another node, in any data center."""
        config, here = self._config, self._datacenter
        configured = [config.description_of(peer, here) for peer in config.peers_of(here)]
        return len(topology.nodes) > 1 or bool(peers_of(topology, configured))

    async def _agree(self) -> Topology:
        await self._home.connect()
        return await self._home.topology.agree()
