"""Rounds: in each, every system is started anew, filled, measured in all cells, and ended.

Systems take turns, so that what else the machine does meets all of them; every second round goes through them
backwards. A system's figure is compared with crdtkv's of the same round, and the medians over the rounds are reported.
A system that takes minutes to warm up is started only once, and paused between its turns.
"""

import asyncio
import os
import tempfile
from collections import deque
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from signal import SIGCONT, SIGSTOP
from typing import NamedTuple

from crdtkv.loadgen import closed_loop
from crdtkv.loadgen.benchmark import values_of
from crdtkv.loadgen.closed_loop import Sampled, Setting
from crdtkv.loadgen.workloads import Call, Mix, Records, Workload
from peers import cpu
from peers.system import CarryOut, StartError, System

FILLING_WORKERS = 64
FILLING_TRIES = 50
#: A rate is steady when the mean of so many periods exceeds that of the ones before by at most this factor.
STEADY_PERIODS, STEADY_FACTOR, PERIOD_S = 3, 1.05, 10.0
#: The most CPU that the compilers of a warm system use together.
COMPILING_CORES = 0.05


class Extent(NamedTuple):
    """How much to measure."""

    workloads: Sequence[Workload]
    workers: Sequence[int]
    rounds: int
    seconds: float
    records: int
    value_bytes: int
    #: The most clients among which the workers are divided.
    clients: int = 1


class Cell(NamedTuple):
    """What is compared: one kind of operation of a workload, or `all`, at a level, with so many workers."""

    workload: str
    operation: str
    variant: str
    workers: int


@dataclass(frozen=True, slots=True)
class Figures:
    """What was measured in one cell of one round. CPU is per operation of the workload, of any kind."""

    operations_per_s: float
    p50_ms: float
    p99_ms: float
    client_cpu_us: float
    server_cpu_us: float
    #: Cores that neither the client nor the servers used: what else the machine did, and the kernel for the disk.
    other_cores: float
    errors: int


class Result(NamedTuple):
    """The figures of one system in one cell of one round."""

    system: str
    round: int
    cell: Cell
    figures: Figures


def lacking(system: System, workload: Workload) -> str | None:
    """Return why a system cannot be measured with a workload, None if it can."""
    return next((system.lacks[kind] for kind in workload.shares if kind in system.lacks), None)


async def measure(systems: Sequence[System], extent: Extent, tell: Callable[[str], None]) -> AsyncIterator[Result]:
    """Yield results as they come. A system that does not start is told of, and has none in that round."""
    async with AsyncExitStack() as run:
        kept: dict[System, _Servers] = {}
        for number in range(extent.rounds):
            for system in systems if number % 2 == 0 else systems[::-1]:
                tell(f"round {number + 1} of {extent.rounds}: {system.name}")
                try:
                    if system.compiles_while_running and system not in kept:
                        kept[system] = await run.enter_async_context(_started(system, extent, tell))
                    async with _resumed(kept[system]) if system in kept else _started(system, extent, tell) as servers:
                        async for cell, figures in _cells(system, extent, servers, number):
                            yield Result(system.name, number, cell, figures)
                except StartError as error:
                    tell(f"{system.name}: {error}")


class _Servers(NamedTuple):
    """The processes of a system, and the records that they store."""

    pids: list[int]
    records: Records

    def signal(self, number: int) -> None:
        """Send a signal to those that still exist."""
        for pid in self.pids:
            with suppress(ProcessLookupError):
                os.kill(pid, number)


@asynccontextmanager
async def _started(system: System, extent: Extent, tell: Callable[[str], None]) -> AsyncIterator[_Servers]:
    """Run a system for the time of a block, filled and warmed up."""
    values = values_of(extent.value_bytes)
    with tempfile.TemporaryDirectory(prefix="crdtkv-side-by-side-") as directory:
        async with system.running(Path(directory)) as pids:
            servers = _Servers(pids, Records(extent.records))
            await _fill(system, extent.records, values)
            for workload in extent.workloads:
                if system.compiles_while_running and lacking(system, workload) is None:
                    await _warm_up(system, workload, servers, values, tell)
            try:
                yield servers
            finally:
                servers.signal(SIGCONT)


@asynccontextmanager
async def _resumed(servers: _Servers) -> AsyncIterator[_Servers]:
    """Let servers that are paused between their turns run for the time of a block."""
    servers.signal(SIGCONT)
    try:
        yield servers
    finally:
        servers.signal(SIGSTOP)


