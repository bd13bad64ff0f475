"""`cert`: make, list and revoke certificates. `provision`: make all that nodes and NATS servers need."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Annotated

import typer

from crdtkv.cli.arguments import no_url
from crdtkv.cli.options import CONFIG, ConfigFile
from crdtkv.cli.output import complain, say, table
from crdtkv.config.loader import load
from crdtkv.config.model import ClusterConfig
from crdtkv.config.selection import only
from crdtkv.errors import InvalidRequest
from crdtkv.security.principal import CLIENT, OPERATOR, Principal

#: How long certificates are valid, in days.
_DAYS = 365.0

Directory = Annotated[
    Path | None,
    typer.Option("--directory", help="Certificate directory. Default: security.certificates, or certs."),
]
Days = Annotated[float, typer.Option(min=0.01, help="Validity period in days.")]
Overwrite = Annotated[bool, typer.Option("--overwrite", help="Replace an existing certificate.")]


def register(app: typer.Typer) -> None:
    """Add the group of verbs."""
    group = typer.Typer(no_args_is_help=True, help="Create, list and revoke TLS certificates.")
    for verb in (create_ca, create_node, create_client, create_operator, list_all, revoke):
        group.command("list" if verb is list_all else None)(verb)
    app.add_typer(group, name="cert")
    app.command()(provision)


def create_ca(
    renew: Annotated[
        bool, typer.Option("--renew", help="Add a new CA; the previous one stays trusted until you remove it.")
    ] = False,
    days: Days = 3650.0,
    config: ConfigFile = CONFIG,
    directory: Directory = None,
) -> None:
    """Create the certificate authority (CA).

    The CA signs all other certificates. Keep ca.key on this machine only.
    """
    from crdtkv.security.authority import create_authority

    cluster, directory = _place(config, directory)
    say(f"wrote {create_authority(directory, cluster.cluster, days, renew)} and its key")


def create_node(
    names: Annotated[list[str] | None, typer.Argument(help="Node names. Default: all configured nodes.")] = None,
    days: Days = _DAYS,
    overwrite: Overwrite = False,
    config: ConfigFile = CONFIG,
    directory: Directory = None,
) -> None:
    """Create node certificates.

    Each node needs ca.crt and its own certificate and key.
    """
    cluster, directory = _place(config, directory)
    nodes = {node.name: node for node in Principal.of_nodes(cluster)}
    if unknown := [name for name in names or () if name not in nodes]:
        raise InvalidRequest(f"no node {unknown[0]!r} in the configuration: must be one of {', '.join(nodes)}")
    _issue(cluster, directory, [nodes[name] for name in names or nodes], days, overwrite)


def create_client(
    user: Annotated[str, typer.Argument(help="The user's name, as in access.yaml.")],
    days: Days = _DAYS,
    overwrite: Overwrite = False,
    config: ConfigFile = CONFIG,
    directory: Directory = None,
) -> None:
    """Create a client certificate.

    The user's permissions are set in access.yaml.
    """
    cluster, directory = _place(config, directory)
    _issue(cluster, directory, [Principal(cluster.cluster, CLIENT, user)], days, overwrite)


def create_operator(
    user: Annotated[str, typer.Argument(help="The operator's name.")],
    days: Days = _DAYS,
    overwrite: Overwrite = False,
    config: ConfigFile = CONFIG,
    directory: Directory = None,
) -> None:
    """Create an operator certificate, with full access."""
    cluster, directory = _place(config, directory)
    _issue(cluster, directory, [Principal(cluster.cluster, OPERATOR, user)], days, overwrite)


def list_all(config: ConfigFile = CONFIG, directory: Directory = None) -> None:
    """List certificates and their expiry dates."""
    from crdtkv.security.issued import issued_in, replaced_in

    _, directory = _place(config, directory)
    now = datetime.now(UTC)
    rows = [
        (
            str(one.file.relative_to(directory)),
            str(one.principal or "authority"),
            "revoked" if one.is_revoked else (one.expires - now).days,
        )
        for one in (*issued_in(directory), *replaced_in(directory))
    ]
    table(str(directory), ("file", "of", "days left"), rows, right=("days left",))


def revoke(
    files: Annotated[list[Path], typer.Argument(help="Certificate files, such as certs/node.eu-1.crt.")],
    config: ConfigFile = CONFIG,
    directory: Directory = None,
) -> None:
    """Revoke certificates of nodes, users or NATS servers.

    Adds them to revoked.txt. Nodes and clients that receive this file reject the certificates, and close connections
    that use them.
    """
    from crdtkv.security import authority
    from crdtkv.security.issued import issued_in, replaced_in

    _, directory = _place(config, directory)
    revoked = authority.revoke(directory, files)
    for one in revoked:
        say(f"revoked {one.serial:X} of {one.principal}")
    for other in (*issued_in(directory), *replaced_in(directory)):
        if other.is_valid and other.principal in [one.principal for one in revoked]:
            say(f"{other.file} has the same owner and remains valid")
    say("to put this into effect, run `crdtkv provision`, distribute the files, and reload NATS")


def provision(
    dc: Annotated[list[str] | None, typer.Option(help="Only this data center; repeatable.", callback=no_url)] = None,
    operator: Annotated[
        list[str] | None, typer.Option(help="Also create a certificate for this operator if it is missing.")
    ] = None,
    client: Annotated[
        list[str] | None, typer.Option(help="Also create or renew the certificate of this client; repeatable.")
    ] = None,
    bundles: Annotated[
        Path | None,
        typer.Option(help="Write one bundle of files per data center and per user under this directory."),
    ] = None,
    per_host: Annotated[
        bool, typer.Option("--per-host", help="Split each data center's bundle into one per host and one for NATS.")
    ] = False,
    mounted_at: Annotated[
        Path | None, typer.Option(help="Certificate directory on the NATS hosts. Default: the output directory.")
    ] = None,
    days: Days = _DAYS,
    overwrite: Overwrite = False,
    config: ConfigFile = CONFIG,
    directory: Directory = None,
    helm_values: Annotated[
        bool,
        typer.Option(
            "--helm-values",
            help="Also write values.DC.yaml for the Helm chart among the bundles: the configuration, and the keys of "
            "the data center, the --operator and each --client.",
        ),
    ] = False,
) -> None:
    """Create or renew certificates and NATS user lists.

    Add `include nats.DC.conf` to each NATS server's configuration (`include nats-users.conf` with --bundles). After
    adding nodes or operators, run this command again and reload the servers (nats-server --signal reload=PID).
    --overwrite replaces the NATS server certificates.
    """
    from crdtkv.security import authority
    from crdtkv.security.bundles import write_bundles
    from crdtkv.security.helm_values import MOUNTED_AT, write_helm_values

    cluster, directory = _place(config, directory)
    if per_host and bundles is None:
        raise InvalidRequest("--per-host requires --bundles")
    if helm_values:
        _check_for_helm(bundles, per_host, operator or [], mounted_at in (None, MOUNTED_AT))
        mounted_at = MOUNTED_AT
    datacenters = dc or list(cluster.datacenters)
    for name in datacenters:
        only(cluster, name)
    for role, names in ((OPERATOR, operator), (CLIENT, client)):
        for name in names or ():
            Principal.from_uri(str(Principal(cluster.cluster, role, name)))
    for file in authority.create_missing(directory, cluster, operator or (), days, client or ()):
        say(f"wrote {file} and its key")
    for name in datacenters:
        say(f"wrote {authority.provision(directory, cluster, name, days, overwrite, mounted_at)}")
    if bundles is not None:
        for bundle in write_bundles(directory, cluster, datacenters, bundles, mounted_at, per_host):
            say(f"wrote {bundle}")
        if helm_values and operator:
            for name in datacenters:
                say(f"wrote {write_helm_values(bundles, config.read_text(), name, operator[0], client or ())}")
    _warn_of_ending_users(directory)


def _warn_of_ending_users(directory: Path) -> None:
    from crdtkv.security.authority import ending_users

    for one in ending_users(directory):
        assert one.principal is not None
        option = f"--{one.principal.role} {one.principal.name}"
        complain(f"warning: {one.file} expires on {one.expires:%Y-%m-%d}: to renew it, add {option}")


def _check_for_helm(bundles: Path | None, per_host: bool, operators: list[str], is_mounted_as_usual: bool) -> None:
    if bundles is None or len(operators) != 1:
        raise InvalidRequest("--helm-values requires --bundles, and one --operator for the pods that act as one")
    if per_host or not is_mounted_as_usual:
        raise InvalidRequest("--helm-values excludes --per-host and another --mounted-at: the chart mounts the files")


def _place(config: Path, directory: Path | None) -> tuple[ClusterConfig, Path]:
    cluster = load(config)
    return cluster, directory or Path(cluster.security.certificates or "certs")


def _issue(cluster: ClusterConfig, directory: Path, principals: list[Principal], days: float, overwrite: bool) -> None:
    from crdtkv.security.authority import https_hosts, issue

    for principal in principals:
        Principal.from_uri(str(principal))  # the name is checked before anything is written
        say(f"wrote {issue(directory, principal, days, overwrite, https_hosts(cluster, principal))} and its key")
