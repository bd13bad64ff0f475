"""`torture`: load on a running cluster whose results are judged, while somebody else breaks what there is to break."""

import asyncio
from pathlib import Path
from typing import Annotated

import typer

from crdtkv.cli.arguments import seconds as seconds_within
from crdtkv.cli.options import CONFIG, DAY_S, BucketName, ConfigFile
from crdtkv.cli.output import EXIT_CLUSTER, EXIT_NO, complain, say
from crdtkv.config.loader import load
from crdtkv.ids import DEFAULT_BUCKET
from crdtkv.operations.buckets import with_live_buckets
from crdtkv.operations.torture import outcomes, run
from crdtkv.storage.files import write_whole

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
    cluster = with_live_buckets(load(config))
    history, violations, has_converged = asyncio.run(run(cluster, bucket, seconds, workers, settle, complain))
    if save is not None:
        write_whole(save, "".join(operation.to_json() + "\n" for operation in history))
    for violation in violations[:VIOLATIONS_SHOWN]:
        say(str(violation))
    say(f"{len(history):,} operations ({outcomes(history)}): {len(violations)} violations")
    if violations:
        raise typer.Exit(EXIT_NO)
    if not has_converged:
        complain("could not check for lost writes: the data centers did not converge in time (`crdtkv lag`)")
        raise typer.Exit(EXIT_CLUSTER)
