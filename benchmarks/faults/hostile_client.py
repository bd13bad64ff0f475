"""What a hostile client with a valid certificate that may only write can do to the others, and to the memory of nodes.

One data center of three nodes with TLS. Honest clients put and get without a pause. Then a hostile one tries each
method of `Hostile`, one after the other.

Columns: honest operations a second, and as a share of those before; the slowest of them; their errors; the largest
memory of a node; how many times a node considered another one down, or its own disk as one that had lost writes. All
are on one machine, so the work of the hostile client takes its share of the cores.

Run: python benchmarks hostile_client [--seconds 5]   (Linux)
"""

import argparse
import asyncio
import contextlib
import itertools
import json
import tempfile
import time
import urllib.request
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from cluster.one_datacenter import config_of

import crdtkv
from crdtkv.config.model import ClusterConfig
from crdtkv.ids import identity_of
from crdtkv.links.dialer import connect
from crdtkv.links.link import Link
from crdtkv.local.certificates import USER, with_certificates
from crdtkv.local.cluster import LocalCluster
from crdtkv.security import authority
from crdtkv.security.certificates import Certificates
from crdtkv.security.principal import Principal
from crdtkv.wire.client_messages import GetRequest, MutateRequest
from crdtkv.wire.messages import Hello, Message

ACCESS = """
roles:
  writer: [{ bucket: default, prefix: "hostile:", allow: [write] }]
users: { eve: [writer] }
"""
WORKERS = 16
COLUMNS = "honest operations/s | of before | slowest, s | errors | memory, MiB | confused |"
HELLO = Hello("", "", "client", "eve")
MINE, OTHER = identity_of("default", "register", "hostile:1"), identity_of("default", "register", "honest:1")


class Honest:
    """Clients that put and get without a pause, until `stop`."""

    def __init__(self, kv: crdtkv.Client, cluster: LocalCluster) -> None:
        self._kv = kv
        self._cluster = cluster
        self._usual: float | None = None
        self._begin()
        self._tasks = [asyncio.create_task(self._work(worker)) for worker in range(WORKERS)]

    def _begin(self) -> None:
        self._count = self._errors = 0
        self._slowest_s = 0.0

    async def during(self, attack: Awaitable[object]) -> str:
        """Await an attack; return the last columns of the table (`COLUMNS`). The first one is what is usual."""
        self._begin()
        _, confused = await figures(self._cluster)
        began = time.monotonic()
        await attack
        rate = self._count / (time.monotonic() - began)
        self._usual = self._usual or rate
        memory, confused_now = await figures(self._cluster)
        return (
            f"{rate:,.0f} | {rate / self._usual:.2f} | {self._slowest_s:.2f} | {self._errors} | {memory:.0f} | "
            f"{confused_now - confused} |"
        )

    async def stop(self) -> None:
        """End the clients."""
        for task in self._tasks:
            task.cancel()
        await asyncio.gather(*self._tasks, return_exceptions=True)

    async def _work(self, worker: int) -> None:
        for number in itertools.count():
            began = time.monotonic()
            try:
                await self._kv.put(f"honest:{worker}:{number % 100}", number)
                await self._kv.get(f"honest:{worker}:{number % 100}")
                self._count += 2
            except crdtkv.CrdtkvError:
                self._errors += 1
            self._slowest_s = max(self._slowest_s, time.monotonic() - began)


class Silent:
    """A `LinkUser` that ignores everything."""

    def __getattr__(self, _: str) -> Callable[..., None]:
        return lambda *_: None


