"""What the soak run measures, and whether each figure levels off."""

import contextlib
import os
import statistics
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from crdtkv.client.client import Client
from crdtkv.local.cluster import LocalCluster
from endurance.workload import MEASURED

MIB = 1024**2
Sample = dict[str, float]

#: By how much the last third of a run may exceed the middle one, by the first word of a figure's name. A figure that
#: grows steadily from zero exceeds it by 67%. Memory starts high, so a leak is a small share of it.
TOLERANCES = {"memory": 0.02, "disk": 0.15, "files": 0.1, "tombstones": 0.25, "entry": 0.05, "p99": 0.5}
#: Garbage collection and the cache of stream blocks make this figure swing by a quarter every few minutes.
NATS_MEMORY, NATS_MEMORY_TOLERANCE = "memory of a NATS server, MiB", 0.15
#: An entry gains about this much when another node first writes it, which a late restart can cause. Nodes are few.
ACTOR_BYTES = 32


async def sample_of(cluster: LocalCluster, steady: list[str], kv: Client) -> Sample:
    """Measure a cluster. A restart would hide a leak, so memory and files are those of the `steady` nodes."""
    nodes = [cluster.nodes[name].pid for name in steady]
    nats = [server.process.pid for server in cluster.nats.values()]
    sample = {
        "memory of a node, MiB": statistics.mean(map(resident_mib, nodes)),
        "memory of the clients, MiB": resident_mib(os.getpid()),
        NATS_MEMORY: statistics.mean(map(resident_mib, nats)),
        "disk of a node, MiB": statistics.mean(_used_mib(cluster.directory / name / "db") for name in cluster.nodes),
        "disk of a NATS server, MiB": statistics.mean(_used_mib(cluster.directory / dc) for dc in cluster.nats),
        "files open in a node": statistics.mean(map(_open_files, nodes)),
        "files open in the clients": _open_files(os.getpid()),
        "files open in a NATS server": statistics.mean(map(_open_files, nats)),
    }
    if tombstones := [status["tombstones"]["rows"] for status in (await kv.status()).values() if status]:
        sample["tombstones of a node"] = statistics.mean(tombstones)
    for label, identities in MEASURED.items():
        held = [one for identity in identities for one in (await kv.inspect(identity)).values()]
        if sizes := [len(one.encoded) for one in held if one and one.encoded]:
            sample[f"entry of {label}, bytes"] = statistics.mean(sizes)
    return sample


class Verdict(NamedTuple):
    """The mean of a figure in each third of a run."""

    name: str
    thirds: list[float]

    @property
    def levels_off(self) -> bool:
        """Whether the last third is within the tolerance of the one before."""
        kind = self.name.split()[0]
        tolerance = NATS_MEMORY_TOLERANCE if self.name == NATS_MEMORY else TOLERANCES[kind]
        return self.thirds[2] <= self.thirds[1] * (1 + tolerance) + (ACTOR_BYTES if kind == "entry" else 0)


def verdicts(samples: list[Sample]) -> list[Verdict]:
    """Judge every figure that has at least three samples. For latency the median counts, because restarts are rare."""
    found = []
    for name in dict.fromkeys(name for sample in samples for name in sample):
        values = [sample[name] for sample in samples if name in sample]
        if name.split()[0] in TOLERANCES and len(values) >= 3:
            middle = statistics.median if name.startswith("p99") else statistics.mean
            thirds = [values[len(values) * part // 3 : len(values) * (part + 1) // 3] for part in range(3)]
            found.append(Verdict(name, [middle(third) for third in thirds]))
    return found


def table(judged: Iterable[Verdict]) -> str:
    """Return the verdicts as a Markdown table."""
    lines = ["| Figure | First third | Second | Last | Levels off |", "|---|--:|--:|--:|---|"]
    for verdict in judged:
        thirds = " | ".join(f"{value:,.1f}" for value in verdict.thirds)
        answer = "yes" if verdict.levels_off else "NO"
        lines.append(f"| {verdict.name} | {thirds} | {answer} |")
    return "\n".join(lines)


def resident_mib(pid: int) -> float:
    """Return the resident memory without mapped files, which the kernel loads and evicts as it likes."""
    return int(Path(f"/proc/{pid}/status").read_text().partition("RssAnon:")[2].split()[0]) / 1024


def _open_files(pid: int) -> int:
    return sum(1 for _ in Path(f"/proc/{pid}/fd").iterdir())


def _used_mib(directory: Path) -> float:
    size = 0
    for path in directory.rglob("*"):
        with contextlib.suppress(FileNotFoundError):
            size += path.stat().st_size
    return size / MIB
