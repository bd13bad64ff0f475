"""`crdtkv demo`: demonstrates the product on a real cluster: its guarantees, or nodes that follow the load.

Every step prints what it does, does it, checks the outcome, and adds a row to the closing table with its time. A step
with a wrong outcome ends the demonstration with an error.
"""

import asyncio
import signal
import time
from collections.abc import Awaitable, Callable
from pathlib import Path
from types import TracebackType
from typing import TypeVar

from crdtkv.cli.output import say, table
from crdtkv.client.client import Client
from crdtkv.client.connecting import connect
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import CrdtkvError
from crdtkv.local.cluster import LocalCluster

PATIENCE_S = 30.0
WORKERS = 32
READ_AT_ONCE = 1000
T = TypeVar("T")


class Demonstration:
    """One demonstration; a subclass has the steps."""

    def __init__(self, cluster: LocalCluster) -> None:
        self._cluster = cluster
        self._proven: list[tuple[str, float]] = []

    async def run(self) -> None:
        """Run all steps, and stop all processes at the end.

        Raises:
            CrdtkvError: a step has a wrong outcome.
        """
        stopped = asyncio.get_running_loop().create_future()
        for number in (signal.SIGINT, signal.SIGTERM):
            asyncio.get_running_loop().add_signal_handler(number, stopped.cancel)
        showing = asyncio.ensure_future(self._show())
        await asyncio.wait([showing, stopped], return_when=asyncio.FIRST_COMPLETED)
        if not showing.done():
            say("\ninterrupted; stopping all processes …")
            showing.cancel()
            await asyncio.gather(showing, return_exceptions=True)
            return
        await showing

    async def steps(self) -> None:
        """Run the steps on the running cluster."""
        raise NotImplementedError

    async def _show(self) -> None:
        config = self._cluster.config
        nodes = len(config.nodes)
        several = len(config.datacenters) > 1
        count = f"{len(config.datacenters)} data centers" if several else "a data center"
        say(f"Starting {count}, {'each ' if several else ''}with its own nats-server, {nodes} nodes …")
        began = time.perf_counter()
        try:
            await self._cluster.start()
            self.prove(f"{nodes} nodes in {count} are ready", began)
            await self.steps()
        finally:
            await self._cluster.stop()
        say("")
        table("Summary, measured on this machine", ("shown", "seconds"), self._proven)
        say("\nThe cluster has stopped. Run `crdtkv up` to start your own, and `crdtkv --help` to list the commands.")

    def prove(self, what: str, began: float) -> None:
        """Print what was shown, and how long it took since `began`; it becomes a row of the closing table."""
        seconds = time.perf_counter() - began
        self._proven.append((what, seconds))
        say(f"  ✓ {what}  [{seconds:.3f} s]")


