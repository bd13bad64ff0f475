"""The certificates in the directory of an authority: whom each names, and whether it is still valid.

It needs the package `cryptography` (the `tls` extra).
"""

import hashlib
from collections.abc import Collection, Iterator
from datetime import UTC, datetime
from pathlib import Path
from typing import NamedTuple

from crdtkv.errors import ConfigError, ProtocolError
from crdtkv.runtime.extras import require
from crdtkv.security.certificates import AUTHORITIES
from crdtkv.security.principal import CLIENT, NATS, NODE, OPERATOR, Principal
from crdtkv.security.revocations import revoked_in

try:
    from cryptography import x509
    from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
except ImportError:
    require("tls")
    raise

#: The subdirectory with the certificates that were overwritten. Their holders can use them until they expire.
REPLACED = "replaced"


class Issued(NamedTuple):
    """A certificate; `principal` is None for an authority. `key_digest` is the SHA-256 by which NATS pins its key."""

    file: Path
    principal: Principal | None
    expires: datetime
    serial: int
    key_digest: str
    is_revoked: bool
    #: The host names and addresses that it is valid for.
    hosts: frozenset[str] = frozenset()

    @property
    def is_valid(self) -> bool:
        """Whether it has neither expired nor been revoked."""
        return not self.is_revoked and self.expires > datetime.now(UTC)


def read_issued(file: Path, revoked: Collection[int]) -> list[Issued]:
    """Return the certificates in a file, at least one.

    Raises:
        ConfigError: it is unreadable, or holds no certificate of a cluster.
    """
    try:
        return [
            Issued(
                file,
                _principal_of(one),
                one.not_valid_after_utc,
                one.serial_number,
                _key_digest(one),
                one.serial_number in revoked,
                _hosts_of(one),
            )
            for one in x509.load_pem_x509_certificates(file.read_bytes())
        ]
    except OSError as error:
        raise ConfigError(f"{file}: {error.strerror}") from None
    except ValueError:
        raise ConfigError(f"{file}: is not a PEM certificate") from None
    except ProtocolError as error:
        raise ConfigError(f"{file}: {error}") from None


def issued_in(directory: Path) -> Iterator[Issued]:
    """Yield the current certificates in a directory, the authorities first. Raises as `read_issued`."""
    revoked = revoked_in(directory)
    for file in sorted(directory.glob("*.crt"), key=lambda file: (file.name != AUTHORITIES, file.name)):
        yield from read_issued(file, revoked)


def replaced_in(directory: Path) -> Iterator[Issued]:
    """Yield the certificates that were overwritten and have not expired. Raises as `read_issued`."""
    revoked = revoked_in(directory)
    for file in sorted((directory / REPLACED).glob("*.crt")):
        yield from (one for one in read_issued(file, revoked) if one.expires > datetime.now(UTC))


def keys_of(directory: Path, principals: Collection[Principal]) -> list[str]:
    """Return the key digests of the valid certificates of some principals, replaced ones included."""
    known = (*issued_in(directory), *replaced_in(directory))
    return sorted({one.key_digest for one in known if one.is_valid and one.principal in principals})


def keys_for_nats(directory: Path) -> list[str] | None:
    """Return the only keys that NATS may accept; None while none of its users' certificates is revoked.

    NATS reads no revocation list, and a replacement has the user name of the certificate that it replaces.
    """
    if all(rest.split("/")[3:4] in ([CLIENT], [NATS]) for rest in revoked_in(directory).values()):
        return None
    named = [one.principal for one in issued_in(directory) if one.principal is not None]
    return keys_of(directory, {one for one in named if one.role in (NODE, OPERATOR)})


def _key_digest(certificate: x509.Certificate) -> str:
    key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(key).hexdigest()


def _hosts_of(certificate: x509.Certificate) -> frozenset[str]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return frozenset()
    return frozenset(str(name.value) for name in names if isinstance(name, x509.DNSName | x509.IPAddress))


def _principal_of(certificate: x509.Certificate) -> Principal | None:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
    except x509.ExtensionNotFound:
        return None
    if any(isinstance(one.value, x509.BasicConstraints) and one.value.ca for one in certificate.extensions):
        return None
    uris = names.get_values_for_type(x509.UniformResourceIdentifier)
    return Principal.in_certificate({"subjectAltName": [("URI", uri) for uri in uris]})
