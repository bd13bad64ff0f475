"""`write_bundles`: what each data center and each user needs of the certificates, in directories of their own.

    DATACENTER/      for its nodes and its NATS server, which includes `nats-users.conf` there
    operator.USER/   for the machines of an operator
    client.USER/     for a program

Files that are as they should be are not written again, so that running nodes do not load them again.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path

from crdtkv.config.model import ClusterConfig
from crdtkv.security.authority import operators_in
from crdtkv.security.certificates import ACCESS, AUTHORITIES, HTTP_TOKEN
from crdtkv.security.nats_users import users_configuration
from crdtkv.security.operator_tokens import OPERATOR_DIGESTS
from crdtkv.security.principal import CLIENT, NATS, NODE, OPERATOR
from crdtkv.storage.files import make_private_directory, write_whole

#: The part of the configuration of a NATS server; it has the same name in all data centers.
NATS_USERS = "nats-users.conf"


def write_bundles(
    directory: Path, config: ClusterConfig, datacenters: Iterable[str], bundles: Path, mounted_at: Path | None
) -> Iterator[Path]:
    """Write the bundles of data centers, and those of all users; yield each.

    `mounted_at` is where a NATS server finds the files of its data center, by default where they are written.

    Raises:
        OSError: a file is missing, or cannot be written.
    """
    for name in datacenters:
        bundle = bundles / name
        of_nodes = [f"{NODE}.{node.name}" for node in config.datacenters[name].nodes]
        _copy(directory, bundle, [*of_nodes, f"{NATS}.{name}"], (ACCESS, HTTP_TOKEN, OPERATOR_DIGESTS))
        users = users_configuration(config, name, mounted_at or bundle.resolve(), operators_in(directory))
        _write(bundle / NATS_USERS, users)
        yield bundle
    for role, others in ((OPERATOR, (HTTP_TOKEN,)), (CLIENT, ())):
        for file in sorted(directory.glob(f"{role}.*.crt")):
            _copy(directory, bundles / file.stem, [file.stem], (*others, f"{file.stem}.token"))
            yield bundles / file.stem


def _copy(directory: Path, bundle: Path, certificates: Iterable[str], others: Iterable[str]) -> None:
    """Copy the authorities, certificates with their keys, and those of the other files that there are."""
    make_private_directory(bundle)
    names = [AUTHORITIES, *(f"{name}{suffix}" for name in certificates for suffix in (".key", ".crt"))]
    names += [name for name in others if (directory / name).exists()]
    for name in names:
        _write(bundle / name, (directory / name).read_text())


def _write(file: Path, text: str) -> None:
    if not file.exists() or file.read_text() != text:
        write_whole(file, text)
