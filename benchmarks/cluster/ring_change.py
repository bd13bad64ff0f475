"""Two nodes join, one is replaced and one leaves under load, on real processes: how long, at what price, what is lost.

One data center of three nodes with `--keys` keys of 100 bytes; then clients put new keys at LOCAL_QUORUM without a
pause. `eu-4` and `eu-5` join, one after the other; `eu-2` is killed and replaced by `eu-6`; `eu-4` leaves. All nodes,
their NATS server and the clients share the machine. With `--disturb`, `eu-4` is killed in the middle of its join and
started again, and the NATS server is away in the middle of the join of `eu-5`, each after so many seconds and for 10.

Columns: *seconds* until the change was complete. *puts/s* during the change, and as a share of those in the `--before`
seconds before it. *received*: entries that the node which gains shards merged, in thousands, and as a share of the keys
that it is a replica of in the end. *slowest*: the slowest put meanwhile, in milliseconds. In the end all acknowledged
writes are read at LOCAL_QUORUM; those that are not there are lost. Clients may see timeouts when a node is killed;
these are counted. Then all replicas are compared: in the end they must be equal. `--plot` draws puts and latency second
by second (`pip install '.[plot]'`).

Run: python benchmarks ring_change [--keys 200000] [--workers 32] [--before 10] [--disturb 20] [--plot FILE.svg]
"""

import argparse
import asyncio
import json
import tempfile
import time
import urllib.request
from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Coroutine
from pathlib import Path
from statistics import median

import crdtkv
from cluster.one_datacenter import config_of
from cluster.program import carried_out
from crdtkv.config.loader import dump
from crdtkv.config.model import ClusterConfig
from crdtkv.ids import identity_of
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.processes import Child
from crdtkv.ring.hash_ring import HashRing
from crdtkv.ring.token import storage_key_of

VALUE = "v" * 100
FILLERS = 256
READERS = 500
RECEIVED = ("crdtkv_merkle_repaired_total", "crdtkv_entries_copied_total")
AWAY_S = 10.0
Disturbing = Coroutine[object, object, None] | None


class Load:
    """Clients that put new keys; `kept` are those that were acknowledged.

    `latencies_s` are those of all puts, by the second since the beginning in which they ended.
    """

    def __init__(self, kv: crdtkv.Client, workers: int) -> None:
        self.kept: list[str] = []
        self.outcomes: Counter[str] = Counter()
        self.slowest_s = 0.0
        self.began_s = time.monotonic()
        self.latencies_s: defaultdict[int, list[float]] = defaultdict(list)
        self._kv = kv
        self._is_over = False
        self._tasks = [asyncio.create_task(self._write(worker)) for worker in range(workers)]

    async def stop(self) -> None:
        """End, when all writes in flight have ended."""
        self._is_over = True
        await asyncio.gather(*self._tasks)

    async def _write(self, worker: int) -> None:
        number = 0
        while not self._is_over:
            number += 1
            key = f"load:{worker}:{number}"
            began = time.monotonic()
            try:
                await self._kv.put(key, VALUE)
                self.kept.append(key)
            except crdtkv.CrdtkvError as error:
                self.outcomes[type(error).__name__] += 1
            ended = time.monotonic()
            self.slowest_s = max(self.slowest_s, ended - began)
            self.latencies_s[int(ended - self.began_s)].append(ended - began)


async def fill(kv: crdtkv.Client, count: int) -> list[str]:
    """Put so many keys; return them."""
    keys = [f"key:{number}" for number in range(count)]
    left = iter(keys)

    async def work() -> None:
        for key in left:
            await kv.put(key, VALUE)

    await asyncio.gather(*(work() for _ in range(FILLERS)))
    return keys


async def lost(kv: crdtkv.Client, keys: list[str]) -> int:
    """Return how many of these keys a quorum does not show."""
    missing = 0
    for start in range(0, len(keys), READERS):
        part = keys[start : start + READERS]
        values = await kv.get_many(part, consistency=crdtkv.LOCAL_QUORUM)
        missing += sum(values[key] is None for key in part)
    return missing


def received(config: ClusterConfig, name: str) -> int:
    """Return how many entries a node has copied, or merged or sent in comparisons with others."""
    found = config.find_node(name)
    assert found is not None
    url = f"http://127.0.0.1:{found[1].http_port}/metrics"
    with urllib.request.urlopen(url, timeout=10) as answer:
        lines = answer.read().decode().splitlines()
    return sum(int(float(line.split()[1])) for line in lines if line.startswith(RECEIVED))


async def disturb(stop: Callable[[], Awaitable[None]], start: Callable[[], Awaitable[None]], after_s: float) -> None:
    """Stop a process after a while, and start it again."""
    await asyncio.sleep(after_s)
    await stop()
    await asyncio.sleep(AWAY_S)
    await start()


