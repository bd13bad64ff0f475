"""Makes the certificates of a cluster: an authority, and what it signs.

It needs the package `cryptography` (the `tls` extra). Keys are ECDSA on P-256; only their owner can read
the files. An authority made elsewhere may be an intermediate one, and have an RSA, ECDSA or Ed25519 key.
"""

import secrets
from collections.abc import Iterable, Iterator
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from crdtkv.config.addresses import address, urls_in
from crdtkv.config.loader import load_access
from crdtkv.config.model import ClusterConfig
from crdtkv.errors import ConfigError
from crdtkv.runtime.extras import require
from crdtkv.security.certificates import ACCESS, AUTHORITIES, HTTP_TOKEN, file_of
from crdtkv.security.issued import REPLACED, Issued, issued_in, keys_for_nats, read_issued
from crdtkv.security.nats_users import users_configuration, users_file
from crdtkv.security.operator_tokens import write_tokens
from crdtkv.security.principal import CLIENT, NATS, NODE, OPERATOR, Principal
from crdtkv.security.revocations import REVOKED, revoked_in
from crdtkv.storage.files import make_private_directory, write_whole

try:
    from cryptography import x509
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
    from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
except ImportError:
    require("tls")
    raise

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.asymmetric.ec import EllipticCurvePrivateKey

_SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey | ed25519.Ed25519PrivateKey

AUTHORITY_KEY = "ca.key"
AUTHORITY_DAYS = 3650
#: From so many days before its end a certificate is replaced by those who make the missing ones.
RENEWED_BEFORE_DAYS = 30
#: Clocks of other machines may be behind by this.
_CLOCKS_BEHIND = timedelta(hours=1)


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
    builder = _certificate(name, name, key, x509.SubjectKeyIdentifier.from_public_key(key.public_key()), days)
    signs_certificates = x509.KeyUsage(False, False, False, False, False, True, True, False, False)  # and CRLs
    builder = builder.add_extension(signs_certificates, critical=True)
    builder = builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
    _write(file, builder.sign(key, hashes.SHA256()), key, earlier)
    return file


def issue(
    directory: Path, principal: Principal, days: float, overwrite: bool = False, hosts: Iterable[str] = ()
) -> Path:
    """Make the certificate of a principal, signed with the key of the directory's authority; return its file.

    `hosts` are the names and addresses that it is valid for, for programs that check them. A certificate that is
    overwritten stays valid, so a copy is kept by which it can be revoked.

    Raises:
        ConfigError: there is no authority with its key, or there is such a certificate and `overwrite` is not set.
        OSError: a file cannot be written.
    """
    file = file_of(directory, principal.role, principal.name)
    if file.exists() and not overwrite:
        raise ConfigError(f"{file}: already exists: replace it with --overwrite")
    authority, signing_key = _signer(directory)
    key = _new_key()
    usages = [ExtendedKeyUsageOID.CLIENT_AUTH]
    if principal.role in (NODE, NATS):
        usages.append(ExtendedKeyUsageOID.SERVER_AUTH)
    names = [x509.UniformResourceIdentifier(str(principal)), *map(_host, hosts)]
    builder = _certificate(_name(principal.name), authority.subject, key, _key_id(authority), days)
    builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
    builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
    if file.exists():
        _keep(file)
    digest = None if isinstance(signing_key, ed25519.Ed25519PrivateKey) else hashes.SHA256()
    _write(file, builder.sign(signing_key, digest), key)
    return file


def revoke(directory: Path, files: Iterable[Path]) -> list[Issued]:
    """Add the certificates in these files to the list of a directory, and return them.

    The HTTP token of a user is kept with the key, so it is deleted, and `provision` makes a new one.

    Raises:
        ConfigError: the directory has no authority, or a file is no certificate of a node, user or NATS server.
            Nothing was changed.
        OSError: a file cannot be written.
    """
    if not (directory / AUTHORITIES).exists():
        raise ConfigError(f"{directory}: contains no {AUTHORITIES}: pass the CA's directory with --directory")
    listed, chosen = revoked_in(directory), {}
    for file in files:
        one = read_issued(file, listed)[0]
        if one.principal is None:
            raise ConfigError(f"{file}: names no node, user or NATS server: to replace a CA, use `create-ca --renew`")
        chosen[one.serial] = one
    added = [one for one in chosen.values() if not one.is_revoked]
    for one in added:
        assert one.principal is not None
        file_of(directory, one.principal.role, one.principal.name).with_suffix(".token").unlink(missing_ok=True)
    lines = (directory / REVOKED).read_text().splitlines() if (directory / REVOKED).exists() else []
    lines += [f"{one.serial:X} {one.principal}" for one in added]
    write_whole(directory / REVOKED, "".join(f"{line}\n" for line in lines))
    return list(chosen.values())