async def _cells(system: System, extent: Extent, servers: _Servers, seed: int) -> AsyncIterator[tuple[Cell, Figures]]:
    values = values_of(extent.value_bytes)
    pids, records = servers
    for workload in extent.workloads:
        if lacking(system, workload) is not None:
            continue
        variants = system.variants(next(iter(workload.shares)))
        for variant in variants:
            for workers in extent.workers:
                meter = _Meter(pids)
                setting = Setting(workers, system.warm_up_s, extent.seconds, seed=seed)
                async with _clients(system, min(extent.clients, workers), workers, variant, values) as carry_out:
                    mix = Mix(workload, records)
                    seen = await closed_loop.measure(mix, carry_out, setting, system.failures, meter.read)
                for kind, sampled in _kinds(workload, seen):
                    yield Cell(workload.name, kind, variant, workers), _figures(sampled, seen, meter.busy_s)


@asynccontextmanager
async def _clients(
    system: System, count: int, workers: int, variant: str, values: list[bytes]
) -> AsyncIterator[CarryOut]:
    """Connect so many clients; none gets more than its share of the requests in flight."""
    share = -(-workers // count)
    async with AsyncExitStack() as stack:
        clients = [await stack.enter_async_context(system.client(share, variant, values)) for _ in range(count)]
        idle = deque(clients * share)

        async def carry_out(call: Call) -> object:
            client = idle.popleft()
            try:
                return await client(call)
            finally:
                idle.append(client)

        yield carry_out if count > 1 else clients[0]


async def _warm_up(
    system: System, workload: Workload, servers: _Servers, values: list[bytes], tell: Callable[[str], None]
) -> None:
    """Run a workload until its rate is steady and the JVMs have all but stopped compiling.

    On few cores the rate alone misleads: it stays level for minutes while the compilers take much of the CPU.
    """
    rates: list[float] = []
    count, setting, compiling = STEADY_PERIODS, Setting(FILLING_WORKERS, 0.0, PERIOD_S), 1.0
    mix, variant = Mix(workload, servers.records), system.variants(next(iter(workload.shares)))[-1]
    compilers_s = partial(cpu.of_jvm_compilers, servers.pids)
    async with system.client(FILLING_WORKERS, variant, values) as carry_out:
        while (
            compiling > COMPILING_CORES
            or len(rates) < 2 * count
            or sum(rates[-count:]) > STEADY_FACTOR * sum(rates[-2 * count : -count])
        ):
            seen = await closed_loop.measure(mix, carry_out, setting, system.failures, compilers_s)
            rates.append(len(seen.all.latencies_s) / seen.seconds)
            compiling = seen.server_cpu_s / seen.seconds
            tell(f"{system.name} warms up: {rates[-1]:,.0f} operations a second, {compiling:.2f} cores compiling")


class _Meter:
    """Reads the CPU time of the servers, and that of the machine at the same moments."""

    def __init__(self, pids: list[int]) -> None:
        self._pids = pids
        self._machine_s: list[float] = []

    def read(self) -> float:
        """Return the CPU seconds of the servers."""
        self._machine_s.append(cpu.of_machine())
        return cpu.of_processes(self._pids)

    @property
    def busy_s(self) -> float:
        """What the whole machine has used between the first and the last reading."""
        return self._machine_s[-1] - self._machine_s[0]


def _kinds(workload: Workload, seen: closed_loop.Seen) -> list[tuple[str, Sampled]]:
    by_kind = [(kind, seen.kinds.get(kind, Sampled())) for kind in workload.shares]
    return by_kind if len(by_kind) == 1 else [*by_kind, ("all", seen.all)]


def _figures(sampled: Sampled, seen: closed_loop.Seen, busy_s: float) -> Figures:
    count = max(1, len(seen.all.latencies_s))
    return Figures(
        len(sampled.latencies_s) / seen.seconds,
        sampled.quantile_ms(0.5),
        sampled.quantile_ms(0.99),
        seen.client_cpu_s * 1e6 / count,
        seen.server_cpu_s * 1e6 / count,
        max(0.0, busy_s - seen.client_cpu_s - seen.server_cpu_s) / seen.seconds,
        sampled.errors,
    )


async def _fill(system: System, count: int, values: list[bytes]) -> None:
    """Write all records.

    Raises:
        StartError: one of them could not be written, again and again.
    """
    unwritten = iter(range(count))
    async with system.client(FILLING_WORKERS, system.variants("put")[0], values) as carry_out:

        async def work() -> None:
            for record in unwritten:
                for _ in range(FILLING_TRIES):
                    try:
                        await carry_out(Call("put", record))
                    except system.failures as error:
                        failed = error
                        await asyncio.sleep(0.1)
                    else:
                        break
                else:
                    raise StartError(f"it does not take records: {type(failed).__name__}: {failed}")

        await asyncio.gather(*(work() for _ in range(FILLING_WORKERS)))
