"""The rate and the peak memory of `crdtkv import` for each source, beside JSON Lines with the same records.

One data center of three nodes. Each source is imported with `--keys` new keys of 100 bytes, and then with `--factor`
times as many. The rate is the one that the command reports; the memory is the peak resident size of its process. The
targets are 0.7 times the rate of JSON Lines, and memory that does not grow. Redis needs `redis-server`.

Run: python benchmarks importing [--keys 20000] [--factor 5]
"""

import argparse
import asyncio
import base64
import json
import re
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from pathlib import Path

import redis

from cluster.one_datacenter import config_of
from crdtkv.local.cluster import LocalCluster
from crdtkv.local.ports import free_ports
from crdtkv.local.processes import crdtkv_command

VALUE = "0123456789" * 10


def json_lines(keys: Iterable[str]) -> Iterator[str]:
    return (json.dumps({"key": key, "value": VALUE}) + "\n" for key in keys)


def table(keys: Iterable[str]) -> Iterator[str]:
    yield "id,text\r\n"
    yield from (f"{key},{VALUE}\r\n" for key in keys)


def etcd(keys: Iterable[str]) -> Iterator[str]:
    yield '{"header":{"revision":1},"kvs":['
    for number, key in enumerate(keys):
        name, value = (base64.b64encode(text.encode()).decode() for text in (key, VALUE))
        pair = {"key": name, "create_revision": number, "mod_revision": number, "version": 1, "value": value}
        yield "," * bool(number) + json.dumps(pair)
    yield "]}\n"


FILES: dict[str, tuple[Callable[[Iterable[str]], Iterator[str]], list[str]]] = {
    "jsonl": (json_lines, []),
    "csv": (table, ["--key", "id", "--value", "text"]),
    "cassandra": (table, ["--key", "id", "--value", "text", "--format", "cassandra"]),
    "etcd": (etcd, []),
}


@contextmanager
def source(name: str, count: int, directory: Path) -> Iterator[list[str]]:
    """Make a source with new keys; yield the arguments that import it."""
    keys = (f"{name}:{count}:{number}" for number in range(count))
    if name in FILES:
        text_of, options = FILES[name]
        with (directory / name).open("w", newline="") as file:
            file.writelines(text_of(keys))
        yield [str(directory / name), *options]
        return
    [port] = free_ports(1)
    command = ["redis-server", "--bind", "127.0.0.1", "--port", str(port), "--save", ""]
    with subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE) as server:
        try:
            assert any(b"Ready to accept" in line for line in server.stdout or ())
            with redis.Redis("127.0.0.1", port) as client:
                for key in keys:
                    client.set(key, VALUE)
            yield [f"redis://127.0.0.1:{port}"]
        finally:
            server.kill()


def measure(name: str, count: int, directory: Path) -> tuple[int, float]:
    """Import a source; return records per second, and the peak memory in MiB."""
    with source(name, count, directory) as arguments:
        command = crdtkv_command("import", *arguments, "--json")
        with subprocess.Popen(command, cwd=directory, stdout=subprocess.PIPE) as process:
            peak_kib = 0
            while process.poll() is None:  # not `ru_maxrss`, which starts at the size of this process
                if found := re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{process.pid}/status").read_text()):
                    peak_kib = int(found[1])
                time.sleep(0.05)
            counts = json.load(process.stdout)
    assert (process.returncode, counts["written"]) == (0, count), counts
    return counts["records_per_s"], peak_kib / 1024


async def main(keys: int, factor: int) -> None:
    """Measure every source at both sizes."""
    print(f"{'source':10} {'keys':>10} {'records/s':>10} {'of jsonl':>9} {'peak MiB':>9}")
    with tempfile.TemporaryDirectory(prefix="crdtkv-import-") as directory:
        async with LocalCluster(config_of(1, 3), Path(directory)) as cluster:
            for count in (keys, factor * keys):
                rates = {}
                for name in (*FILES, "redis"):
                    rates[name], mib = await asyncio.to_thread(measure, name, count, cluster.directory)
                    share = rates[name] / rates["jsonl"]
                    print(f"{name:10} {count:10,} {rates[name]:10,} {share:9.2f} {mib:9.1f}", flush=True)


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--keys", type=int, default=20_000)
    parser.add_argument("--factor", type=int, default=5, help="at least 2")
    options = parser.parse_args()
    asyncio.run(main(options.keys, options.factor))