def create_missing(
    directory: Path, config: ClusterConfig, operators: Iterable[str], days: float, clients: Iterable[str] = ()
) -> Iterator[Path]:
    """Make the authority and the certificates of nodes and named users that a directory lacks; yield their files.

    Certificates that end soon, are revoked, or lack the hosts for HTTPS are replaced.

    Raises:
        ConfigError, OSError: as `issue`.
    """
    if not (directory / AUTHORITIES).exists():
        yield create_authority(directory, config.cluster)
    users = [Principal(config.cluster, OPERATOR, name) for name in operators]
    users += [Principal(config.cluster, CLIENT, name) for name in clients]
    for principal in (*Principal.of_nodes(config), *users):
        hosts = https_hosts(config, principal)
        if _is_due(directory, principal, days, hosts):
            yield issue(directory, principal, days, overwrite=True, hosts=hosts)


def https_hosts(config: ClusterConfig, principal: Principal) -> list[str]:
    """Return the hosts under which browsers reach a node over HTTPS: its own, and those of tunnels; else none."""
    found = config.find_node(principal.name) if config.security.https and principal.role == NODE else None
    return [] if found is None else sorted({address(found[1].host, 0)[0], "127.0.0.1", "localhost"})


def ending_users(directory: Path) -> list[Issued]:
    """Return the certificates of users that end soon. They are renewed only by name: some are meant to end."""
    soon = datetime.now(UTC) + timedelta(days=RENEWED_BEFORE_DAYS)
    users = [one for one in issued_in(directory) if one.principal and one.principal.role in (CLIENT, OPERATOR)]
    return [one for one in users if one.expires < soon and not one.is_revoked]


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
    clients = [one.name for one in _unrevoked_in(directory) if one.role == CLIENT]
    write_tokens(directory, operators_in(directory), clients)
    file = users_file(directory, datacenter)
    operators, keys = operators_in(directory), keys_for_nats(directory)
    write_whole(file, users_configuration(config, datacenter, mounted_at or directory, operators, keys))
    return file


def operators_in(directory: Path) -> list[str]:
    """Return the names of the operators with a certificate there, unless it is revoked or they are denied."""
    denied = load_access(directory / ACCESS).denied if (directory / ACCESS).exists() else []
    return [one.name for one in _unrevoked_in(directory) if one.role == OPERATOR and one.name not in denied]


def _unrevoked_in(directory: Path) -> list[Principal]:
    return [one.principal for one in issued_in(directory) if one.principal is not None and not one.is_revoked]


def _is_due(directory: Path, principal: Principal, days: float, hosts: Iterable[str] = ()) -> bool:
    """Return whether to make a certificate: there is none, it is revoked, or it is outdated and can be signed here."""
    file = file_of(directory, principal.role, principal.name)
    if not file.exists():
        return True
    one = read_issued(file, revoked_in(directory))[0]
    left = timedelta(days=min(RENEWED_BEFORE_DAYS, days / 2))
    is_outdated = one.expires - datetime.now(UTC) < left or not one.hosts.issuperset(hosts)
    return one.is_revoked or (is_outdated and (directory / AUTHORITY_KEY).exists())


def _signer(directory: Path) -> tuple[x509.Certificate, _SigningKey]:
    """Return the authority whose key is in a directory, and that key."""
    file = directory / AUTHORITY_KEY
    try:
        authorities = x509.load_pem_x509_certificates((directory / AUTHORITIES).read_bytes())
        key = serialization.load_pem_private_key(file.read_bytes(), None)
    except TypeError:
        raise ConfigError(f"{file}: is encrypted: decrypt it with `openssl pkey`") from None
    except (OSError, ValueError) as error:
        raise ConfigError(
            f"{directory}: cannot load the certificate authority and its key ({error}): run `crdtkv cert create-ca`"
        ) from None
    if not isinstance(key, _SigningKey):
        raise ConfigError(f"{file}: must be an RSA, ECDSA or Ed25519 key")
    for authority in authorities:
        if authority.public_key() == key.public_key():
            return authority, key
    raise ConfigError(f"{file}: is not the key of any certificate in {AUTHORITIES}")


def _key_id(authority: x509.Certificate) -> x509.SubjectKeyIdentifier:
    """Return the identifier of an authority's key. Other tools derive it in other ways, so its own one counts."""
    try:
        return authority.extensions.get_extension_for_class(x509.SubjectKeyIdentifier).value
    except x509.ExtensionNotFound:
        return x509.SubjectKeyIdentifier.from_public_key(authority.public_key())


def _keep(file: Path) -> None:
    """Copy a certificate, without its key, among the replaced ones."""
    try:
        serial = read_issued(file, ())[0].serial
    except ConfigError:
        return  # overwriting is the way to repair a damaged file
    make_private_directory(file.parent / REPLACED)
    write_whole(file.parent / REPLACED / f"{file.stem}.{serial:X}.crt", file.read_text())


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
    issuer_key_id: x509.SubjectKeyIdentifier,
    days: float,
) -> x509.CertificateBuilder:
    """Return a certificate that names the key of its issuer: two authorities of a cluster have the same name."""
    now = datetime.now(UTC)
    signer = x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(issuer_key_id)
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
