"""`write_bundles`: what each data center and each user needs of the certificates, in directories of their own.

    DATACENTER/      for its nodes and its NATS server, which includes `nats-users.conf` there
    operator.USER/   for the machines of an operator
    client.USER/     for a program

Per host, `host.HOST/` and `nats.DATACENTER/` replace the first, so that a lost host gives away only its own keys.

Files that are as they should be are not written again, so that running nodes do not load them again.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path

from crdtkv.config.model import ClusterConfig
from crdtkv.security.authority import operators_in
from crdtkv.security.certificates import ACCESS, AUTHORITIES, HTTP_TOKEN
from crdtkv.security.issued import keys_for_nats, keys_of
from crdtkv.security.nats_users import routes_configuration, users_configuration
from crdtkv.security.operator_tokens import OPERATOR_DIGESTS
from crdtkv.security.principal import CLIENT, NATS, NODE, OPERATOR, Principal
from crdtkv.security.revocations import REVOKED
from crdtkv.storage.files import make_private_directory, write_whole

#: The parts of the configuration of a NATS server; they have the same names in all data centers.
NATS_USERS = "nats-users.conf"
NATS_ROUTES = "nats-routes.conf"


def write_bundles(
    directory: Path,
    config: ClusterConfig,
    datacenters: Iterable[str],
    bundles: Path,
    mounted_at: Path | None,
    per_host: bool = False,
) -> Iterator[Path]:
    """Write the bundles of data centers, or of their hosts and NATS servers, and those of all users; yield each.

    `mounted_at` is where a NATS server finds the files of its data center, by default where they are written.

    Raises:
        OSError: a file is missing, or cannot be written.
    """
    holders: dict[str, list[str]] = {}
    for name in datacenters:
        for node in config.datacenters[name].nodes:
            holders.setdefault(f"host.{node.host}" if per_host else name, []).append(f"{NODE}.{node.name}")
        bundle = bundles / (f"{NATS}.{name}" if per_host else name)
        _copy(directory, bundle, [f"{NATS}.{name}"], ())
        place = mounted_at or bundle.resolve()
        users = users_configuration(config, name, place, operators_in(directory), keys_for_nats(directory))
        _write(bundle / NATS_USERS, users)
        servers = keys_of(directory, [Principal(config.cluster, NATS, name)])
        _write(bundle / NATS_ROUTES, routes_configuration(name, place, servers))
        if per_host:
            yield bundle
    for holder, nodes in holders.items():
        _copy(directory, bundles / holder, nodes, (ACCESS, HTTP_TOKEN, OPERATOR_DIGESTS))
        yield bundles / holder
    for role, others in ((OPERATOR, (HTTP_TOKEN,)), (CLIENT, ())):
        for file in sorted(directory.glob(f"{role}.*.crt")):
            _copy(directory, bundles / file.stem, [file.stem], (*others, f"{file.stem}.token"))
            yield bundles / file.stem


def _copy(directory: Path, bundle: Path, certificates: Iterable[str], others: Iterable[str]) -> None:
    """Copy the authorities, certificates with their keys, and those of the other files that there are."""
    make_private_directory(bundle)
    names = [AUTHORITIES, *(f"{name}{suffix}" for name in certificates for suffix in (".key", ".crt"))]
    names += [name for name in (*others, REVOKED) if (directory / name).exists()]
    for name in names:
        _write(bundle / name, (directory / name).read_text())


def _write(file: Path, text: str) -> None:
    if not file.exists() or file.read_text() != text:
        write_whole(file, text)