class Hostile:
    """One attacker with the certificate of `eve`."""

    def __init__(self, config: ClusterConfig, certificates: Path) -> None:
        self._nodes = config.nodes
        self._certificates = Certificates.of_user(certificates, "eve")
        self._addresses = [f"{node.host}:{node.port}" for node in config.nodes]
        self._directory = certificates

    async def writes(self) -> None:
        """Write in its own prefix as much as it can: the most that its certificate allows."""
        async with crdtkv.connect(*self._addresses, certificates=self._directory, user="eve") as kv:
            while True:
                await kv.put_many({f"hostile:{number}": number for number in range(500)})

    async def reads_others(self) -> None:
        """Read keys that it has no right to."""
        await self._calls(lambda kv: kv.get("honest:1:1"))

    async def writes_others(self) -> None:
        """Write keys that it has no right to."""
        await self._calls(lambda kv: kv.put("honest:1:1", "mine"))

    async def floods(self) -> None:
        """Send frames with 100,000 forbidden keys, on new links again and again."""
        await self._links([GetRequest(1, [OTHER] * 100_000, "ONE", 1000)])

    async def made_up_contexts(self) -> None:
        """Claim to have seen writes of all nodes that never happened."""
        async with crdtkv.connect(*self._addresses, certificates=self._directory, user="eve") as kv:
            actors = {(await kv.put(f"hostile:{number}", 1)).dot[0] for number in range(50)}
        context: list[Any] = [[part for actor in sorted(actors) for part in (actor, 10**9)], []]
        await self._links(
            [MutateRequest(number, MINE, "put", [b"\x01"], context, 0, "ONE", 500) for number in range(1, 200)]
        )

    async def speaks_as_a_node(self) -> None:
        """Say that it is `eu-2`."""
        await self._links([], Hello("shop", "eu", "node", "eu-2"))

    async def reads_no_answers(self) -> None:
        """Send requests on more and more links, and read none of the answers."""
        open_links = []
        for node in itertools.cycle(self._nodes):
            with contextlib.suppress(OSError):
                link = await self._link(node.host, node.port, HELLO)
                assert link._transport is not None
                link._transport.pause_reading()
                link.send(
                    [MutateRequest(number, MINE, "put", [b"x" * 100_000], None, 0, "ONE", 500) for number in range(20)]
                )
                open_links.append(link)
            await asyncio.sleep(0.05)

    async def silent_connections(self) -> None:
        """Open connections without a handshake, a thousand a second."""
        kept = []
        for node in itertools.cycle(self._nodes):
            with contextlib.suppress(OSError):
                kept.append(await asyncio.open_connection(node.host, node.port))
            await asyncio.sleep(0.001)

    async def _calls(self, call: Callable[[crdtkv.Client], Awaitable[Any]]) -> None:
        async with crdtkv.connect(*self._addresses, certificates=self._directory, user="eve") as kv:
            while True:
                found = await asyncio.gather(*(call(kv) for _ in range(200)), return_exceptions=True)
                assert all(isinstance(one, crdtkv.Forbidden) for one in found), found[0]

    async def _links(self, messages: list[Message], hello: Hello = HELLO) -> None:
        """Send messages to every node, on a new link each time."""
        while True:
            for node in self._nodes:
                with contextlib.suppress(OSError):
                    link = await self._link(node.host, node.port, hello)
                    link.send(messages)
                    await asyncio.sleep(0.05)
                    link.close("enough")

    async def _link(self, host: str, port: int, hello: Hello) -> Link:
        return await connect(lambda: Link(Silent(), hello, lambda: 0), host, port, self._certificates)


async def figures(cluster: LocalCluster) -> tuple[float, int]:
    """Return the largest memory of a node in MiB, and how often nodes were confused."""
    memory_mib, confused = 0.0, 0
    for node in cluster.config.nodes:
        url = f"http://127.0.0.1:{node.http_port}/status"
        counters = json.loads(await asyncio.to_thread(_page, url))["counters"]
        confused += counters.get("members_down", 0) + counters.get("incarnations_renewed", 0)
        memory_mib = max(memory_mib, _memory_mib(cluster.nodes[node.name].pid))
    return memory_mib, confused


def _memory_mib(process: int) -> float:
    status = Path(f"/proc/{process}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0]) / 1024


def _page(url: str) -> bytes:
    with urllib.request.urlopen(url, timeout=10) as page:
        return bytes(page.read())


async def run(seconds: float, directory: Path) -> None:
    certificates = directory / "certs"
    config = with_certificates(config_of(1, 3), certificates)
    authority.issue(certificates, Principal(config.cluster, "client", "eve"), 1)
    (certificates / "access.yaml").write_text(ACCESS)
    async with (
        LocalCluster(config, directory) as cluster,
        crdtkv.connect(config, certificates=certificates, user=USER) as kv,
    ):
        honest, hostile = Honest(kv, cluster), Hostile(config, certificates)
        await asyncio.sleep(seconds)
        print(f"| the hostile client | {COLUMNS}\n|---|---|---|---|---|---|---|")
        for name in (
            "nothing", "writes", "reads_others", "writes_others", "floods", "made_up_contexts", "speaks_as_a_node",
            "reads_no_answers", "silent_connections", "nothing",
        ):  # fmt: skip
            attack = asyncio.create_task(getattr(hostile, name)() if name != "nothing" else asyncio.sleep(0))
            print(f"| {name.replace('_', ' ')} | {await honest.during(asyncio.sleep(seconds))}", flush=True)
            attack.cancel()
            ended = (await asyncio.gather(attack, return_exceptions=True))[0]
            assert ended is None or isinstance(ended, asyncio.CancelledError), repr(ended)
            await asyncio.sleep(1)
        await honest.stop()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=5.0)
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(run(parser.parse_args().seconds, Path(directory)))


if __name__ == "__main__":
    main()
