"""The ceilings of the processes with which a node maintains its own store. Rates are those of one node.

Expiry, voiding, pruning and proposals replicate their results, so they run with three nodes; the others run with one.
"""

import os
import time
from dataclasses import replace
from functools import partial
from pathlib import Path

from micro.timed_nodes import FIRST, TimedNodes

from background.figures import PATIENCE_S, VALUE_BYTES, Figures
from crdtkv.encoding import cbor
from crdtkv.features import version_with
from crdtkv.ids import identity_of
from crdtkv.node.attempts.operations import Operations
from crdtkv.node.conditional.service import OVERDUE_S
from crdtkv.node.kernel.events import Peer
from crdtkv.safety_windows import KEPT_MINUTES, MINUTE_S
from crdtkv.server.compacting import Compacting
from crdtkv.wire.bucket_messages import BucketRequest
from crdtkv.wire.conditional_messages import RETRY_WITHIN_MS, Commit, ConditionalRequest
from crdtkv.wire.messages import Message

TTL_MS = 1000
#: Long enough for a time to live and all margins.
DUE_AFTER_S = 120
#: Collections take several writes each, so there is one for this many keys.
KEYS_A_COLLECTION = 5


def names(count: int, type_tag: str = "register", bucket: str = "default", digits: int = 32) -> list[bytes]:
    return [identity_of(bucket, type_tag, f"session:{os.urandom(digits // 2).hex()}") for _ in range(count)]


def value(size: int = VALUE_BYTES) -> list[bytes]:
    return [cbor.encode(os.urandom(size))]


def fill(nodes: TimedNodes, keys: list[bytes], ttl_ms: int = 0) -> None:
    nodes.write(keys, "put", value, ttl_ms)
    nodes.store.compact(0)
    nodes.run(2)  # until the nodes have noticed that their client is gone


def rate_once_due(nodes: TimedNodes, counter: str, total: int) -> float:
    """Make the work due, and return the rate of a counter from its first rise up to a total."""
    nodes.now_s += DUE_AFTER_S
    nodes.seconds_until(lambda: nodes.counted(counter), PATIENCE_S)
    left = total - nodes.counted(counter)
    return left / nodes.seconds_until(lambda: nodes.counted(counter) >= total, PATIENCE_S)


def large_boards(nodes: TimedNodes, count: int, ttl_ms: int) -> list[bytes]:
    """Write boards with a lasting member of `VALUE_BYTES`, and the member `m`."""
    boards = names(count, "board")
    nodes.write(boards, "increment", lambda: [os.urandom(VALUE_BYTES), 1])
    nodes.write(boards, "increment", lambda: [b"m", 1], ttl_ms)
    return boards


async def erase(nodes: TimedNodes) -> int:
    """Make a pass of erasure; return the size of the store after it."""
    compacting = Compacting(nodes.store, nodes.config.storage, lambda work: work(nodes.core))
    await compacting.compact()
    if compacting.problem:
        raise SystemExit(compacting.problem)
    figures = nodes.store.figures()
    return figures["sst_bytes"] + figures["blob_bytes"]


async def expiry(directory: Path, keys: int) -> Figures:
    with TimedNodes(directory, 3) as nodes:
        fill(nodes, names(keys), TTL_MS)
        return [("expiry", rate_once_due(nodes, "expired_values_dropped", keys), "keys/s")]


