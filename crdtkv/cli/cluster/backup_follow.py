"""`backup follow`: archives the changes of a cluster beside its backups."""

import asyncio
import contextlib
import signal
from functools import partial
from typing import Annotated

import typer

from crdtkv.backup.repository import repository_at
from crdtkv.backup.times import shown_time
from crdtkv.cli.arguments import no_url
from crdtkv.cli.cluster.backup_upload import upload
from crdtkv.cli.options import CONFIG, ConfigFile
from crdtkv.cli.output import EXIT_NO, complain, say
from crdtkv.config.loader import load
from crdtkv.config.selection import only
from crdtkv.errors import InvalidRequest
from crdtkv.runtime.extras import require

#: How long a backup waits for a node that is down, and `--once` for any progress.
_NODE_S = 5.0
_ONCE_S = 30.0


def follow(
    destination: Annotated[str, typer.Argument(help="s3://BUCKET/PREFIX or a directory: that of `backup create`.")],
    config: ConfigFile = CONFIG,
    dc: Annotated[
        str | None, typer.Option(help="Only the buckets that this data center stores. Default: all.", callback=no_url)
    ] = None,
    once: Annotated[bool, typer.Option("--once", help="Exit when the archive has caught up.")] = False,
    stop: Annotated[bool, typer.Option("--stop", help="End the archive for good; what it has stays.")] = False,
) -> None:
    """Archive all changes, for point-in-time recovery with --at.

    Runs until it is interrupted, and resumes when it is started again. It takes a backup at the beginning, and whenever
    changes were lost. The configuration must list all data centers.
    """
    require("server")
    from crdtkv.operations.archiving import Archiver

    if once and stop:
        raise InvalidRequest("--once and --stop exclude each other")
    cluster, repository = load(config), repository_at(destination, may_be_new=True)
    datacenters = [*(only(cluster, dc) if dc else cluster).datacenters]
    back_up = partial(upload, cluster, repository, None, datacenters, _NODE_S)

    async def run() -> bool:
        async with contextlib.aclosing(Archiver(cluster, repository, dc or None, back_up, complain)) as archiver:
            if stop:
                return await archiver.stop()
            work = asyncio.create_task(archiver.run(_ONCE_S if once else None))
            if not once:
                asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, work.cancel)
            try:
                await asyncio.wait([work])
            finally:
                work.cancel()
            if not work.cancelled():
                work.result()
                say(f"archived until {shown_time(archiver.recoverable_ms)}")
            return True

    if not asyncio.run(run()):
        complain("there is no such archive: pass the destination and --dc of its archiver")
        raise typer.Exit(EXIT_NO)
    if stop:
        say("the archive has ended")
