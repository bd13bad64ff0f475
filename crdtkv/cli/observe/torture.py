"""`torture`: load on a running cluster whose results are judged, while somebody else breaks what there is to break."""

import asyncio
import contextlib
import time
from pathlib import Path
from typing import Annotated

import typer

from crdtkv.checking.history import Operation
from crdtkv.checking.verdict import judge
from crdtkv.cli.arguments import seconds as seconds_within
from crdtkv.cli.observe.cluster_status import is_behind, lag_after
from crdtkv.cli.options import CONFIG, DAY_S, BucketName, ConfigFile
from crdtkv.cli.output import EXIT_CLUSTER, EXIT_NO, complain, say
from crdtkv.cli.session import connect_to
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import UnknownBucket
from crdtkv.ids import DEFAULT_BUCKET
from crdtkv.loadgen.recording import Recorder
from crdtkv.storage.files import write_whole

PROGRESS_EVERY_S = 5.0
VIOLATIONS_SHOWN = 20


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(torture)


def torture(
    seconds: Annotated[
        float, typer.Option(help="Duration of the workload in seconds.", callback=seconds_within(1, DAY_S))
    ] = 60.0,
    workers: Annotated[int, typer.Option(help="Concurrent workers in each data center.", min=1)] = 4,
    settle: Annotated[
        float,
        typer.Option(
            help="Seconds to wait for the data centers to converge afterward.", callback=seconds_within(0, DAY_S)
        ),
    ] = 300.0,
    save: Annotated[Path | None, typer.Option(help="Save the history for `python -m crdtkv.checking`.")] = None,
    bucket: BucketName = DEFAULT_BUCKET,
    config: ConfigFile = CONFIG,
) -> None:
    """Check the consistency guarantees while you inject faults.

    Reads and writes a few keys in all data centers, then checks the history. Exits with 1 if a guarantee is violated.

    While it runs, you can kill nodes, cut links or wipe JetStream. Repair the faults before it ends, because the final
    reads wait for all data centers to converge. The keys begin with `torture:` and are deleted if the check passes.
    """
    cluster = load(config)
    history = asyncio.run(_tortured(cluster, bucket, seconds, workers, settle))
    if save is not None:
        history.sort(key=lambda operation: operation.began)
        write_whole(save, "".join(operation.to_json() + "\n" for operation in history))
    violations = judge(history)
    for violation in violations[:VIOLATIONS_SHOWN]:
        say(str(violation))
    say(f"{len(history):,} operations ({_outcomes(history)}): {len(violations)} violations")
    if violations:
        raise typer.Exit(EXIT_NO)
    if not any(operation.kind == "final" for operation in history):
        complain("could not check for lost writes: the data centers did not converge in time (`crdtkv lag`)")
        raise typer.Exit(EXIT_CLUSTER)


async def _tortured(
    cluster: ClusterConfig, bucket: str, seconds: float, workers: int, settle_s: float
) -> list[Operation]:
    """Return the history of all clients; it ends with their last reads if all data centers are equal in time."""
    if bucket not in cluster.all_buckets:
        raise UnknownBucket(f"unknown bucket {bucket!r}: must be one of {', '.join(cluster.all_buckets)}")
    prefix, placement = f"torture:{time.time_ns():x}", cluster.all_buckets[bucket].placement
    async with contextlib.AsyncExitStack() as stack:
        recorders = []
        for number, datacenter in enumerate(filter(placement.includes, cluster.datacenters)):
            client = connect_to(cluster, datacenter)
            recorders.append(Recorder(await stack.enter_async_context(client), prefix, number, workers, bucket=bucket))
        async with contextlib.AsyncExitStack() as working:
            for recorder in recorders:
                await working.enter_async_context(recorder)
            ends = time.monotonic() + seconds
            while (left_s := ends - time.monotonic()) > 0:
                await asyncio.sleep(min(PROGRESS_EVERY_S, left_s))
                complain(f"{max(0.0, ends - time.monotonic()):.0f} s to go: {_outcomes(_history(recorders))}")
        complain("waiting for the data centers to converge …")
        _, rows = await lag_after(cluster, settle_s)
        if not is_behind(rows):
            for recorder in recorders:
                await recorder.read_everything()
            if not judge(_history(recorders)):
                await recorders[0].client.bucket(bucket).keys_of(None).delete_prefix(prefix)
    return _history(recorders)


def _history(recorders: list[Recorder]) -> list[Operation]:
    return [operation for recorder in recorders for operation in recorder.history]


def _outcomes(history: list[Operation]) -> str:
    outcomes = [operation.outcome for operation in history]
    names = {"ok": "done", "fail": "refused", "info": "with unknown outcome"}
    return ", ".join(f"{outcomes.count(outcome):,} {name}" for outcome, name in names.items())
