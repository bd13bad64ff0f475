"""`cert`: make and list the certificates of a cluster. `provision`: make all that nodes and NATS servers need."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from crdtkv.cli.options import CONFIG, ConfigFile
from crdtkv.cli.output import say, table
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.errors import InvalidRequest
from crdtkv.security.principal import CLIENT, OPERATOR, Principal

#: How long certificates are valid, in days.
_DAYS = 365.0

Directory = Annotated[
    Path | None,
    typer.Option(
        "--directory", help="Where the files are; default security.certificates of the configuration, or certs."
    ),
]
Days = Annotated[float, typer.Option(min=0.01, help="How long it is valid.")]
Overwrite = Annotated[bool, typer.Option("--overwrite", help="Replace a certificate that exists.")]


def register(app: typer.Typer) -> None:
    """Add the group of verbs."""
    group = typer.Typer(no_args_is_help=True, help="Make and list the certificates of a cluster, for TLS.")
    for verb in (create_ca, create_node, create_client, create_operator, list_all):
        group.command("list" if verb is list_all else None)(verb)
    app.add_typer(group, name="cert")
    app.command()(provision)


def create_ca(
    renew: Annotated[
        bool, typer.Option("--renew", help="Add a new authority; the one before stays trusted until you remove it.")
    ] = False,
    days: Days = 3650.0,
    config: ConfigFile = CONFIG,
    directory: Directory = None,
) -> None:
    """Make the authority that signs all certificates; keep ca.key on this machine only."""
    from crdtkv.security.authority import create_authority

    cluster, directory = _place(config, directory)
    say(f"wrote {create_authority(directory, cluster.cluster, days, renew)}, and its key")


def create_node(
    names: Annotated[list[str] | None, typer.Argument(help="Nodes of the configuration; default all.")] = None,
    days: Days = _DAYS,
    overwrite: Overwrite = False,
    config: ConfigFile = CONFIG,
    directory: Directory = None,
) -> None:
    """Make the certificates of nodes; each node needs ca.crt and its own two files."""
    cluster, directory = _place(config, directory)
    nodes = {node.name: node for node in Principal.of_nodes(cluster)}
    if unknown := [name for name in names or () if name not in nodes]:
        raise InvalidRequest(f"no node {unknown[0]!r} in the configuration")
    _issue(directory, [nodes[name] for name in names or nodes], days, overwrite)


def create_client(
    user: Annotated[str, typer.Argument(help="The user's name, as in access.yaml.")],
    days: Days = _DAYS,
    overwrite: Overwrite = False,
    config: ConfigFile = CONFIG,
    directory: Directory = None,
) -> None:
    """Make the certificate of a user, who may do what access.yaml says."""
    cluster, directory = _place(config, directory)
    _issue(directory, [Principal(cluster.cluster, CLIENT, user)], days, overwrite)


def create_operator(
    user: Annotated[str, typer.Argument(help="The operator's name.")],
    days: Days = _DAYS,
    overwrite: Overwrite = False,
    config: ConfigFile = CONFIG,
    directory: Directory = None,
) -> None:
    """Make the certificate of an operator, who may do everything."""
    cluster, directory = _place(config, directory)
    _issue(directory, [Principal(cluster.cluster, OPERATOR, user)], days, overwrite)


def list_all(config: ConfigFile = CONFIG, directory: Directory = None) -> None:
    """Show whose certificates there are, and when they end."""
    from crdtkv.security.authority import issued_in

    _, directory = _place(config, directory)
    now = datetime.now(UTC)
    rows = [
        (one.file.name, str(one.principal or "authority"), (one.expires - now).days) for one in issued_in(directory)
    ]
    table(str(directory), ("file", "of", "days left"), rows, right=("days left",))


def provision(
    dc: Annotated[
        list[str] | None, typer.Option(help="Only for this data center. Repeat the option to name more.")
    ] = None,
    operator: Annotated[
        list[str] | None, typer.Option(help="Make a certificate for this operator, too, if there is none.")
    ] = None,
    bundles: Annotated[
        Path | None,
        typer.Option(help="Copy what each data center and each user needs into directories of their own in this one."),
    ] = None,
    mounted_at: Annotated[
        Path | None, typer.Option(help="Where a NATS server finds its files; default where they are written.")
    ] = None,
    days: Days = _DAYS,
    overwrite: Overwrite = False,
    config: ConfigFile = CONFIG,
    directory: Directory = None,
) -> None:
    """Make the certificates that nodes and NATS servers lack, and the users of each NATS server.

    The configuration of a NATS server needs a line for them: include nats.DC.conf, or with --bundles: include
    nats-users.conf. Repeat this when nodes or operators were added, then let the servers read it (nats-server --signal
    reload=PID). --overwrite replaces the certificates of the NATS servers.
    """
    from crdtkv.security import authority
    from crdtkv.security.bundles import write_bundles

    cluster, directory = _place(config, directory)
    datacenters = dc or list(cluster.datacenters)
    for name in datacenters:
        only(cluster, name)
    for name in operator or ():
        Principal.from_uri(str(Principal(cluster.cluster, OPERATOR, name)))
    for file in authority.create_missing(directory, cluster, operator or (), days):
        say(f"wrote {file}, and its key")
    for name in datacenters:
        say(f"wrote {authority.provision(directory, cluster, name, days, overwrite, mounted_at)}")
    if bundles is not None:
        for bundle in write_bundles(directory, cluster, datacenters, bundles, mounted_at):
            say(f"wrote {bundle}")


def _place(config: Path, directory: Path | None) -> tuple[ClusterConfig, Path]:
    cluster = load(config)
    return cluster, directory or Path(cluster.security.certificates or "certs")


def _issue(directory: Path, principals: list[Principal], days: float, overwrite: bool) -> None:
    from crdtkv.security.authority import issue

    for principal in principals:
        Principal.from_uri(str(principal))  # the name is checked before anything is written
        say(f"wrote {issue(directory, principal, days, overwrite)}, and its key")
