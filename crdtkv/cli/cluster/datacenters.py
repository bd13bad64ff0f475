"""`datacenter add`, `datacenter remove`: change which data centers a cluster has, while it runs."""

from typing import Annotated

import typer

from crdtkv.cli.options import CONFIG, ConfigFile, Wait
from crdtkv.cli.output import EXIT_NO, complain, say
from crdtkv.config.loader import load
from crdtkv.operations import datacenters

_PROGRESS = datacenters.Progress(say, complain)

Name = Annotated[str, typer.Argument(help="The data center.")]


def register(app: typer.Typer) -> None:
    """Add the verbs."""
    verbs = typer.Typer(no_args_is_help=True, help="Add or remove a data center.")
    verbs.command()(add)
    verbs.command()(remove)
    app.add_typer(verbs, name="datacenter")


def add(name: Name, wait: Wait = 3600.0, config: ConfigFile = CONFIG) -> None:
    """Add a data center to the running cluster.

    First start its NATS server and nodes with a configuration that lists all data centers. Other nodes need no restart.
    The new data center refuses reads until it has a full copy from another one. Exits with 0 once it has caught up. If
    interrupted, run the command again to resume.
    """
    _exit_unless(datacenters.add(load(config), name, wait, _PROGRESS))


def remove(
    names: Annotated[list[str], typer.Argument(metavar="NAME…", help="The data centers.")],
    lost: Annotated[
        bool, typer.Option("--lost", help="Do not wait for them. Writes they have not replicated are lost.")
    ] = False,
    wait: Wait = 3600.0,
    config: ConfigFile = CONFIG,
) -> None:
    """Remove data centers from the running cluster.

    Each one stops serving clients and drains its outboxes; only then do the others stop replicating to it. Its bcounter
    rights are not transferred, so spend them first. Exits with 0 once the removal is complete. If interrupted, run the
    command again to resume, or run `datacenter add` to abort the removal.
    """
    _exit_unless(datacenters.remove(load(config), names, lost, wait, _PROGRESS))


def _exit_unless(is_done: bool) -> None:
    if not is_done:
        complain("not done yet: the change continues in the background; run the same command again to wait for it")
        raise typer.Exit(EXIT_NO)
