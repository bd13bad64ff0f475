"""The cost of anti-entropy between data centers: finding a few differences, and filling an empty data center.

Two data centers with `--nodes` nodes each, all in this process, hold the same `--keys` entries. Messages between data
centers arrive after `--delay-ms`, those within at once; the clock advances with the work that is done here, on one
core, and skips every pause in which no node has work. First `us` misses the last write of 10, 1,000 and 100,000 keys
(half of them it lacks, half it has in an older version), a session of each node of `eu` is begun, and ends when its
mark is cleared. Then the stores of `us` are empty. *bytes*: between the data centers, in both directions, after the
encoding and without the headers of NATS.

Run: python benchmarks geo_anti_entropy [--keys 1000000] [--differences 10,1000,100000] [--nodes 1] [--delay-ms 40]
"""

import argparse
import math
from collections.abc import Mapping
from random import Random

from crdtkv.config.model import ClusterConfig
from crdtkv.node.kernel.effects import SendBus
from crdtkv.node.kernel.events import BusMessage, BusUp
from crdtkv.node.replica.comparison_marks import GIVE
from crdtkv.node.replica.key_index import is_indexed
from crdtkv.storage.memory import MemoryStore
from crdtkv.storage.store import Store
from micro.repair.replicas import Replicas
from micro.repair.rows import differing, fill, lose
from tests.scripted_host import begin_at_zero

COLUMNS = ("us lacks", "bytes", "messages", "exchanges", "CPU", "elapsed")


def configuration(names: list[str], **sections: object) -> ClusterConfig:
    """Return a cluster of these nodes, in which nothing happens at intervals unless `sections` say so."""
    datacenters = {
        dc: {
            "nats": {"url": f"nats://{dc}"},
            "nodes": [{"name": name, "port": 1, "http_port": 1} for name in names if name[:2] == dc],
        }
        for dc in dict.fromkeys(name[:2] for name in names)
    }
    quiet = {"repair": {"rebuild_s": 3600}, "gossip": {"interval_s": 3600}, "geo": {"compare_interval_s": 3600}}
    return ClusterConfig.model_validate({"datacenters": datacenters, **quiet, **sections})


class DataCenters(Replicas):
    """The nodes of `eu` and `us`, and the messages under way."""

    def __init__(self, config: ClusterConfig, delay_s: float, stores: Mapping[str, Store]) -> None:
        for store in stores.values():
            begin_at_zero(store)
        super().__init__(config, {**stores})
        self.delay_s = delay_s
        self.bytes_sent = self.messages = 0
        for name in stores:
            self.arrive(name, BusUp())
        self.run_until(lambda: all(core.parts.anti_entropy.is_built for core in self.cores.values()), math.inf)
        self.run_until(lambda: all(map(is_indexed, stores.values())), math.inf)

    @property
    def exchanges(self) -> int:
        """How many exchanges have begun."""
        return self.counted("geo_exchanges")

    def repair(self, numbers: list[int], what: str) -> str:
        """Let every node of `eu` hold a session; return a row of the table."""
        self.bytes_sent = self.messages = 0
        self.cpu_s = 0.0
        before, began_s = self.exchanges, self.elapsed_s
        mine = [core.parts.marks for name, core in self.cores.items() if name[:2] == "eu"]
        for marks in mine:
            marks.set("us", GIVE)
        self.run_until(lambda: not any(map(len, mine)), math.inf)
        elapsed_s = self.elapsed_s - began_s
        left = sum(1 for _ in differing(self.stores.values(), numbers))
        assert not left, f"{left} keys differ"
        cells = (
            what,
            f"{self.bytes_sent / 1000:,.0f} kB",
            f"{self.messages:,}",
            f"{self.exchanges - before}",
            f"{self.cpu_s:.1f} s",
            f"{elapsed_s:.1f} s",
        )
        return f"| {' | '.join(cells)} |"

    def _send_bus(self, name: str, send: SendBus) -> None:
        self.bytes_sent += len(send.payload)
        self.messages += 1
        self._delayed.append((self.elapsed_s + self.delay_s, send.node, BusMessage(send.payload, name[:2])))


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--differences", default="0,10,1000,100000")
    parser.add_argument("--value-bytes", type=int, default=100)
    parser.add_argument("--nodes", type=int, choices=(1, 3), default=1)
    parser.add_argument("--delay-ms", type=float, default=40.0, help="one way, between the data centers")
    parser.add_argument("--max-mib-per-s", type=float, default=8.0)
    arguments = parser.parse_args()
    names = [f"{dc}-{number}" for dc in ("eu", "us") for number in range(1, arguments.nodes + 1)]
    stores = {name: MemoryStore() for name in names}
    entry_bytes = fill(stores.values(), arguments.keys, arguments.value_bytes)
    print(f"{arguments.keys:,} keys of {entry_bytes} bytes; {arguments.delay_ms:g} ms one way")
    geo = {"compare_interval_s": 3600, "compare_max_mib_per_s": arguments.max_mib_per_s}
    config, delay_s = configuration(names, geo=geo), arguments.delay_ms / 1000
    both = DataCenters(config, delay_s, stores)
    print(f"| {' | '.join(COLUMNS)} |\n|{'---|' * len(COLUMNS)}")
    shuffled = Random(2).sample(range(arguments.keys), arguments.keys)
    for text in arguments.differences.split(","):
        numbers, shuffled = shuffled[: int(text)], shuffled[int(text) :]
        for name in names:
            if name[:2] == "us":
                lose(both.cores[name], stores[name], numbers, arguments.value_bytes)
        print(both.repair(numbers, f"{int(text):,}"), flush=True)
    empty = {name: stores[name] if name[:2] == "eu" else MemoryStore() for name in names}
    both = DataCenters(config, delay_s, empty)
    print(both.repair(list(range(0, arguments.keys, 997)), "everything"), flush=True)


if __name__ == "__main__":
    main()