class Writers:
    """Workers that put new keys until the `async with` ends; `acknowledged` are those that must be there afterwards."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self.acknowledged: list[str] = []
        self._failed = 0
        self._slowest_s = 0.0
        self._is_over = False

    def __str__(self) -> str:
        return (
            f"{len(self.acknowledged):,} writes acknowledged, {self._failed} with unknown outcome, "
            f"the slowest took {self._slowest_s:.2f} s"
        )

    async def __aenter__(self) -> "Writers":
        self._working = [asyncio.create_task(self._write(worker)) for worker in range(WORKERS)]
        return self

    async def __aexit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._is_over = True
        await asyncio.gather(*self._working)

    async def check(self) -> None:
        """Read all acknowledged writes.

        Raises:
            CrdtkvError: one is lost.
        """
        for start in range(0, len(self.acknowledged), READ_AT_ONCE):
            values = await self._client.get_many(self.acknowledged[start : start + READ_AT_ONCE])
            expect(all(value == key for key, value in values.items()), "every acknowledged write is readable")

    async def _write(self, worker: int) -> None:
        number = 0
        while not self._is_over:
            number += 1
            key, began = f"load:{worker}:{number}", time.perf_counter()
            try:
                await self._client.put(key, key)
            except CrdtkvError:
                # Sent to a killed node, so its outcome is unknown: the caller decides what to do.
                self._failed += 1
            else:
                self.acknowledged.append(key)
            self._slowest_s = max(self._slowest_s, time.perf_counter() - began)


class Guarantees(Demonstration):
    """Two data centers are cut apart and heal, and a node is killed; uses the first two of the configuration."""

    def __init__(self, config: ClusterConfig, directory: Path) -> None:
        super().__init__(LocalCluster(config, directory, cuttable=True))
        self._one, self._other = list(config.datacenters)[:2]

    async def steps(self) -> None:
        """Write, cut, heal, resolve, kill."""
        config = self._cluster.config  # with the ports of the links between data centers
        async with (
            connect(config, datacenter=self._one, timeout=5) as here,
            connect(config, datacenter=self._other, timeout=5) as there,
        ):
            await self._write_here_read_there(here, there)
            await self._cut_and_heal(here, there)
            await self._resolve(here, there)
            await self._kill_a_node(here)

    async def _write_here_read_there(self, here: Client, there: Client) -> None:
        say(f"\nA write in {self._one} …")
        began = time.perf_counter()
        await here.put("user:1", {"name": "Ada"})
        self.prove(f"a write at LOCAL_QUORUM in {self._one}, fsynced by 2 of 3 replicas", began)
        began = time.perf_counter()
        seen = await until(lambda: there.get("user:1"), lambda value: value == {"name": "Ada"})
        self.prove(f"{self._other} reads {seen}, through NATS", began)

    async def _cut_and_heal(self, here: Client, there: Client) -> None:
        one, other = self._one, self._other
        say(f"\nDisconnecting {one} from {other}; both keep serving …")
        self._cluster.cut(one, other)
        began = time.perf_counter()
        await asyncio.gather(here.put("user:1", {"name": "Ada King"}), there.put("user:1", {"name": "A. Lovelace"}))
        await asyncio.gather(here.counter("views").increment(3), there.counter("views").increment(4))
        mine, theirs = await asyncio.gather(here.get("user:1", {}), there.get("user:1", {}))
        expect(mine == {"name": "Ada King"} and theirs == {"name": "A. Lovelace"}, "each side reads its own write")
        self.prove(
            f"both sides took writes to the same keys: {one} has {mine['name']!r}, {other} {theirs['name']!r}", began
        )
        await asyncio.sleep(1)
        expect(await here.get("user:1") == mine, "no write crosses the partition")

        say("\nHealing the partition …")
        self._cluster.heal(one, other)
        began = time.perf_counter()
        entries = await asyncio.gather(
            until(lambda: here.entry("user:1"), lambda entry: len(entry.siblings) == 2),
            until(lambda: there.entry("user:1"), lambda entry: len(entry.siblings) == 2),
        )
        views = await asyncio.gather(
            until(here.counter("views").value, lambda value: value == 7),
            until(there.counter("views").value, lambda value: value == 7),
        )
        expect(entries[0].siblings == entries[1].siblings, "both sides agree")
        names = " and ".join(repr(sibling["name"]) for sibling in entries[0].siblings)
        self.prove(f"healed: neither write is lost, both sides keep {names} as siblings", began)
        self.prove(f"healed: 3 + 4 increments are {views[0]} views on both sides", began)

    async def _resolve(self, here: Client, there: Client) -> None:
        say("\nResolving the siblings, with the context they were read with …")
        began = time.perf_counter()
        entry = await here.entry("user:1")
        await here.put("user:1", {"name": "Ada King, Countess of Lovelace"}, context=entry.context)
        await until(lambda: there.entry("user:1"), lambda seen: len(seen.siblings) == 1)
        self.prove(f"resolved in {self._one}, one value again in {self._other}", began)

    async def _kill_a_node(self, here: Client) -> None:
        victim = sorted(name for name in self._cluster.nodes if name.startswith(self._node_prefix()))[1]
        say(f"\nKilling {victim} (SIGKILL) while {WORKERS} workers write …")
        began = time.perf_counter()
        async with Writers(here) as writers:
            await asyncio.sleep(1)
            await self._cluster.nodes[victim].kill()
            await asyncio.sleep(2)
            # New writes: those that the node had not answered may wait for it, in the worst case all of the workers'.
            outcomes = await here.put_many({f"without {victim}:{number}": number for number in range(100)})
            expect(not any(outcomes.values()), "writes continue without the killed node")
            await self._cluster.start_node(victim)
        self.prove(f"{victim} killed and restarted: {writers}", began)
        began = time.perf_counter()
        await writers.check()
        self.prove("writes made during the crash are readable at LOCAL_QUORUM", began)

    def _node_prefix(self) -> str:
        return self._cluster.config.datacenters[self._one].nodes[0].name.rpartition("-")[0]


async def until(
    read: Callable[[], Awaitable[T]],
    is_right: Callable[[T], bool],
    within_s: float = PATIENCE_S,
    every_s: float = 0.005,
) -> T:
    """Read until the outcome is right; return it.

    Raises:
        CrdtkvError: it does not become right.
    """
    deadline = time.monotonic() + within_s
    while True:
        outcome = await read()
        if is_right(outcome):
            return outcome
        if time.monotonic() > deadline:
            raise CrdtkvError(f"check failed after {within_s:g} s: {outcome!r}")
        await asyncio.sleep(every_s)


def expect(is_so: bool, what: str) -> None:
    """Fail if something is not as promised.

    Raises:
        CrdtkvError: it is not.
    """
    if not is_so:
        raise CrdtkvError(f"check failed: {what}")
