"""Makes the certificates of a cluster: an authority, and what it signs.

It needs the package `cryptography` (the `tls` extra). Keys are ECDSA on P-256; only their owner can read
the files.
"""

import secrets
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple
from urllib.parse import urlsplit

from crdtkv.config.addresses import urls_in
from crdtkv.config.loader import load_access
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError, ProtocolError
from crdtkv.runtime.extras import require
from crdtkv.security.certificates import ACCESS, AUTHORITIES, HTTP_TOKEN, file_of
from crdtkv.security.nats_users import users_configuration, users_file
from crdtkv.security.operator_tokens import write_tokens
from crdtkv.security.principal import NATS, NODE, OPERATOR, Principal
from crdtkv.storage.files import make_private_directory, write_whole

try:
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec
    from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
except ImportError:
    require("tls")
    raise

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

AUTHORITY_KEY = "ca.key"
AUTHORITY_DAYS = 3650
#: From so many days before its end a certificate is replaced by those who make the missing ones.
RENEWED_BEFORE_DAYS = 30
#: Clocks of other machines may be behind by this.
_CLOCKS_BEHIND = timedelta(hours=1)


class Issued(NamedTuple):
    """A certificate in a directory; `principal` is None for an authority."""

    file: Path
    principal: Principal | None
    expires: datetime


def create_authority(directory: Path, cluster: str, days: float = AUTHORITY_DAYS, renew: bool = False) -> Path:
    """Make an authority; with `renew` a new one beside those there are, which stay trusted. Return its file.

    A first one comes with the token for the HTTP ports.

    Raises:
        ConfigError: there is one, and `renew` is not set.
        OSError: a file cannot be written.
    """
    make_private_directory(directory)
    file, earlier = directory / AUTHORITIES, ""
    if file.exists():
        if not renew:
            raise ConfigError(f"{file}: a certificate authority already exists: use it, or add a new one with --renew")
        earlier = file.read_text()
    else:
        write_whole(directory / HTTP_TOKEN, f"{secrets.token_urlsafe(32)}\n")
    key, name = _new_key(), _name(f"crdtkv authority of {cluster}")
    builder = _certificate(name, name, key, key, days)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    _write(file, builder.sign(key, hashes.SHA256()), key, earlier)
    return file


def issue(
    directory: Path, principal: Principal, days: float, overwrite: bool = False, hosts: Iterable[str] = ()
) -> Path:
    """Make the certificate of a principal, signed by the newest authority of the directory; return its file.

    `hosts` are the names and addresses that it is valid for, for programs that check them.

    Raises:
        ConfigError: there is no authority with its key, or there is such a certificate and `overwrite` is not set.
        OSError: a file cannot be written.
    """
    file = file_of(directory, principal.role, principal.name)
    if file.exists() and not overwrite:
        raise ConfigError(f"{file}: already exists: replace it with --overwrite")
    try:
        authority = x509.load_pem_x509_certificate((directory / AUTHORITIES).read_bytes())
        loaded = serialization.load_pem_private_key((directory / AUTHORITY_KEY).read_bytes(), None)
    except (OSError, ValueError) as error:
        raise ConfigError(
            f"{directory}: cannot load the certificate authority and its key ({error}): run `crdtkv cert create-ca`"
        ) from None
    assert isinstance(loaded, ec.EllipticCurvePrivateKey)
    key = _new_key()
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
    if principal.role in (NODE, NATS):
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
    names = [x509.UniformResourceIdentifier(str(principal)), *map(_host, hosts)]
    builder = _certificate(_name(principal.name), authority.subject, key, loaded, days)
    builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    _write(file, builder.sign(loaded, hashes.SHA256()), key)
    return file


def create_missing(directory: Path, config: ClusterConfig, operators: Iterable[str], days: float) -> Iterator[Path]:
    """Make the authority and the certificates of nodes and operators that a directory lacks; yield their files.

    Certificates that end soon are replaced.

    Raises:
        ConfigError, OSError: as `issue`.
    """
    if not (directory / AUTHORITIES).exists():
        yield create_authority(directory, config.cluster)
    users = [Principal(config.cluster, OPERATOR, name) for name in operators]
    for principal in (*Principal.of_nodes(config), *users):
        if _is_due(directory, principal, days):
            yield issue(directory, principal, days, overwrite=True)


