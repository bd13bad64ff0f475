"""`upgrade`: raise the version of the cluster when all its nodes run a new version of crdtkv.

Until then a node can go back to the earlier version, because clients cannot yet write what that version cannot read.
"""

import typer

from crdtkv.cli.options import CONFIG, ConfigFile
from crdtkv.cli.output import EXIT_NO, complain, say
from crdtkv.cli.session import cluster_of
from crdtkv.features import NEEDS_CLUSTER_VERSION
from crdtkv.operations.upgrade import raise_version
from crdtkv.version import CLUSTER_VERSION


def register(app: typer.Typer) -> None:
    """Add the verb."""
    app.command()(upgrade)


def upgrade(config: ConfigFile = CONFIG) -> None:
    """Raise the cluster version after upgrading all nodes.

    Enables features that earlier releases cannot read, such as `touch`; it installs nothing. Nodes cannot be downgraded
    afterward. Every node in every data center must be running. If only NATS connects the data centers, run the command
    in each of them: it exits with 1 while another one is left.
    """
    version, left = raise_version(cluster_of(config))
    if left:
        complain(
            f"not done yet: this machine reaches {', '.join(left)} only through NATS, so run `crdtkv upgrade` there "
            f"too. The other data centers are at version {CLUSTER_VERSION}"
        )
        raise typer.Exit(EXIT_NO)
    if version >= CLUSTER_VERSION:
        say(f"the cluster is already at version {version}, the newest this release supports")
        return
    new = ", ".join(name for name, needed in NEEDS_CLUSTER_VERSION.items() if needed > version)
    say(f"the cluster is now at version {CLUSTER_VERSION}" + (f"; new operations: {new}" if new else ""))
