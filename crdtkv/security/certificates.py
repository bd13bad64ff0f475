"""`Certificates`: the certificate of one process and the authorities that it trusts, as contexts for TLS.

A directory has them as PEM files, each key beside its certificate:

    ca.crt                               the authorities that are trusted: one, or several while they are exchanged
    node.NAME.crt      node.NAME.key
    client.USER.crt    client.USER.key
    operator.USER.crt  operator.USER.key
    revoked.txt                          certificates that are rejected (`revocations`)
    http.token                           for programs that read the metrics of nodes

`reload` takes files that have changed; links that are open stay. Both sides of a link must have a certificate, and TLS
is 1.3. Hosts are not checked: a certificate names a principal, wherever that runs.
"""

import contextlib
import os
import ssl
from pathlib import Path
from typing import Any

from crdtkv.errors import ConfigError, Forbidden, ProtocolError
from crdtkv.security.principal import CLIENT, NODE, OPERATOR, Principal
from crdtkv.security.revocations import Revocations
from crdtkv.wire.client_messages import ErrorReply
from crdtkv.wire.codec import encode_frame
from crdtkv.wire.frames import framed
from crdtkv.wire.messages import BUS_VERSION

AUTHORITIES = "ca.crt"
ACCESS = "access.yaml"
HTTP_TOKEN = "http.token"  # noqa: S105 - the name of a file
#: What a node sends in place of its greeting to the holder of a revoked certificate.
_REFUSAL = framed(encode_frame(0, [ErrorReply.of(0, Forbidden("connect", ""))], BUS_VERSION))


class Certificates:
    """The certificates of one process. `principal` is who it is, `expires_s` when that ends, in seconds since 1970.

    `loads` counts how often files were loaded.
    """

    def __init__(self, directory: Path, role: str, name: str) -> None:
        """Load the certificate of a principal.

        Raises:
            ConfigError: a file is missing or wrong, or the certificate has expired or is revoked.
        """
        self.directory = directory
        self._authorities = directory / AUTHORITIES
        self._certificate = file_of(directory, role, name)
        self._key = self._certificate.with_suffix(".key")
        self._role, self._name = role, name
        self.revocations = Revocations(directory)
        self.loads = 0
        self._load()

    @classmethod
    def of_user(cls, directory: Path, user: str | None = None) -> "Certificates":
        """Load the certificate of a user: `user`, else that in CRDTKV_USER, else the only one in the directory.

        Raises:
            ConfigError: there is none, or there are several; or as `__init__`.
        """
        user = user or os.environ.get("CRDTKV_USER")
        found = [
            (role, file.name.removeprefix(f"{role}.").removesuffix(".crt"))
            for role in (OPERATOR, CLIENT)
            for file in sorted(directory.glob(f"{role}.*.crt"))
        ]
        chosen = [one for one in found if user in (None, one[1])]
        if len(chosen) == 1:
            return cls(directory, *chosen[0])
        if not chosen:
            raise ConfigError(
                f"{directory}: no certificate for {'a user' if user is None else repr(user)}: create one with `crdtkv "
                "cert create-client USER`"
            )
        names = ", ".join(f"{role} {name}" for role, name in chosen)
        raise ConfigError(f"{directory}: contains certificates for {names}: choose a user (CRDTKV_USER)")

    def reload(self) -> bool:
        """Load the files again if they have changed; return whether they have.

        Raises:
            ConfigError: they are wrong; those from before stay in use.
        """
        try:
            if self._versions() == self._loaded:
                return False
            self._load()
            return True
        finally:  # a bad certificate must not hold back the list, nor the reverse
            self.revocations.reload()

    def _versions(self) -> list[tuple[int, int]]:
        try:
            stats = [file.stat() for file in (self._authorities, self._certificate, self._key)]
        except OSError as error:
            raise ConfigError(f"{error.filename}: {error.strerror}: create it with `crdtkv cert`") from None
        return [(stat.st_mtime_ns, stat.st_ino) for stat in stats]

    def _load(self) -> None:
        loaded = self._versions()
        server, client = self._context(ssl.PROTOCOL_TLS_SERVER), self._context(ssl.PROTOCOL_TLS_CLIENT)
        trusting = self._context(ssl.PROTOCOL_TLS_CLIENT)
        trusting.verify_mode = ssl.CERT_NONE  # the certificate of a client is not that of a server
        try:
            certificate = _presented(server, trusting)
            principal = Principal.in_certificate(certificate)
        except (ssl.SSLError, ProtocolError) as error:
            reason = getattr(error, "verify_message", None) or str(error)
            raise ConfigError(f"{self._certificate}: not accepted by {self._authorities.name}: {reason}") from None
        if (principal.role, principal.name) != (self._role, self._name):
            raise ConfigError(f"{self._certificate}: belongs to {principal}")
        if self._role == NODE:
            #: The context of a node's HTTP port, whose users present tokens instead of certificates.
            self.https = self._context(ssl.PROTOCOL_TLS_SERVER)
            self.https.verify_mode = ssl.CERT_NONE
        self._loaded = loaded
        self.loads += 1
        self.principal = principal
        self.expires_s = ssl.cert_time_to_seconds(certificate["notAfter"])
        self._client = client
        #: The context for connections that are accepted.
        self.server = server

    @property
    def client(self) -> ssl.SSLContext:
        """The context for a new connection, with the files as they are now; if these are wrong, as they were before."""
        with contextlib.suppress(ConfigError):
            self.reload()
        return self._client

    def _context(self, protocol: int) -> ssl.SSLContext:
        context = ssl.SSLContext(protocol)
        context.minimum_version = ssl.TLSVersion.TLSv1_3
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an authority need not be a root
        try:
            context.load_verify_locations(self._authorities)
            context.load_cert_chain(self._certificate, self._key)
        except (OSError, ssl.SSLError) as error:
            reason = getattr(error, "reason", None) or str(error)
            raise ConfigError(f"{self._certificate}: cannot be used with its key and {AUTHORITIES}: {reason}") from None
        self.revocations.enforce(context, _REFUSAL)
        if protocol == ssl.PROTOCOL_TLS_SERVER:
            context.num_tickets = 0  # a resumed session would not be checked against the present authorities
        return context


def file_of(directory: Path, role: str, name: str) -> Path:
    """Return the file of the certificate of a principal; its key is beside it, with the suffix `.key`."""
    return directory / f"{role}.{name}.crt"


def token_in(directory: Path) -> str | None:
    """Return the token for the HTTP ports of nodes, None if there is none."""
    try:
        return (directory / HTTP_TOKEN).read_text().strip() or None
    except OSError:
        return None


def node_certificates(directory: Path, node: str) -> Certificates:
    """Load the certificate of a node. Raises the errors of `Certificates`."""
    return Certificates(directory, NODE, node)


def _presented(server: ssl.SSLContext, client: ssl.SSLContext) -> dict[str, Any]:
    """Return the certificate of a client, as a server has verified it, by a handshake in memory.

    Raises:
        ssl.SSLError: the server does not accept it.
    """
    to_server, to_client = ssl.MemoryBIO(), ssl.MemoryBIO()
    asked = server.wrap_bio(to_server, to_client, server_side=True)
    asking = client.wrap_bio(to_client, to_server)
    for _ in range(3):
        for end in (asking, asked):
            with contextlib.suppress(ssl.SSLWantReadError):
                end.do_handshake()
    return asked.getpeercert() or {}