class Changes:
    """Carries out changes under load and prints a row for each; `spans` is when each began and ended."""

    def __init__(self, load: Load, kv: crdtkv.Client, config: ClusterConfig, file: Path, before_s: float) -> None:
        self._load, self._kv, self._config, self._file = load, kv, config, file
        self._before_s = before_s
        self.spans: list[tuple[str, float, float]] = []

    async def measure(
        self,
        verb: list[str],
        gaining: str = "",
        killed: Child | None = None,
        disturbing: Disturbing = None,
    ) -> None:
        """Carry out one change under load; `gaining` is the node that joins, `killed` one that dies before."""
        load = self._load
        count = len(load.kept)
        await asyncio.sleep(self._before_s)
        usual = (len(load.kept) - count) / self._before_s
        if killed is not None:
            await killed.kill()
        load.outcomes.clear()
        load.slowest_s, count, began = 0.0, len(load.kept), time.monotonic()
        disturbed = asyncio.ensure_future(disturbing) if disturbing is not None else None
        await carried_out(*verb, "--wait", "3600", "--config", self._file)
        if disturbed is not None and not disturbed.done():
            raise SystemExit(f"crdtkv {' '.join(verb)} was over before it was disturbed: use more keys")
        took_s = time.monotonic() - began
        rate = (len(load.kept) - count) / took_s
        self.spans.append((" ".join(verb), began - load.began_s, began - load.began_s + took_s))
        merged, owned = self._moved(gaining) if gaining else (0, 0)
        row = {
            "change": " ".join(verb),
            "seconds": round(took_s, 1),
            "puts/s": round(rate),
            "share": f"{rate / usual:.0%}",
            "received": f"{merged / 1000:.0f} ({merged / owned:.0%})" if owned else "",
            "slowest ms": round(load.slowest_s * 1000),
            "errors": dict(load.outcomes),
        }
        print(json.dumps(row), flush=True)

    def _moved(self, gaining: str) -> tuple[int, int]:
        topology = self._kv.topology
        assert topology is not None
        ring = HashRing(topology)
        names = (storage_key_of(identity_of("default", "register", key)) for key in self._load.kept)
        return received(self._config, gaining), sum(gaining in ring.preference_list(name) for name in names)


async def main(arguments: argparse.Namespace) -> None:
    """Carry out all changes."""
    grown = config_of(1, 6)
    eu = grown.datacenters["eu"]
    three = grown.model_copy(update={"datacenters": {"eu": eu.model_copy(update={"nodes": eu.nodes[:3]})}})
    after_s = arguments.disturb
    with tempfile.TemporaryDirectory(prefix="crdtkv-ring-") as name:
        directory = Path(name)
        file = directory / "grown.yaml"
        file.write_text(dump(grown))
        async with LocalCluster(three, directory / "cluster") as cluster, crdtkv.connect(three, timeout=30) as kv:
            began = time.monotonic()
            keys = await fill(kv, arguments.keys)
            print(f"{arguments.keys} keys put in {time.monotonic() - began:.0f} s", flush=True)
            cluster.add_nodes(grown)
            nodes, nats = cluster.nodes, cluster.nats["eu"]
            load = Load(kv, arguments.workers)
            load.kept += keys
            changes = Changes(load, kv, grown, file, arguments.before)
            killing = disturb(nodes["eu-4"].kill, nodes["eu-4"].start, after_s) if after_s else None
            without_nats = disturb(nats.stop, nats.start, after_s) if after_s else None
            await nodes["eu-4"].start()
            await changes.measure(["join", "eu-4"], "eu-4", disturbing=killing)
            await nodes["eu-5"].start()
            await changes.measure(["join", "eu-5"], "eu-5", disturbing=without_nats)
            await nodes["eu-6"].start()
            await changes.measure(["replace", "eu-2", "--with", "eu-6"], "eu-6", killed=nodes["eu-2"])
            await changes.measure(["leave", "eu-4"])
            await asyncio.sleep(arguments.before)
            await load.stop()
            print(f"{len(load.kept):,} writes acknowledged, {await lost(kv, load.kept)} lost", flush=True)
            repair = ("repair", "--dc", "eu", "--config", file)
            await carried_out(*repair)
            print(f"a second comparison of all replicas: {await carried_out(*repair, '--json')}")
    if arguments.plot is not None:
        draw(load, changes.spans, arguments.plot)


def draw(load: Load, spans: list[tuple[str, float, float]], path: Path) -> None:
    """Draw puts and latency second by second, with the changes."""
    import matplotlib as mpl
    from matplotlib.figure import Figure

    seconds = range(max(load.latencies_s))
    found = [load.latencies_s.get(second, []) for second in seconds]
    with mpl.rc_context({"svg.hashsalt": "crdtkv", "svg.fonttype": "none", "axes.grid": True, "grid.alpha": 0.3}):
        figure = Figure(figsize=(10, 5.5), layout="constrained")
        rate, latency = figure.subplots(2, 1, sharex=True)
        rate.plot(seconds, [len(one) for one in found])
        rate.set(ylabel="puts in each second", ylim=(0, None))
        latency.plot(seconds, [median(one) * 1000 if one else None for one in found], label="median")
        latency.plot(seconds, [max(one) * 1000 if one else None for one in found], ":", label="slowest")
        latency.set(ylabel="latency, ms", xlabel="seconds", yscale="log")
        latency.legend()
        for name, began, ended in spans:
            rate.text((began + ended) / 2, 0, name, ha="center", va="bottom")
            for axes in (rate, latency):
                axes.axvspan(began, ended, color="C1", alpha=0.15)
        figure.savefig(path, metadata={"Date": None})


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").split("\n", 1)[0])
    parser.add_argument("--keys", type=int, default=200_000)
    parser.add_argument("--workers", type=int, default=32, help="clients' tasks during the changes")
    parser.add_argument("--before", type=float, default=10.0, help="seconds in which the usual rate is measured")
    parser.add_argument("--disturb", type=float, default=0.0, help="seconds after which a join is disturbed; 0: never")
    parser.add_argument("--plot", type=Path, metavar="FILE.svg", help="draw puts and latency second by second")
    asyncio.run(main(parser.parse_args()))
