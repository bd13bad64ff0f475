"""The cost of repairing ten differences at some number of keys, and at ten times as many.

There is one partition, so that leaves are as large as with 256 times the keys in a default cluster. *flat* keeps the
trees from growing, which is what an exchange costs with a node of release 0.2.0.
"""

from collections.abc import Callable
from pathlib import Path
from random import Random

from crdtkv.config.model import ClusterConfig
from crdtkv.node.core import NodeCore
from crdtkv.node.replica.key_index import is_indexed
from crdtkv.storage import rows
from crdtkv.storage.rocks import RocksStore
from crdtkv.storage.store import SCAN_BYTES, Row
from micro.geo_anti_entropy import DataCenters, configuration
from micro.repair.replicas import Replicas
from micro.repair.rows import differing, fill, lose

DIFFERENCES = 10
ROUNDS = 20
FLAT = {"segment_entries": 1e12}
#: CPU milliseconds, entries read, and kB sent.
Cost = tuple[float, float, float]


class CountingStore(RocksStore):
    """Counts the entries that scans read."""

    scanned = 0

    def scan(self, start: bytes, stop: bytes, limit: int, limit_bytes: int = SCAN_BYTES) -> list[Row]:
        """See `Store.scan`."""
        found = super().scan(start, stop, limit, limit_bytes)
        self.scanned += len(found) if rows.is_data(start) else 0
        return found


def print_growth(keys: int, value_bytes: int, directory: Path) -> None:
    """Print a table of the costs, each the median of some rounds."""
    print(f"| {DIFFERENCES} differences | keys | CPU ms | entries read | kB sent |\n|---|---|---|---|---|")
    for title, other, settings in (("local", "eu-2", {}), ("remote", "us-1", {}), ("local, flat", "eu-2", FLAT)):
        costs = []
        for count in (keys, 10 * keys):
            stores = {name: CountingStore(directory / f"{title} {count} {name}") for name in ("eu-1", other)}
            fill(stores.values(), count, value_bytes)
            repair = {"interval_s": 3600, "rebuild_s": 3600, **settings}
            config = configuration([*stores], partitions=1, repair=repair)
            cores, mend = (_local if other == "eu-2" else _remote)(config, stores)
            costs.append(_median_cost(cores[other], stores, mend, count, value_bytes))
            print(f"| {title} | {count:,} | {' | '.join(f'{part:,.1f}' for part in costs[-1])} |", flush=True)
            for store in stores.values():
                store.close()
        ratios = [f"**{large / small:.2f}**" for small, large in zip(*costs, strict=True)]
        print(f"| {title} | ratio | {' | '.join(ratios)} |", flush=True)


#: Repairs everything; returns the CPU seconds and the bytes sent.
Mend = Callable[[], tuple[float, int]]


def _median_cost(lacking: NodeCore, stores: dict[str, CountingStore], mend: Mend, keys: int, value_bytes: int) -> Cost:
    shuffled = Random(2).sample(range(keys), ROUNDS * DIFFERENCES)
    costs = []
    for number in range(ROUNDS):
        numbers = shuffled[number::ROUNDS]
        lose(lacking, stores[lacking.parts.kernel.cluster.node], numbers, value_bytes)
        for store in stores.values():
            store.scanned = 0
        cpu_s, sent = mend()
        assert not list(differing(stores.values(), numbers))
        costs.append((cpu_s * 1000, sum(store.scanned for store in stores.values()), sent / 1000))
    cpu_ms, scanned, sent_kb = (sorted(column)[ROUNDS // 2] for column in zip(*costs, strict=True))
    return cpu_ms, scanned, sent_kb


def _local(config: ClusterConfig, stores: dict[str, CountingStore]) -> tuple[dict[str, NodeCore], Mend]:
    replicas = Replicas(config, {**stores})
    parts = [core.parts.anti_entropy for core in replicas.cores.values()]
    replicas.run_until(lambda: all(part.is_built for part in parts) and all(map(is_indexed, stores.values())), 3000)

    replicas.run_until(lambda: all(core.parts.kernel.cluster.counts for core in replicas.cores.values()), 60)

    def mend() -> tuple[float, int]:
        replicas.forget_measured()
        parts[0].begin_full_comparison("eu-2")
        replicas.run_until(lambda: not parts[0].full_comparisons, 600)
        return replicas.cpu_s, replicas.traffic.bytes_sent.total()

    return replicas.cores, mend


def _remote(config: ClusterConfig, stores: dict[str, CountingStore]) -> tuple[dict[str, NodeCore], Mend]:
    both = DataCenters(config, 0.04, {**stores})

    def mend() -> tuple[float, int]:
        both.repair([], "")
        return both.cpu_s, both.bytes_sent

    return both.cores, mend