async def voiding(directory: Path, keys: int) -> Figures:
    with TimedNodes(directory, 3) as nodes:
        boards = large_boards(nodes, keys // KEYS_A_COLLECTION, TTL_MS)
        return [("voiding", rate_once_due(nodes, "entries_voided", len(boards)), "keys/s")]


async def pruning(directory: Path, keys: int) -> Figures:
    with TimedNodes(directory, 3) as nodes:
        boards = large_boards(nodes, keys // KEYS_A_COLLECTION, 0)
        nodes.write(boards, "remove", lambda: [b"m"])
        return [("pruning", rate_once_due(nodes, "entries_pruned", len(boards)), "keys/s")]


async def operation_records(directory: Path, keys: int) -> Figures:
    with TimedNodes(directory) as nodes:
        [operations] = [part for part in nodes.core.parts.scheduled if isinstance(part, Operations)]
        for _ in range(keys):  # a row each, as if every write had a step of its own
            operations.note(os.urandom(64))
            operations.run_due()
        nodes.seconds_until(lambda: operations.outdated[0], PATIENCE_S)
        left = operations.outdated[0]
        took_s = nodes.seconds_until(lambda: not operations.outdated[0], PATIENCE_S)
        return [("operation_records", left / took_s, "rows/s")]


async def scrub(directory: Path, keys: int) -> Figures:
    """Use one partition: on a large node, the pauses between partitions hardly count.

    The first pass enlarges the tree, which lifts its rate limit, so the second is the one reported.
    """
    with TimedNodes(directory, partitions=1) as nodes:
        fill(nodes, names(keys))
        _scrub_once(nodes)
        return [("scrub", keys / _scrub_once(nodes), "keys/s")]


def _scrub_once(nodes: TimedNodes) -> float:
    """Run the next pass of the scrub, and return the time that it took."""
    builder = nodes.core.parts.anti_entropy.builder
    nodes.now_s = began_s = builder.due_at
    return nodes.seconds_until(lambda: builder.due_at > began_s and not builder.unscrubbed[0], PATIENCE_S)


async def leftover_search(directory: Path, keys: int) -> Figures:
    with TimedNodes(directory) as nodes:
        fill(nodes, names(keys), 1000 * int(nodes.config.storage.erase_within_s))
        search = nodes.core.parts.leftover_search
        nodes.now_s += nodes.config.storage.erase_within_s / 2
        nodes.step(FIRST)
        took_s = nodes.seconds_until(lambda: not search.backlog.due, PATIENCE_S)
        return [("leftover_search", keys / took_s, "keys/s")]


class _LostCommits(TimedNodes):
    loses = True

    def _send(self, name: str, peer: Peer, messages: list[Message]) -> None:
        kept = [one for one in messages if not (self.loses and isinstance(one, Commit))]
        if kept and isinstance(peer, str):  # the client would hear of timeouts
            super()._send(name, peer, kept)


async def proposals(directory: Path, keys: int) -> Figures:
    """Lose the commits of conditional writes, and keep anti-entropy from making up for them."""
    with _LostCommits(directory, 3, repair={"interval_s": 3600}) as nodes:
        by_ms = int(1000 * nodes.now_s) + RETRY_WITHIN_MS
        for number, key in enumerate(names(keys // 20)):
            nodes.ask(
                ConditionalRequest(number, key, "put", *value(), [], 0, 1000, None, False, os.urandom(16), 1, by_ms)
            )
        nodes.loses = False
        nodes.now_s += OVERDUE_S
        undecided = [core.parts.conditional.acceptor.open for core in nodes.cores.values()]
        count = max(map(len, undecided))
        return [("proposals", count / nodes.seconds_until(lambda: not any(undecided), PATIENCE_S), "keys/s")]


async def rebuilds(directory: Path, keys: int) -> Figures:
    """Restart and upgrade a node whose cluster version stores neither trees nor an index."""
    version = version_with("key_index")
    with TimedNodes(directory, version=version - 1) as nodes:
        fill(nodes, names(keys))
        nodes.start()
        parts = nodes.core.parts
        trees_s = nodes.seconds_until(lambda: not parts.anti_entropy.builder.unbuilt, PATIENCE_S)
        nodes.follow(replace(nodes.topology, epoch=nodes.topology.epoch + 1, cluster_version=version))
        index_s = nodes.seconds_until(lambda: parts.replica.entries.index.snapshot["state"] == "ready", PATIENCE_S)
        return [("tree_build", keys / trees_s, "keys/s"), ("key_index", keys / index_s, "keys/s")]


async def purge(directory: Path, keys: int) -> Figures:
    with TimedNodes(directory, buckets={"old": {}}) as nodes:
        fill(nodes, names(keys, bucket="old"))
        nodes.ask(BucketRequest(1, "drop", "old", b"{}", FIRST, nodes.topology.epoch))
        return [("purge", rate_once_due(nodes, "entries_released", keys), "keys/s")]


async def erasure(directory: Path, keys: int) -> Figures:
    """Delete one key in 100, so that every blob file has garbage and is rewritten."""
    with TimedNodes(directory) as nodes:
        stored = names(keys)
        fill(nodes, stored)
        nodes.write(stored[::100], "delete", list)
        began_s = time.perf_counter()
        size_bytes = await erase(nodes)
        return [("erasure, blob_garbage", size_bytes / 1e6 / (time.perf_counter() - began_s), "MB/s")]


async def dead_keys(directory: Path, keys: int) -> Figures:
    """Let two rounds of keys expire, at 500 a second; the growth in the second has no fixed costs."""
    figures: Figures = []
    for digits, value_bytes in ((8, VALUE_BYTES), (32, VALUE_BYTES), (32, 100)):
        with TimedNodes(directory / f"{digits}-{value_bytes}") as nodes:
            sizes, batches = [], keys // 20
            for _ in range(2):
                for _ in range(batches):
                    nodes.write(names(10, digits=digits), "put", partial(value, value_bytes), TTL_MS)
                    nodes.run(0.02)
                nodes.run((KEPT_MINUTES + 2) * MINUTE_S)
                sizes.append(await erase(nodes))
        what = f"dead key, name {digits + 8} B, value {value_bytes} B"
        figures.append((what, (sizes[1] - sizes[0]) / (10 * batches), "bytes"))
    return figures


MEASUREMENTS = (
    *(expiry, voiding, pruning, proposals),
    *(operation_records, scrub, leftover_search, rebuilds, purge, erasure, dead_keys),
)
