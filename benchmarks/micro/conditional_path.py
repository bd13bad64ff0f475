"""CPU time of a conditional write beside a plain put, in the cores of three nodes (as `core_path`).

Each conditional write replaces the value that the one before has written, so all conditions hold.

Run: python benchmarks conditional_path [--batch 20] [--operations 10000] [--profile]
"""

import argparse
import cProfile
import pstats
import tempfile
import time
from pathlib import Path
from random import Random
from secrets import token_bytes

from crdtkv.ring.token import storage_key_of
from crdtkv.wire.conditional_messages import PUT, RETRY_WITHIN_MS, ConditionalRequest, writes_in
from crdtkv.wire.messages import Message
from micro.core_path import Nodes, config_of, measure


def swaps(nodes: Nodes, name: str, first: int, keys: list[bytes]) -> list[Message]:
    """Return a conditional put of each key that expects what a node stores."""
    entries, begin_by_ms = nodes.cores[name].parts.replica.entries, int(time.monotonic() * 1000) + RETRY_WITHIN_MS
    stored = [entries.get(storage_key_of(key)) for key in keys]
    return [
        ConditionalRequest(
            first + n, key, PUT, b"x" * 100, writes_in(entry and entry.state), 0, 5000, None, False, token_bytes(16), 1,
            begin_by_ms,
        )
        for n, (key, entry) in enumerate(zip(keys, stored, strict=True))
    ]  # fmt: skip


def measure_swaps(nodes: Nodes, operations: int, batch: int) -> float:
    """Return microseconds of CPU per conditional write."""
    random, names, spent_s = Random(1), list(nodes.cores), 0.0
    for first in range(0, operations, batch):
        name = names[first // batch % len(names)]
        requests = swaps(nodes, name, first, random.sample(nodes.keys[name], batch))
        began, answers = time.process_time(), nodes.answers + batch
        nodes.run(name, requests)
        assert nodes.answers == answers
        spent_s += time.process_time() - began
    return spent_s / operations * 1e6


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--batch", type=int, default=20)
    parser.add_argument("--operations", type=int, default=10_000)
    parser.add_argument("--profile", action="store_true")
    arguments = parser.parse_args()
    operations, batch = arguments.operations, arguments.batch
    with tempfile.TemporaryDirectory() as directory:
        nodes = Nodes(Path(directory), config_of("eu"))
        measure(nodes, "put", 2000, batch, False)
        measure_swaps(nodes, 2000, batch)
        plain = measure(nodes, "put", operations, batch, False)
        profile = cProfile.Profile()
        if arguments.profile:
            profile.enable()
        conditional = measure_swaps(nodes, operations, batch)
        profile.disable()
        decided = sum(core.stats.counters["proposals_decided"] for core in nodes.cores.values())
        assert decided >= operations + 2000, f"only {decided} writes were decided"
    print(f"put: {plain:.1f} µs per operation on all nodes together, batches of {batch}")
    print(f"conditional put: {conditional:.1f} µs, {conditional / plain:.1f} times as much")
    if arguments.profile:
        pstats.Stats(profile).sort_stats("cumtime").print_stats(60)


if __name__ == "__main__":
    main()
