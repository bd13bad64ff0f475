"""`erase`: removes the bytes of deleted values from all nodes and streams now."""

import asyncio
from typing import Annotated

import typer

from crdtkv.cli.options import CONFIG, DAY_S, ConfigFile, Json, Wait
from crdtkv.cli.output import EXIT_NO, as_json, say
from crdtkv.cli.session import is_embedded, with_client
from crdtkv.config.loader import load
from crdtkv.operations.erasure import STATUS_TIMEOUT_S, Erasing

#: Half of it is for two searches of all entries, which may take a day each at 1 TB. A second run starts them over.
WAIT_S = 7 * DAY_S


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(erase)


def erase(
    ignore_expired: Annotated[
        bool, typer.Option("--ignore-expired", help="Do not search entries for expired values and removed members.")
    ] = False,
    wait: Wait = WAIT_S,
    config: ConfigFile = CONFIG,
    json_output: Json = False,
) -> None:
    """Erase deleted values from disks and streams now.

    Repairs all replicas, removes expired values, empties the NATS streams, and has every node rewrite its store. Live
    data and backups are not touched. Exits with 0 if no value that was deleted, overwritten, dropped or expired before
    the command is left; otherwise it lists where some may be.
    """
    erasing = Erasing(wait, ignore_expired, (lambda _: None) if json_output else say)
    if is_embedded(config):
        with_client(config, None, None, STATUS_TIMEOUT_S, erasing.of_embedded)
    else:
        asyncio.run(erasing.of_cluster(load(config)))
    nodes = sorted(erasing.nodes)
    if json_output:
        as_json({"nodes": nodes, "streams": erasing.streams, "left": erasing.left})
    else:
        for done, names in (("emptied the streams of", erasing.streams), ("rewrote the stores of", nodes)):
            if names:
                say(f"{done} {', '.join(names)}")
        for line in erasing.left:
            say(f"not erased: {line}")
    if erasing.left:
        raise typer.Exit(EXIT_NO)
