"""Requests of tools to the HTTP port of a node, with the scheme and the token that the configuration implies.

Over HTTPS a node is identified as on its other port: by a certificate of the cluster's authority that names it and is
not revoked, whatever its host. The token is sent only after that check, and there is no fallback to plain HTTP. Proxy
settings are ignored, and redirects are not followed.
"""

import contextlib
import http.client
import ssl
from pathlib import Path
from typing import Any

from crdtkv.config.addresses import host_and_port
from crdtkv.config.model import NodeConfig, SecurityConfig
from crdtkv.errors import ConfigError, ProtocolError
from crdtkv.security.certificates import AUTHORITIES, token_in
from crdtkv.security.principal import NODE, Principal
from crdtkv.security.revocations import revoked_in


def url_of(node: NodeConfig, security: SecurityConfig) -> str:
    """Return the address of a node's dashboard, with a final slash."""
    return f"{'https' if security.https else 'http'}://{host_and_port(node.host, node.http_port)}/"


def get(node: NodeConfig, security: SecurityConfig, path: str, timeout_s: float) -> bytes:
    """Return the body of a successful response; blocks.

    Raises:
        ConnectionError: there is none; the message gives the reason.
    """
    directory = None if security.certificates is None else Path(security.certificates)
    token = None if directory is None else token_in(directory)
    try:
        if security.https and directory is not None:
            connection: http.client.HTTPConnection = _verified(node, directory, timeout_s)
        else:
            connection = http.client.HTTPConnection(node.host, node.http_port, timeout=timeout_s)
        with contextlib.closing(connection):
            connection.request("GET", path, headers={} if token is None else {"Authorization": f"Bearer {token}"})
            response = connection.getresponse()
            body = response.read()
    except ssl.SSLCertVerificationError as error:
        raise ConnectionError(f"its certificate is not accepted: {error.verify_message}") from None
    except ssl.SSLError as error:
        raise ConnectionError(f"TLS failed ({error.reason}): restart the node if security.https is new") from None
    except (OSError, ValueError, http.client.HTTPException, ConfigError, ProtocolError) as error:
        raise ConnectionError(str(error)) from None
    if response.status != 200:
        raise ConnectionError(f"{path} returns status {response.status}")
    return body


def _verified(node: NodeConfig, directory: Path, timeout_s: float) -> http.client.HTTPSConnection:
    """Return an open connection to exactly this node."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = False
    context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # an authority need not be a root
    try:
        context.load_verify_locations(directory / AUTHORITIES)
    except OSError as error:
        raise ConfigError(f"{directory / AUTHORITIES}: cannot be read: {error}") from None
    connection = http.client.HTTPSConnection(node.host, node.http_port, timeout=timeout_s, context=context)
    try:
        connection.connect()
        _check(connection.sock.getpeercert() or {}, node, directory)
    except BaseException:
        connection.close()
        raise
    return connection


def _check(certificate: dict[str, Any], node: NodeConfig, directory: Path) -> None:
    principal = Principal.in_certificate(certificate)
    if (principal.role, principal.name) != (NODE, node.name):
        raise ProtocolError(f"its certificate belongs to {principal}")
    if int(certificate["serialNumber"], 16) in revoked_in(directory):
        raise ProtocolError("its certificate is revoked")
