"""Rings, and the statuses of nodes that hold some data."""

from crdtkv.admin.node_status import Figures, NodeStatus
from crdtkv.ring.changes import requested
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.topology import RingNode
from tests.unit.node.several_nodes import config

GB, WELL = 10**9, NodeStatus()


def ring_of(size):
    return config(size).model_copy(update={"partitions": 64}).first_topology("eu")


def joined(topology):
    return requested(topology, "join", added=RingNode(f"eu-{len(topology.nodes) + 1}", "127.0.0.1", 9, "default", 0))


def left(topology):
    return requested(topology, "leave", topology.nodes[-1].name)


def status(stored, disk, **fields):
    figures = Figures(storage_blob_bytes=stored, disk_headroom_bytes=disk - 1.25 * stored)
    return (NodeStatus(**fields) if fields else WELL).model_copy(update={"figures": figures})


def holding(topology, data, disk, **fields):
    """`data` is the size of one of three copies."""
    return {name: status(3 * data * share, disk, **fields) for name, share in HashRing(topology).share_of.items()}
