"""Runs a recorded workload in every data center of a live cluster, and judges the history."""

import asyncio
import contextlib
import time
from collections.abc import Callable
from typing import NamedTuple

from crdtkv.admin.lag import is_behind
from crdtkv.checking.history import Operation
from crdtkv.checking.verdict import judge
from crdtkv.checking.violation import Violation
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import UnknownBucket
from crdtkv.loadgen.recording import Recorder
from crdtkv.operations.lag import lag_after
from crdtkv.operations.survey import connect_to

PROGRESS_EVERY_S = 5.0


class Result(NamedTuple):
    """The operations of all clients, in the order they began. Lost writes are detected only if `has_converged`."""

    history: list[Operation]
    violations: list[Violation]
    has_converged: bool


async def run(
    config: ClusterConfig, bucket: str, seconds: float, workers: int, settle_s: float, report: Callable[[str], None]
) -> Result:
    """Run the workload, wait up to `settle_s` for convergence, and read every key. A run that passes deletes its keys.

    Raises:
        UnknownBucket: the configuration has no such bucket.
    """
    if bucket not in config.all_buckets:
        raise UnknownBucket(f"unknown bucket {bucket!r}: must be one of {', '.join(config.all_buckets)}")
    prefix, placement = f"torture:{time.time_ns():x}", config.all_buckets[bucket].placement
    async with contextlib.AsyncExitStack() as stack:
        recorders = []
        for number, datacenter in enumerate(filter(placement.includes, config.datacenters)):
            client = await stack.enter_async_context(connect_to(config, datacenter))
            recorders.append(Recorder(client, prefix, number, workers, bucket=bucket))
        await _work(recorders, seconds, report)
        report("waiting for the data centers to converge …")
        _, rows = await lag_after(config, settle_s)
        has_converged = not is_behind(rows)
        if has_converged:
            for recorder in recorders:
                await recorder.read_everything()
        history = _history(recorders)
        violations = judge(history)
        if has_converged and not violations:
            await recorders[0].client.bucket(bucket).keys_of(None).delete_prefix(prefix)
    return Result(history, violations, has_converged)


async def _work(recorders: list[Recorder], seconds: float, report: Callable[[str], None]) -> None:
    async with contextlib.AsyncExitStack() as working:
        for recorder in recorders:
            await working.enter_async_context(recorder)
        ends = time.monotonic() + seconds
        while (left_s := ends - time.monotonic()) > 0:
            await asyncio.sleep(min(PROGRESS_EVERY_S, left_s))
            report(f"{max(0.0, ends - time.monotonic()):.0f} s to go: {outcomes(_history(recorders))}")


def _history(recorders: list[Recorder]) -> list[Operation]:
    return sorted((one for recorder in recorders for one in recorder.history), key=lambda one: one.began)


def outcomes(history: list[Operation]) -> str:
    """Return how many operations succeeded, were refused, and have an unknown outcome, as text."""
    found = [operation.outcome for operation in history]
    names = {"ok": "done", "fail": "refused", "info": "with unknown outcome"}
    return ", ".join(f"{found.count(outcome):,} {name}" for outcome, name in names.items())