def provision(
    directory: Path,
    config: ClusterConfig,
    datacenter: str,
    days: float,
    overwrite: bool = False,
    mounted_at: Path | None = None,
) -> Path:
    """Write what the NATS server of a data center needs: its certificate, and its users; return the file of these.

    Operators that the access list denies are no users. The others also get their HTTP tokens.

    A certificate that exists stays until it ends soon, unless `overwrite` is set. `mounted_at` is where the server has
    its files, by default in the directory.

    Raises:
        ConfigError, OSError: as `issue`.
    """
    server = Principal(config.cluster, NATS, datacenter)
    if overwrite or _is_due(directory, server, days):
        nats = config.datacenters[datacenter].nats
        hosts = {urlsplit(url).hostname or "" for urls in (nats.url, *nats.url_from.values()) for url in urls_in(urls)}
        issue(directory, server, days, overwrite=True, hosts=sorted(hosts))
    clients = [file.name.split(".")[1] for file in sorted(directory.glob("client.*.crt"))]
    write_tokens(directory, operators_in(directory), clients)
    file = users_file(directory, datacenter)
    write_whole(file, users_configuration(config, datacenter, mounted_at or directory, operators_in(directory)))
    return file


def operators_in(directory: Path) -> list[str]:
    """Return the names of the operators with a certificate there, but for those that the access list denies."""
    denied = load_access(directory / ACCESS).denied if (directory / ACCESS).exists() else []
    found = [one.principal for one in issued_in(directory) if one.principal is not None]
    return [one.name for one in found if one.role == OPERATOR and one.name not in denied]


def issued_in(directory: Path) -> Iterator[Issued]:
    """Yield the certificates in a directory, the authorities first.

    Raises:
        ConfigError: a file is no certificate of a cluster.
    """
    for file in sorted(directory.glob("*.crt"), key=lambda file: (file.name != AUTHORITIES, file.name)):
        try:
            for certificate in x509.load_pem_x509_certificates(file.read_bytes()):
                yield Issued(file, _principal_of(certificate), certificate.not_valid_after_utc)
        except (OSError, ValueError, ProtocolError) as error:
            raise ConfigError(f"{file}: {error}") from None


def _is_due(directory: Path, principal: Principal, days: float) -> bool:
    """Return whether to make a certificate: there is none, or it ends soon and can be signed again here."""
    file = file_of(directory, principal.role, principal.name)
    if not file.exists():
        return True
    ends = x509.load_pem_x509_certificate(file.read_bytes()).not_valid_after_utc
    left = timedelta(days=min(RENEWED_BEFORE_DAYS, days / 2))
    return ends - datetime.now(UTC) < left and (directory / AUTHORITY_KEY).exists()


def _principal_of(certificate: x509.Certificate) -> Principal | None:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return None
    uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    return Principal.in_certificate({"subjectAltName": [("URI", uri) for uri in uris]})


def _host(host: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(host))
    except ValueError:
        return x509.DNSName(host)


def _new_key() -> "EllipticCurvePrivateKey":
    return ec.generate_private_key(ec.SECP256R1())


def _name(text: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, text[:64])])


def _certificate(
    subject: x509.Name,
    issuer: x509.Name,
    key: "EllipticCurvePrivateKey",
    issuer_key: "EllipticCurvePrivateKey",
    days: float,
) -> x509.CertificateBuilder:
    """Return a certificate that names the key of its issuer: two authorities of a cluster have the same name."""
    now = datetime.now(UTC)
    signer = x509.AuthorityKeyIdentifier.from_issuer_public_key(issuer_key.public_key())
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key.public_key())
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - _CLOCKS_BEHIND)
        .not_valid_after(now + timedelta(days=days))
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key.public_key()), critical=False)
        .add_extension(signer, critical=False)
    )


def _write(file: Path, certificate: x509.Certificate, key: "EllipticCurvePrivateKey", earlier: str = "") -> None:
    """Write a key and its certificate, before those that the file had."""
    private = key.private_bytes(
        serialization.Encoding.PEM, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )
    write_whole(file.with_suffix(".key"), private.decode())
    write_whole(file, certificate.public_bytes(serialization.Encoding.PEM).decode() + earlier)
