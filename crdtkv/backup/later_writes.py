"""Finds the keys that have begun again since a backup, which a restore must leave as they are.

A write normally follows the writes that a backup has, and so wins the merge. One in a new cluster, a recreated bucket
or a shard that was lost has seen none of them. To a merge it is concurrent: a deleted value would return, and a
replaced one would become a sibling.

A node never continues an actor in a key that it has forgotten. So such a write has an actor that the backup's entry
lacks, which tells it without a clock. The first write of a node to a key that was truly concurrent looks the same.
The exception is the actor of a data center's conditional writes, which is continued at a higher rank.
"""

from bisect import bisect_right
from collections.abc import Mapping

from crdtkv.causality.context import CausalContext
from crdtkv.client.client import Client
from crdtkv.client.core.scanning import Page, PartitionScan
from crdtkv.client.scanning import PAGE_ROWS
from crdtkv.crdt.entry import Entry
from crdtkv.ids import node_of
from crdtkv.node.conditional.acceptor import actor_of
from crdtkv.quorum.level import LOCAL_QUORUM
from crdtkv.ring.token import TOKEN_BYTES, partition_in, storage_key_of


def has_begun_again(present: CausalContext, saved: CausalContext) -> bool:
    """Return whether a key lacks writes of its backup, and has a new actor or a later conditional write."""
    known = set(saved.actors())
    return not present.descends(saved) and any(
        actor not in known or (actor == actor_of(node_of(actor)) and present.highest(actor) > saved.highest(actor))
        for actor in present.actors()
    )


async def begun_again(client: Client, saved: Mapping[bytes, Entry], timeout_s: float) -> set[bytes]:
    """Return which entries of one bucket and partition have begun again in a client's data center.

    A scan shows tombstones, and covers a page of a backup in about one request. Raises the errors of a read.
    """
    executor, keys = client._scope.executor, sorted(map(storage_key_of, saved))
    partition = partition_in(keys[0], client.topology.partitions)
    prefixes = tuple({identity[: identity.index(b"\0", identity.index(b"\0") + 1) + 1] for identity in saved})
    pages: list[Page] = []
    found, after = set(), b""
    while keys:
        after, limit = max(after, keys[0][:TOKEN_BYTES]), min(2 * len(keys), PAGE_ROWS)
        scan = PartitionScan(partition, prefixes, limit, LOCAL_QUORUM, timeout_s, executor.observations, after, 0)
        await executor.host.run(scan, pages.append)
        page = pages.pop()
        for identity, encoded in page.rows:
            entry = saved.get(identity)
            if entry is None or entry.to_bytes() == encoded:
                continue
            if has_begun_again(Entry.from_bytes(encoded).context, entry.context):
                found.add(identity)
        if page.end is None:
            break
        after, keys = page.end, keys[bisect_right(keys, page.end) :]
    return found
