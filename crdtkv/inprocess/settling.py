"""What keeps a cluster in this process from being settled: a node that is not ready, or a replica that is behind."""

from collections.abc import Collection, Iterator
from typing import Any

from crdtkv.inprocess.bus import Route
from crdtkv.inprocess.node import Node
from crdtkv.node.admin.bucket_status import bucket_descriptions
from crdtkv.node.core import NodeCore
from crdtkv.ring.token import identity_in
from crdtkv.storage import rows
from crdtkv.storage.store import scan_all


def unready(nodes: Collection[Node]) -> Iterator[str]:
    """Yield a line for each running node that does not serve fully yet."""
    for node, core in _running(nodes):
        health = core.health
        neighbors = sum(other.datacenter == node.datacenter for other, _ in _running(nodes)) - 1
        if health.standing != "member" or health.awaits_time or health.is_being_filled or health.linked < neighbors:
            yield f"{node.name} is not ready: {health}"


def differences(nodes: Collection[Node], cuts: Collection[Route]) -> Iterator[str]:
    """Yield a line for each thing in which two running nodes differ, although they reach each other."""
    running = _running(nodes)
    pairs = [(a, b) for a in running for b in running if (a[0].datacenter, b[0].datacenter) not in cuts and a is not b]
    buckets = {node.name: bucket_descriptions(core.parts) for node, core in running} if pairs else {}
    for (node, _), (other, _) in pairs:
        if _definitions(buckets[node.name]) != _definitions(buckets[other.name]):
            yield f"{node.name} and {other.name} have different buckets"
    if len(running) == len(nodes) and not cuts:
        for at, described in buckets.items():
            for name, bucket in described.items():
                yield from (f"{at}: bucket {name}: {pending}" for pending in bucket.get("pending", ()))
    held = {node.name: _entries(node, core) for node, core in running} if pairs else {}
    for (node, _), (other, theirs) in pairs:
        for storage_key, entry in held[node.name].items():
            if held[other.name].get(storage_key) != entry and _is_home(theirs, storage_key):
                yield f"{node.name} and {other.name} differ in {identity_in(storage_key)!r}"


def _running(nodes: Collection[Node]) -> list[tuple[Node, NodeCore]]:
    return [(node, node.core) for node in nodes if node.core is not None]


def _definitions(buckets: dict[str, Any]) -> dict[str, object]:
    return {name: (one["generation"], one["options"]) for name, one in buckets.items() if "options" in one}


def _entries(node: Node, core: NodeCore) -> dict[bytes, bytes | None]:
    keys = (rows.storage_key_in(row) for row, _ in scan_all(node.disk.store, *rows.DATA_RANGE))
    return {key: core.parts.replica.entries.encoded(key) for key in keys if _is_home(core, key)}


def _is_home(core: NodeCore, storage_key: bytes) -> bool:
    cluster = core.parts.kernel.cluster
    return cluster.is_home(cluster.shards.shard_of(storage_key))
